"""The span journal, across simulated crashes."""

from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace

import pytest
import trio
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from kit.node.fault_peers import Process, use_virtual_time
from kit.node.job_network import attribute
from kit.node.sampled_tasks import BY_CHANCE, CERTAIN, RATE, draw_traces
from zerostate.errors import TaskFailedError
from zerostate.evidence.identity import Identity
from zerostate.node.spans import SpanReturns, journal
from zerostate.node.submission import JobPart
from zerostate.node.tracing import NodeTracer
from zerostate.telemetry import TraceCarrier


@pytest.fixture
def path(tmp_path, monkeypatch):
    use_virtual_time(monkeypatch)
    return tmp_path / journal.JOURNAL_NAME


@asynccontextmanager
async def open_process(path, sampling_rate=1.0):
    """Yield a tracer, its sink, and the list of exported requests."""
    peer = SimpleNamespace(name="alice", identity=Identity(bytes(32)), exported=[])
    process = Process(peer, sampling_rate)
    spans = SpanReturns(process.provider, sharing="all", collects=False)
    async with spans.journal(path, 1):
        await trio.sleep(1)
        yield NodeTracer(spans.provider), process, peer.exported


async def replayed(path):
    async with open_process(path) as (_, _, exported):
        return {
            span.name: span
            for request in exported
            for group in ExportTraceServiceRequest.FromString(request).resource_spans
            for scope in group.scope_spans
            for span in scope.spans
        }


@pytest.mark.parametrize("tail", [b"", b"\x09\0\0\0", b"\x02" + bytes(40)])
async def test_next_process_exports_finished_and_open_spans(autojump_clock, path, tail):
    async with open_process(path) as (tracer, _, _):
        with tracer.trace_task("task-1", part=JobPart("job-1")) as root:
            await trio.sleep(3 * journal.MIN_INTERVAL_S)
            with tracer.trace_result("task-1", executor="bob"):
                pass
            at_crash = path.read_bytes()
    path.write_bytes(at_crash + tail)

    spans = await replayed(path)

    run, result = spans["task.run"], spans["task.result"]
    assert int.from_bytes(run.span_id) == root.get_span_context().span_id
    assert result.parent_span_id == run.span_id
    assert attribute(run, "job.id") == "job-1"
    assert attribute(run, "error.type") == "task_interrupted"
    assert attribute(result, "error.type") is None
    assert await replayed(path) == {}


@pytest.mark.parametrize("is_exported", [True, False])
async def test_span_is_retained_until_it_is_exported(autojump_clock, path, is_exported):
    async with open_process(path) as (tracer, process, _):
        process.force_flush = lambda _timeout_s: is_exported
        with tracer.trace_task("task-1"):
            pass
        await trio.sleep(3 * journal.MIN_INTERVAL_S)

    assert len(await replayed(path)) == (0 if is_exported else 1)


async def test_journal_is_limited_while_export_fails(autojump_clock, path, monkeypatch):
    monkeypatch.setattr(journal, "MAX_UNEXPORTED_BYTES", 2000)
    async with open_process(path) as (tracer, process, _):
        process.force_flush = lambda _timeout_s: False
        for number in range(100):
            with tracer.trace_task(f"task-{number}"):
                await trio.sleep(journal.MIN_INTERVAL_S)

    assert 500 < path.stat().st_size < 3000


@pytest.mark.parametrize("is_sampled", [False, True])
async def test_crash_keeps_an_undecided_task_with_weight_one(
    autojump_clock, path, monkeypatch, is_sampled
):
    draw_traces(monkeypatch, is_sampled=is_sampled)
    async with open_process(path, RATE) as (tracer, _, _):
        with tracer.trace_task("task-1"):
            with tracer.trace_result("task-1", executor="bob"):
                pass
            # The end of another task makes the journal rewrite itself.
            with tracer.trace_call(TraceCarrier()):
                pass
            await trio.sleep(3 * journal.MIN_INTERVAL_S)
            at_crash = path.read_bytes()
    path.write_bytes(at_crash)

    spans = await replayed(path)

    assert attribute(spans["task.run"], "error.type") == "task_interrupted"
    assert spans["task.run"].trace_state == spans["task.result"].trace_state == CERTAIN


@pytest.mark.parametrize(
    ("fate", "states"),
    [("dropped", []), ("sampled", [BY_CHANCE]), ("failed", [CERTAIN])],
)
async def test_ended_task_is_replayed_only_if_it_is_kept(
    autojump_clock, path, monkeypatch, fate, states
):
    draw_traces(monkeypatch, is_sampled=fate == "sampled")
    async with open_process(path, RATE) as (tracer, _, _):
        with suppress(TaskFailedError), tracer.trace_task("task-1"):
            if fate == "failed":
                raise TaskFailedError("trapped")
        at_crash = path.read_bytes()
    path.write_bytes(at_crash)

    spans = await replayed(path)

    assert [span.trace_state.partition(",")[0] for span in spans.values()] == states


async def test_dropped_tasks_leave_the_journal(autojump_clock, path, monkeypatch):
    draw_traces(monkeypatch, is_sampled=False)
    async with open_process(path, RATE) as (tracer, _, _):
        empty = path.read_bytes()
        with tracer.trace_task("task-1"):
            pass
        await trio.sleep(3 * journal.MIN_INTERVAL_S)

        assert path.read_bytes() == empty


async def test_journal_of_version_1_is_replayed(autojump_clock, path):
    async with open_process(path) as (tracer, _, _):
        with tracer.trace_task("task-1"):
            at_crash = path.read_bytes()
    path.write_bytes(at_crash.replace(b"journal 2", b"journal 1"))

    assert list(await replayed(path)) == ["task.run"]


async def test_unwritable_journal_warns_once(autojump_clock, path, caplog):
    async with open_process(path / "missing" / "journal") as (tracer, _, _):
        with tracer.trace_task("task-1"):
            pass

    assert caplog.text.count("a crash would lose recent spans") == 1
