"""The demo scenario against scripted peers and a scripted query API."""

import asyncio
import json
import signal
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest

from zerostate.cli.demo.fork_server import run_fork_server
from zerostate.cli.demo.network import Network, Peer
from zerostate.cli.demo.plan import roles
from zerostate.cli.demo.processes import ProcessSpec, Supervisor
from zerostate.cli.demo.scenario import Scenario
from zerostate.cli.progress import Progress
from zerostate.cli.report import Report
from zerostate.errors import PeerLostError, ProcessError, TraceIncompleteError
from zerostate.jobs.control import ControlClient, ControlError
from zerostate.stack.collector import Ledger

FAKES = Path(__file__).parents[3] / "data" / "processes"
TRACE = "ab" * 16
STARTED = {
    "progress": {
        "stage": "task.started",
        "text": "task-1",
        "data": {"trace_id": TRACE, "task_id": "task-1"},
    }
}
DONE = {"result": {"trace_id": TRACE, "task": {"id": "task-1", "outcome": "ok"}}}
TRAPPED = {"error": {"code": "trap", "message": "unreachable", "data": {}}}
FLUSHED = {"result": {"flushed": True}}
COMPLETE = [("01", ""), ("02", "01")]
GAPPED = [("01", ""), ("03", "02")]
HANG = "hang"
PAID = {
    "result": {
        "trace_id": TRACE,
        "task": {"id": "task-1", "outcome": "ok"},
        "payment": {"channel_id": "0xc1", "amount": 5, "nonce": 1, "verified": True},
    }
}
SETTLEMENT = "cd" * 16
CLAIM = "ef" * 16
LINKS = [
    {
        "traceId": SETTLEMENT,
        "spanId": "01",
        "direction": "in",
        "rootServiceName": "",
        "rootOperationName": "",
        "spanNames": ["payment.channel.settle"],
    }
]


def settled(trace_id):
    """Return a node's response for a settled channel."""
    settlement = {"tx_hash": "0x7f", "block_number": 4, "trace_id": trace_id}
    return {"result": {"phase": "settled", "settlement": settlement}}


STILL_OPEN = {"result": {"phase": "open", "settlement": None}}


@pytest.fixture(autouse=True)
def _fake_modules(monkeypatch):
    monkeypatch.syspath_prepend(FAKES)


@asynccontextmanager
async def serving(start, respond):
    """Run a server with the handler `respond(reader, writer)`, and yield it."""
    tasks = set()

    async def serve(reader, writer):
        tasks.add(asyncio.current_task())
        with suppress(OSError):
            await respond(reader, writer)
        writer.close()
        with suppress(OSError):
            await writer.wait_closed()

    server = await start(serve)
    try:
        yield server
    finally:
        server.close()
        await asyncio.gather(*tasks)


def scripted_peer(path, script):
    """Serve each method's scripted replies in order, repeating the last."""

    async def respond(reader, writer):
        replies = script[json.loads(await reader.readline())["method"]]
        for reply in replies.pop(0) if len(replies) > 1 else replies[0]:
            if reply == HANG:
                await reader.read()
            else:
                writer.write(json.dumps(reply).encode() + b"\n")

    return serving(lambda serve: asyncio.start_unix_server(serve, path), respond)


def scripted_api(spans, counters):
    """Serve `spans`, a list for every trace or a dict by trace id, like the query API."""

    async def respond(reader, writer):
        path = (await reader.readline()).split()[1].decode()
        while await reader.readline() not in {b"\r\n", b""}:
            pass
        trace_spans = spans.get(path[-32:], []) if isinstance(spans, dict) else spans
        stored = [{"spanId": s, "parentSpanId": p} for s, p in trace_spans]
        groups = [{"scopeSpans": [{"spans": stored}]}] if stored else []
        document = {
            "v3": {"result": {"resourceSpans": groups}},
            "zs": counters if path.endswith("ledger") else {"links": LINKS},
        }[path.split("/")[2]]
        writer.write(b"HTTP/1.1 200 X\r\nConnection: close\r\n\r\n")
        writer.write(json.dumps(document).encode())

    return serving(lambda serve: asyncio.start_server(serve, "127.0.0.1", 0), respond)


def run_scenario(
    tmp_path,
    submit_replies,
    spans,
    *,
    act=None,
    counters=None,
    flush=FLUSHED,
    settling=None,
):
    """Run the scenario and return its report and error.

    Args:
        settling: Scripted replies for settling the channel; None skips settlement.
        act: Called with the stack's process and the scenario's task once the ids are known.
    """
    report = Report()

    async def run(forks):
        async with AsyncExitStack() as cleanup:
            supervisor = Supervisor(forks)
            cleanup.push_async_callback(supervisor.stop)
            stack = await supervisor.start(
                ProcessSpec(
                    name="stack",
                    program="fake_process",
                    arguments=("good",),
                    log_path=tmp_path / "stack.log",
                )
            )
            path = tmp_path / "control.sock"
            script = {
                "submit": [submit_replies],
                "flush": [[flush]],
                **(settling or {}),
            }
            await cleanup.enter_async_context(scripted_peer(path, script))
            api = await cleanup.enter_async_context(scripted_api(spans, counters or {}))
            control = ControlClient("requester", path)
            peers = [Peer(r, "12D3", (), stack, control) for r in roles(3)[:2]]
            network = Network(
                stack=stack,
                chain=stack,
                otlp_http="",
                ui=f"http://127.0.0.1:{api.sockets[0].getsockname()[1]}",
                data_dir=tmp_path,
                is_persistent=True,
                peers=tuple(peers),
            )
            scenario = Scenario(network, report, Progress(), trace_timeout_s=0.05)
            task = asyncio.create_task(scenario.run({}, settles=settling is not None))
            while act is not None and report.trace_id is None:  # noqa: ASYNC110  # no event to wait on
                await asyncio.sleep(0.001)
            if act is not None:
                act(stack, task)
            try:
                await task
            except asyncio.CancelledError:
                await scenario.salvage()
                raise

    try:
        with run_fork_server(["fake_process"], {}) as forks:
            asyncio.run(run(forks))
    except (Exception, asyncio.CancelledError) as exc:  # noqa: BLE001  # returned
        return report, exc
    return report, None


def test_complete_trace_succeeds(tmp_path):
    report, error = run_scenario(tmp_path, [STARTED, DONE], COMPLETE)

    assert error is None
    assert report.task["outcome"] == "ok"
    assert len(report.trace.spans) == 2
    assert report.urls["trace"].endswith(f"/trace/{TRACE}")


def test_incomplete_trace_fails_with_stack_losses(tmp_path):
    counters = Ledger().to_json() | {
        "pipelines": {},
        "exporters": {},
        "droppedSpans": {"store_unavailable": 5},
        "store": {"failedWrites": 2},
    }

    report, error = run_scenario(tmp_path, [STARTED, DONE], GAPPED, counters=counters)

    assert isinstance(error, TraceIncompleteError)
    assert "trace incomplete: 1 parent spans" in str(error)
    assert "2 disk writes failed; spans dropped: store_unavailable 5" in str(error)
    assert len(report.trace.spans) == 2
    assert report.task["outcome"] == "ok"


@pytest.mark.parametrize(
    ("spans", "message"),
    [
        ([], f"no span of trace {TRACE} has reached the stack"),
        ([("01", "02"), ("02", "01")], "root span missing"),
    ],
)
def test_missing_trace_or_root_fails(tmp_path, spans, message):
    _, error = run_scenario(tmp_path, [DONE], spans)

    assert isinstance(error, TraceIncompleteError)
    assert message in str(error)


def test_result_without_trace_id_fails(tmp_path):
    _, error = run_scenario(tmp_path, [{"result": {}}], COMPLETE)

    assert isinstance(error, TraceIncompleteError)


def test_failed_flush_is_listed_as_reason(tmp_path):
    unsent = {"result": {"flushed": False}}

    _, error = run_scenario(tmp_path, [DONE], GAPPED, flush=unsent)

    assert "requester could not export all of its spans" in str(error)


def test_task_failure_takes_precedence_over_incomplete_trace(tmp_path):
    report, error = run_scenario(tmp_path, [STARTED, TRAPPED], GAPPED)

    assert isinstance(error, ControlError)
    assert error.reported.code == "trap"
    assert report.trace_id == TRACE
    assert report.task["id"] == "task-1"
    assert len(report.trace.spans) == 2


def test_requester_crash_leaves_ids_and_partial_trace(tmp_path):
    report, error = run_scenario(tmp_path, [STARTED], GAPPED)

    assert isinstance(error, PeerLostError)
    assert report.trace_id == TRACE
    assert report.task["id"] == "task-1"
    assert len(report.trace.spans) == 2


def test_cancelled_scenario_can_be_salvaged(tmp_path):
    report, error = run_scenario(
        tmp_path, [STARTED, HANG], COMPLETE, act=lambda _stack, task: task.cancel()
    )

    assert isinstance(error, asyncio.CancelledError)
    assert report.task["id"] == "task-1"
    assert len(report.trace.spans) == 2


def test_stack_crash_aborts_task(tmp_path):
    report, error = run_scenario(
        tmp_path,
        [STARTED, HANG],
        GAPPED,
        act=lambda stack, _task: stack.signal_group(signal.SIGKILL),
    )

    assert isinstance(error, ProcessError)
    assert "the tracing stack exited during the task" in str(error)
    assert report.trace_id == TRACE


def test_payment_is_not_settled_by_default(tmp_path):
    report, error = run_scenario(tmp_path, [STARTED, PAID], COMPLETE)

    assert error is None
    assert report.payment["amount"] == 5
    assert report.payment["settled"] is False
    assert report.payment["settlement_tx"] is None


def test_settlement_reports_transaction_and_linked_traces(tmp_path):
    settling = {
        "channel_close": [[settled(SETTLEMENT)]],
        "channel_show": [[STILL_OPEN], [settled(CLAIM)]],
    }
    report, error = run_scenario(tmp_path, [STARTED, PAID], COMPLETE, settling=settling)

    assert error is None
    assert report.payment["settled"] is True
    assert report.payment["settlement_tx"] == "0x7f"
    assert [link.trace_id for link in report.linked_traces] == [SETTLEMENT]


@pytest.mark.parametrize("gap", [SETTLEMENT, CLAIM])
def test_incomplete_settlement_trace_fails(tmp_path, gap):
    settling = {
        "channel_close": [[settled(SETTLEMENT)]],
        "channel_show": [[settled(CLAIM)]],
    }
    spans = {TRACE: COMPLETE, SETTLEMENT: COMPLETE, CLAIM: COMPLETE, gap: GAPPED}
    report, error = run_scenario(tmp_path, [STARTED, PAID], spans, settling=settling)

    assert isinstance(error, TraceIncompleteError)
    assert "settlement: trace incomplete: 1 parent spans" in str(error)
    assert report.payment["settled"] is True


def test_close_error_fails_but_keeps_task_trace(tmp_path):
    rejection = {"error": {"code": "chain", "message": "no", "data": {"payment": 7}}}
    settling = {"channel_close": [[rejection]]}
    report, error = run_scenario(tmp_path, [STARTED, PAID], COMPLETE, settling=settling)

    assert isinstance(error, ControlError)
    assert error.reported.code == "chain"
    assert (report.payment["amount"], report.payment["settled"]) == (5, False)
    assert report.task["outcome"] == "ok"
    assert len(report.trace.spans) == 2


def test_unsettled_close_fails(tmp_path):
    disputed = {"result": {"phase": "disputed", "settlement": None}}
    settling = {"channel_close": [[disputed]]}
    report, error = run_scenario(tmp_path, [STARTED, PAID], COMPLETE, settling=settling)

    assert isinstance(error, ProcessError)
    assert "the channel is disputed, not settled" in str(error)
    assert report.payment["settled"] is False


def test_settlement_is_skipped_without_payment(tmp_path):
    report, error = run_scenario(tmp_path, [STARTED, DONE], COMPLETE, settling={})

    assert error is None
    assert report.payment is None
