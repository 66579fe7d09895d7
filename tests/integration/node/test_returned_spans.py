"""The requester's trace of a task whose other peers export elsewhere."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from kit.node.printing_modules import PRINTS_AND_TRAPS
from kit.node.returned_spans import NamedBackend, open_separate_world
from kit.node.task_world import IDENTITIES, TASKS
from zerostate.cli.report import Report
from zerostate.node.spans.collector import Collector
from zerostate.stack.task_network.tasks.timeline import timeline_of
from zerostate.verification.claims import read_claims
from zerostate.verification.evidence import extract_evidence
from zerostate.verification.reruns import split_reruns
from zerostate.verification.traces import Trace
from zerostate.verification.verdict import judge

WORD_COUNT = (TASKS / "word_count.wasm").read_bytes()
PRICED = {"price": {"base": 10, "per_gigafuel": 7, "max_total": 1000}}
EXECUTOR = IDENTITIES["executor"].peer_id


def verdict_of(trace):
    trace, _ = split_reruns(trace)
    return judge(trace.trace_id, read_claims(trace), extract_evidence(trace)).verdict


def names(trace, service):
    return {span.name for span in trace.spans if span.service == service}


def violations(world):
    counts = world.layers["requester"].peers.stats()
    return {key: n for key, n in counts.items() if key.startswith("spans.rejected")}


@pytest.mark.threat("private-spans")
async def test_requester_exports_every_span_of_paid_and_failed_tasks(tmp_path):
    async with open_separate_world(tmp_path) as world:
        paid = await world.run(WORD_COUNT, manifest=PRICED)
        failed = await world.run(PRINTS_AND_TRAPS, spot_check_ratio=0)
        trace, failure = [await world.trace(r.trace_id) for r in (paid, failed)]
        executed = world.recorders["executor"].trace(paid.trace_id)

    assert violations(world) == {}
    assert not trace.missing_parents()
    assert verdict_of(trace) == "verified"
    assert {"execution.wasm.execute", "payment.channel.update"} <= names(
        trace, "executor"
    )
    assert names(trace, "executor") == names(executed, "executor")
    assert "p2p.message.receipt_witness" in names(trace, "member")
    assert not [span for span in trace.spans if "task_spans" in span.name]
    for span in trace.spans:
        is_own = span.service == "requester"
        signer = None if is_own else IDENTITIES[span.service].peer_id
        assert span.resource.get("zerostate.reported.by") == signer
        assert ("host.name" in span.resource) == is_own
    assert not failure.missing_parents()
    (execute,) = (s for s in failure.spans if s.name == "execution.wasm.execute")
    keys = {key for event in execute.events for key in event.attributes}
    assert execute.status == "ERROR"
    assert {"exception.message", "wasm.stderr"} <= keys
    assert "exception.stacktrace" not in keys


async def test_executor_that_rejects_task_returns_its_spans(tmp_path):
    async with open_separate_world(tmp_path, executor={"max_input_bytes": 1}) as world:
        report = await world.run(WORD_COUNT)
        trace = await world.trace(report.trace_id)

    assert report.error_code == "manifest"
    assert not trace.missing_parents()
    assert "p2p.message.task_result" in names(trace, "executor")


@pytest.mark.parametrize("sharing", ["phases", "none"])
@pytest.mark.threat("private-spans")
async def test_trace_is_verified_if_executor_withholds_spans(tmp_path, sharing):
    settings = {"executor": {"share_spans": sharing}}
    async with open_separate_world(tmp_path, **settings) as world:
        report = await world.run(WORD_COUNT, manifest=PRICED)
        trace = await world.trace(report.trace_id)

    shared = names(trace, "executor")
    assert violations(world) == {}
    assert verdict_of(trace) == "verified"
    assert ("execution.wasm.execute" in shared) == bool(shared) == (sharing == "phases")
    assert not [name for name in shared if name.startswith("p2p.")]
    assert trace.roots()[0].attributes["manifest.name"] == report.program
    assert trace.unshared_parents() == dict.fromkeys(trace.missing_parents(), EXECUTOR)
    text = "\n".join(line for line, _ in Report(trace=trace).lines())
    assert f"peer {EXECUTOR} does not share this span" in text
    assert "crashed" not in text
    assert (f"  {EXECUTOR}  executor  " in text) == bool(shared)


async def test_peers_return_nothing_unless_requested(tmp_path):
    settings = {"requester": {"collect_spans": False}}
    async with open_separate_world(tmp_path, **settings) as world:
        report = await world.run(WORD_COUNT)
        trace = await world.trace(report.trace_id)

        assert trace.services() == ["requester"]
        assert "spans.returned" not in world.layers["executor"].peers.stats()
        assert violations(world) == {}


async def test_flush_waits_for_the_spans_that_are_in_flight(tmp_path, monkeypatch):
    arrived, released = trio.Event(), trio.Event()
    on_message = Collector.on_message

    async def delayed(collector, message):
        arrived.set()
        await released.wait()
        return await on_message(collector, message)

    async def flush(spans):
        await spans.flush()
        flushed.append(released.is_set())

    flushed = []
    monkeypatch.setattr(Collector, "on_message", delayed)
    async with open_separate_world(tmp_path) as world:
        await world.run(WORD_COUNT)
        await wait_all_tasks_blocked(0.01)
        spans = world.layers["member"].spans
        async with trio.open_nursery() as nursery:
            nursery.start_soon(flush, spans)
            await arrived.wait()
            await wait_all_tasks_blocked()
            nursery.start_soon(flush, spans)
            await wait_all_tasks_blocked()
            released.set()

    assert flushed == [True, True]


@pytest.mark.parametrize("sharing", ["all", "phases"])
async def test_execution_is_a_child_of_the_root_and_links_to_its_request(
    tmp_path, sharing
):
    async with open_separate_world(
        tmp_path, executor={"share_spans": sharing}
    ) as world:
        report = await world.run(WORD_COUNT, manifest=PRICED)
        trace = await world.trace(report.trace_id)

    by_id = {span.span_id: span for span in trace.spans}
    (execution,) = (span for span in trace.spans if span.name == "execution.task")
    (link,) = execution.links
    assert by_id[execution.parent_span_id].name == "task.run"
    assert by_id[by_id[link.span_id].parent_span_id].name == "p2p.message.task_request"
    assert "execution.task" not in {s["name"] for s in timeline_of(trace)["stages"]}


@pytest.mark.parametrize("sharing", ["all", "phases", "none"])
async def test_shared_backend_receives_each_span_once(tmp_path, sharing):
    settings = {"executor": {"share_spans": sharing}}
    async with open_separate_world(tmp_path, NamedBackend("ours"), **settings) as world:
        report = await world.run(WORD_COUNT, manifest=PRICED)
        await world.trace(report.trace_id)

    parts = [recorder.trace(report.trace_id) for recorder in world.recorders.values()]
    trace = Trace(report.trace_id, tuple(span for part in parts for span in part.spans))
    assert [part.services() for part in parts] == [[name] for name in world.recorders]
    assert not trace.missing_parents()
    assert verdict_of(trace) == "verified"
