"""Whole tasks between peers that sample by outcome."""

from collections import Counter

import pytest

from integration.node.test_cross_checks import THREE, corrupt
from integration.node.test_interrupted_tasks import (
    ignore_progress,
    recovered_commands,
    submit_and_die,
)
from integration.node.test_returned_spans import (
    PRICED,
    WORD_COUNT,
    verdict_of,
    violations,
)
from kit.node.printing_modules import PRINTS_AND_TRAPS
from kit.node.returned_spans import NamedBackend, open_separate_world
from kit.node.sampled_tasks import BY_CHANCE, CERTAIN, RATE, draw_traces, spans_in
from zerostate.execution.examples import sha256_module
from zerostate.telemetry.sampling import durations

SHARED = NamedBackend("ours")
CALLER = {"traceparent": f"00-{'ab' * 8}{'00' * 7}01-{'cd' * 8}-02"}


def open_sampling_world(directory, backend=SHARED, member_rate=RATE, **requester):
    return open_separate_world(
        directory,
        backend,
        requester={"sampling_rate": RATE, **requester},
        executor={"sampling_rate": member_rate},
        member={"sampling_rate": member_rate},
    )


async def run(world, module, **fields):
    report = await world.run(module, **{"spot_check_ratio": 0, **fields})
    await world.trace(report.trace_id)
    return report


def exported(world, report, *names):
    payloads = (world.recorders[name].payload() for name in names or world.recorders)
    return [s for s in spans_in(*payloads) if s.trace_id.hex() == report.trace_id]


def assert_whole(world, report, state, *names):
    spans = exported(world, report, *names)
    trace = world.recorders["requester"].trace(report.trace_id)
    assert {span.trace_state for span in spans} == {state}
    assert max(Counter(span.span_id for span in spans).values()) == 1
    assert not trace.missing_parents()
    assert set(trace.services()) == set(world.recorders)
    assert "execution.wasm.execute" in {span.name for span in spans}
    assert "p2p.message.task_result" in {
        span.name for span in trace.spans if span.service == "requester"
    }
    assert report.is_recorded
    return trace


@pytest.mark.parametrize("member_rate", [RATE, 1.0])
@pytest.mark.parametrize("is_sampled", [False, True])
async def test_failed_task_is_exported_whole_and_once_with_weight_one(
    tmp_path, monkeypatch, is_sampled, member_rate
):
    draw_traces(monkeypatch, is_sampled=is_sampled)
    async with open_sampling_world(tmp_path, member_rate=member_rate) as world:
        report = await run(world, PRINTS_AND_TRAPS)
        assert_whole(world, report, CERTAIN)
        assert violations(world) == {}

    assert_whole(world, report, CERTAIN)


@pytest.mark.parametrize("member_rate", [RATE, 1.0])
@pytest.mark.parametrize("backend", [SHARED, None])
async def test_healthy_unsampled_task_is_exported_by_no_peer(
    tmp_path, monkeypatch, backend, member_rate
):
    draw_traces(monkeypatch, is_sampled=False)
    async with open_sampling_world(tmp_path, backend, member_rate) as world:
        report = await run(world, WORD_COUNT, manifest=PRICED)
        for layers in world.layers.values():
            assert not layers.spans._captures.holds.requesters()

    assert exported(world, report) == []
    assert not report.is_recorded


@pytest.mark.parametrize("member_rate", [0.0, RATE, 1.0])
async def test_healthy_sampled_task_has_the_weight_of_the_rate(
    tmp_path, monkeypatch, member_rate
):
    draw_traces(monkeypatch, is_sampled=True)
    async with open_sampling_world(tmp_path, member_rate=member_rate) as world:
        report = await run(world, WORD_COUNT, manifest=PRICED)

    assert verdict_of(assert_whole(world, report, BY_CHANCE)) == "verified"


async def test_slow_task_is_kept_and_can_be_verified(tmp_path, monkeypatch):
    draw_traces(monkeypatch, is_sampled=False)
    monkeypatch.setattr(durations, "UNKNOWN_LIMIT_NS", 0)
    async with open_sampling_world(tmp_path) as world:
        report = await run(world, WORD_COUNT, manifest=PRICED)

    assert verdict_of(assert_whole(world, report, CERTAIN)) == "verified"


async def test_task_is_kept_for_a_reason_that_follows_its_end(tmp_path, monkeypatch):
    draw_traces(monkeypatch, is_sampled=False)
    async with open_sampling_world(tmp_path) as world:
        report = await run(world, WORD_COUNT, manifest=PRICED)
        world.layers["requester"].spans.keep(report.task_id)

    report.is_recorded = True
    assert verdict_of(assert_whole(world, report, CERTAIN)) == "verified"


@pytest.mark.slow
async def test_refuted_task_is_kept_with_its_checks(tmp_path, monkeypatch):
    draw_traces(monkeypatch, is_sampled=False)
    settings = {name: {**THREE[name], "sampling_rate": RATE} for name in THREE}
    async with open_separate_world(tmp_path, SHARED, **settings) as world:
        corrupt(world, "executor")
        report = await run(world, sha256_module(), spot_check_ratio=1)

    assert report.mismatches
    spans = spans_in(world.recorders["requester"].payload())
    executed = {span.trace_id.hex() for span in spans if span.name == "execution.task"}
    checks = {check.receipt.trace_id for check in report.checks[:2]}
    assert len(checks) == 2
    assert executed >= {report.trace_id, *checks}


async def test_resumed_task_is_kept(tmp_path, monkeypatch):
    draw_traces(monkeypatch, is_sampled=False)
    async with open_sampling_world(tmp_path) as world:
        layers = world.layers["requester"]
        task_id = await submit_and_die(layers, tmp_path, layers.pending, "save", 1)
        async with recovered_commands(layers) as tasks:
            result = await tasks.result({"task_id": task_id}, ignore_progress)
        trace = await world.trace(result["trace_id"])

    assert "execution.task" in {span.name for span in trace.spans}


async def test_member_keeps_its_failed_work_for_its_own_backend(tmp_path, monkeypatch):
    draw_traces(monkeypatch, is_sampled=False)
    async with open_sampling_world(tmp_path, backend=None) as world:
        report = await run(world, PRINTS_AND_TRAPS)

    assert_whole(world, report, CERTAIN, "requester")
    own = exported(world, report, "executor")
    assert "execution.wasm.execute" in {span.name for span in own}
    assert {span.trace_state for span in own} == {f"{CERTAIN},zerostate=partial"}


async def test_member_with_rate_zero_records_no_unsampled_task(tmp_path, monkeypatch):
    draw_traces(monkeypatch, is_sampled=False)
    async with open_sampling_world(tmp_path, member_rate=0.0) as world:
        report = await run(world, PRINTS_AND_TRAPS)

    trace = world.recorders["requester"].trace(report.trace_id)
    assert trace.services() == ["requester"]
    assert not trace.missing_parents()
    assert exported(world, report, "executor", "member") == []


@pytest.mark.threat("private-spans")
async def test_requester_that_collects_nothing_gets_no_spans(tmp_path, monkeypatch):
    draw_traces(monkeypatch, is_sampled=False)
    async with open_sampling_world(tmp_path, collect_spans=False) as world:
        report = await run(world, PRINTS_AND_TRAPS)
        assert "spans.returned" not in world.layers["executor"].peers.stats()

    assert world.recorders["requester"].trace(report.trace_id).services() == [
        "requester"
    ]
    spans = exported(world, report)
    assert {"task.run", "execution.task"} <= {span.name for span in spans}
    assert all("zerostate=partial" in span.trace_state for span in spans)


async def test_tasks_in_one_trace_are_decided_separately(tmp_path, monkeypatch):
    draw_traces(monkeypatch, is_sampled=False)
    async with open_sampling_world(tmp_path) as world:
        await run(world, WORD_COUNT, trace_headers=CALLER)
        failed = await run(world, PRINTS_AND_TRAPS, trace_headers=CALLER)
        await run(world, WORD_COUNT, trace_headers=CALLER)

    names = Counter(span.name for span in exported(world, failed))
    assert names["task.run"] == names["execution.task"] == 1
    assert names["p2p.message.task_result"] == 2
    trace = world.recorders["requester"].trace(failed.trace_id)
    assert set(trace.missing_parents()) == {"cd" * 8}
