import json
import logging
import threading

import pytest
from opentelemetry.trace import SpanKind

from zerostate.telemetry.sampling.jaeger_remote import JaegerRemote
from zerostate.telemetry.sampling.strategy import parse_strategy
from zerostate.testing import FakeClock

LOW, HIGH = 1 << 54, 3 << 54
"""Trace ids that a rate of 0.5 drops and samples, respectively."""


def operations(default: float, lower_bound: float = 0.0, **rates: float) -> bytes:
    named = [
        {
            "operation": name,
            "probabilisticSampling": {"samplingRate": rate} if rate else {},
        }
        for name, rate in rates.items()
    ]
    return json.dumps(
        {
            "strategyType": "PROBABILISTIC",
            "operationSampling": {
                "defaultSamplingProbability": default,
                "defaultLowerBoundTracesPerSecond": lower_bound,
                "perOperationStrategies": named,
            },
        }
    ).encode()


class Server:
    """Fake server that returns `response`, or is unavailable if that is None."""

    def __init__(self, response: bytes | None = None) -> None:
        self.response = response

    def __call__(self) -> bytes:
        if self.response is None:
            raise ConnectionRefusedError("connection refused")
        return self.response


def is_sampled(sampler: JaegerRemote, name: str, trace_id: int) -> bool:
    decision = sampler.decide(
        parent=None,
        trace_id=trace_id,
        name=name,
        kind=SpanKind.SERVER,
        attributes=None,
        links=(),
    )
    return decision.sampled


def remote(server: Server, clock: FakeClock | None = None) -> JaegerRemote:
    return JaegerRemote(
        server, initial_rate=0.5, has_thread=False, clock=clock or FakeClock()
    )


def test_per_operation_rates_are_applied() -> None:
    sampler = remote(Server(operations(0.5, all=1.0, none=0.0)))
    sampler.poll()
    assert [is_sampled(sampler, name, LOW) for name in ("all", "none", "other")] == [
        True,
        False,
        False,
    ]
    assert is_sampled(sampler, "other", HIGH)


def test_previous_strategy_is_used_while_server_fails(caplog) -> None:
    server = Server()
    sampler = remote(server)
    with caplog.at_level(logging.WARNING):
        sampler.poll()
        sampler.poll()
        assert (is_sampled(sampler, "a", LOW), is_sampled(sampler, "a", HIGH)) == (
            False,
            True,
        )
        for response in (b"<html>", b"{}", b"[]", operations(7.0)):
            server.response = response
            sampler.poll()
        server.response = operations(1.0)
        sampler.poll()
    assert is_sampled(sampler, "a", LOW)
    assert [record.message.partition(";")[0] for record in caplog.records] == [
        "telemetry: failed to fetch sampling strategy: connection refused",
        "telemetry: sampling server is available again",
    ]


def test_lower_bound_samples_rare_operations() -> None:
    clock = FakeClock()
    sampler = remote(Server(operations(0.0, lower_bound=0.1)), clock)
    sampler.poll()
    assert [is_sampled(sampler, name, LOW) for name in "aab"] == [True, False, True]
    clock.advance(10)
    assert is_sampled(sampler, "a", LOW)


def test_polling_thread_starts_on_first_span() -> None:
    was_polled = threading.Event()

    def response() -> bytes:
        was_polled.set()
        return operations(1.0)

    sampler = JaegerRemote(response)
    is_sampled(sampler, "a", LOW)
    assert was_polled.wait(30)


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (
            b'{"probabilisticSampling": {"samplingRate": 0.5}}',
            "ConsistentProbability(0.5)",
        ),
        (
            b'{"strategyType": 1, "rateLimitingSampling": {"maxTracesPerSecond": 9}}',
            "Ceiling(AlwaysOn(), 9 a second)",
        ),
        (b'{"strategyType": "RATE_LIMITING"}', "AlwaysOff()"),
    ],
)
def test_other_strategy_types_are_parsed(response, expected) -> None:
    assert repr(parse_strategy(response).sampler) == expected
