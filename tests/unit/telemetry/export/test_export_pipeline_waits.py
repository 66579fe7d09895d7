"""`ExportPipeline` with extreme and invalid timeouts and delays."""

import math

import pytest

from kit.export.bench import DOWN, pipeline_to
from kit.export.fakes import (
    LOGGER,
    FakeTarget,
    Limits,
    destination,
    encode,
    put_all,
)
from zerostate.errors import ConfigError
from zerostate.telemetry.export import ExportPipeline, RetryConfig, SpanLedger
from zerostate.telemetry.export.batch import RetryableFailure

LONG_S = 20
"""Longer than any test, so that threads never wake by timeout."""


@pytest.mark.parametrize("delay_s", [math.inf, 1e10])
def test_flush_and_shutdown_work_with_infinite_delay(delay_s: float) -> None:
    target = FakeTarget()
    with pipeline_to(target, limits=Limits(delay_s=delay_s)) as (pipeline, ledger):
        put_all(pipeline, ledger, [1])
        assert pipeline.force_flush(LONG_S)
        put_all(pipeline, ledger, [2])
        assert pipeline.shutdown(LONG_S)

    assert target.received == [1, 2]


@pytest.mark.parametrize("timeout_s", [math.inf, 1e10, math.nan, None, "soon"])
def test_flush_and_shutdown_accept_any_timeout(timeout_s) -> None:
    target = FakeTarget()
    with pipeline_to(target) as (pipeline, ledger):
        put_all(pipeline, ledger, [1])
        assert pipeline.force_flush(timeout_s)
        put_all(pipeline, ledger, [2])
        assert pipeline.shutdown(timeout_s)

    assert target.received == [1, 2]


def test_flush_respects_backoff() -> None:
    target = FakeTarget.returning(RetryableFailure("429"))
    hour = RetryConfig(initial_s=3600, max_s=3600, max_elapsed_s=math.inf)
    with pipeline_to(target, retry=hour) as (pipeline, ledger):
        put_all(pipeline, ledger, [1])
        for _ in range(20):
            assert not pipeline.force_flush(LONG_S)
        assert len(target.timeouts) == 1

        assert pipeline.shutdown(LONG_S)
        assert len(target.timeouts) == 2

    assert target.received == [1]


def test_flush_waits_for_other_destinations_during_backoff() -> None:
    resting, slow = (
        FakeTarget.returning(RetryableFailure("429")),
        FakeTarget.returning(DOWN),
    )
    hour = RetryConfig(initial_s=3600, max_s=3600)
    moment = RetryConfig(initial_s=0.05, max_s=0.05)
    ledger = SpanLedger()
    destinations = [
        destination(resting, "resting", retry=hour),
        destination(slow, "slow", retry=moment),
    ]
    pipeline = ExportPipeline(encode, destinations, Limits(), ledger, LOGGER)
    put_all(pipeline, ledger, [1])

    assert not pipeline.force_flush(LONG_S)

    assert (resting.received, slow.received) == ([], [1])
    pipeline.shutdown(LONG_S)


def test_flush_waits_for_retry_within_timeout() -> None:
    target = FakeTarget.returning(RetryableFailure("503"))
    soon = RetryConfig(initial_s=0.01, max_s=0.01)
    with pipeline_to(target, retry=soon) as (pipeline, ledger):
        put_all(pipeline, ledger, [1])

        assert pipeline.force_flush(LONG_S)

    assert target.received == [1]


def test_negative_timeout_accounts_for_every_span() -> None:
    with pipeline_to(FakeTarget()) as (pipeline, ledger):
        put_all(pipeline, ledger, [1])
        pipeline.force_flush(-5)
        pipeline.shutdown(-math.inf)

        assert ledger.snapshot().queue_spans == 0


@pytest.mark.parametrize("nonsense", [math.nan, -1, None, "5"])
def test_invalid_durations_are_rejected(nonsense) -> None:
    configs = [destination(FakeTarget())]

    with pytest.raises(ConfigError, match="delay_s"):
        ExportPipeline(encode, configs, Limits(delay_s=nonsense), SpanLedger(), LOGGER)
    with pytest.raises(ConfigError, match="exit_timeout_s"):
        ExportPipeline(
            encode, configs, Limits(), SpanLedger(), LOGGER, exit_timeout_s=nonsense
        )
