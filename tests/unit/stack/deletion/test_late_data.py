"""Tombstones, and the places outside the store."""

import asyncio
import json
from functools import partial

import pytest

from kit.stack.alerts import RULES, Stack
from kit.stack.deletion import MARKER, call, exemplars_of, files_with, logs_of
from kit.stack.spans import T0_NS, trace_id
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.collector.ingest import Ingest
from zerostate.stack.collector.ledger import Ledger
from zerostate.stack.deletion import Deleter, Tombstones
from zerostate.stack.deletion.deleter import PASSES_S
from zerostate.stack.deletion.pipeline_files import erase_pipeline_files
from zerostate.stack.otlp import decode_json, decode_protobuf
from zerostate.stack.otlp.json_codec.json_encode import resource_spans_to_json
from zerostate.stack.pipelines.exporters.queue_file import QueueFile
from zerostate.stack.pipelines.processors.tail_sampling.spool import Spool, SpoolEntry
from zerostate.stack.store import Accepted
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.testing import FakeClock

# Ids with trailing zeros, which NumPy strips from the elements of a string array.
DELETED = Deletion(traces=KeySet([trace_id(256)]))

REQUESTS = {
    "traces": call(1, "ann")[0].payload + call(256, MARKER)[0].payload,
    "logs": logs_of(1, "ann") + logs_of(256, MARKER),
    "metrics": exemplars_of({1: "ann", 256: MARKER}),
}


class Recorder:
    """A writer and an eraser that record their calls."""

    def __init__(self):
        self.calls = []
        self.gate = None
        self.minutes = frozenset()
        self.error = None

    async def write_protobuf(self, body):
        if self.gate:
            await self.gate.wait()
        self.calls.append(body)
        return Accepted(1)

    async def locate(self, _deletion):
        return self.minutes

    async def erase(self, deletion):
        self.calls.append(deletion)
        if self.error:
            raise self.error


@pytest.mark.parametrize("signal", REQUESTS)
def test_late_data_of_a_deleted_trace_is_not_stored(signal):
    store, tombstones = Recorder(), Tombstones()
    tombstones.traces = DELETED.traces

    accepted = asyncio.run(tombstones.write(store, signal, REQUESTS[signal]))

    [body] = store.calls
    assert b"ann" in body
    assert MARKER.encode() not in body
    rejected = (0, "") if signal == "metrics" else (1, "the trace was deleted")
    assert accepted == Accepted(1, *rejected)


def json_of(body):
    groups = decode_protobuf(body).batch.resource_spans
    return json.dumps(resource_spans_to_json(groups)).encode()


@pytest.mark.parametrize(
    ("body", "decode"),
    [
        (REQUESTS["traces"], decode_protobuf),
        (json_of(REQUESTS["traces"]), decode_json),
        # Like Zipkin requests and unusual JSON, this is not transcoded.
        (json_of(REQUESTS["traces"]), partial(decode_json)),
    ],
    ids=["protobuf", "transcoded", "decoded"],
)
def test_late_span_is_reported_to_the_client_and_counted_as_deleted(body, decode):
    tombstones, ledger = Tombstones(), Ledger()
    tombstones.traces = DELETED.traces
    ingest = Ingest(tombstones.guard(Recorder(), "traces"), ledger)

    accepted = asyncio.run(ingest.accept(body, decode))

    assert accepted == Accepted(1, 1, "the trace was deleted")
    assert (ledger.stored_spans, ledger.dropped_spans) == (1, {"deleted": 1})


def test_link_to_a_deleted_trace_is_stored():
    store, tombstones, body = Recorder(), Tombstones(), call(1, "ann")[0].payload
    tombstones.traces = KeySet([trace_id(999)])

    assert asyncio.run(tombstones.write(store, "traces", body)) == Accepted(1)
    assert store.calls == [body]


def test_deletion_waits_for_writes_that_started_before_it(tmp_path):
    async def scenario():
        store, tombstones = Recorder(), Tombstones()
        store.gate = asyncio.Event()
        deleter = Deleter(tmp_path, store, tombstones)
        write = asyncio.create_task(tombstones.write(store, "traces", b"early"))
        await deleter.submit(deleter.new_intent(DELETED))
        asyncio.get_running_loop().call_soon(store.gate.set)
        await deleter.run_due()
        await write
        assert store.calls == [b"early", DELETED]

    asyncio.run(scenario())


def test_deletion_is_repeated_and_then_forgotten_across_restarts(tmp_path):
    store, clock = Recorder(), FakeClock()

    def restart():
        tombstones = Tombstones()
        deleter = Deleter(tmp_path, store, tombstones, clock=clock)
        asyncio.run(deleter.run_due())
        return len(store.calls), trace_id(256) in tombstones

    first = Deleter(tmp_path, store, Tombstones(), clock=clock)
    asyncio.run(first.submit(first.new_intent(DELETED)))

    assert restart() == restart() == (1, True)
    clock.advance(PASSES_S[1])
    assert restart() == restart() == (2, True)
    clock.advance(PASSES_S[2])
    assert restart() == restart() == (3, False)
    assert not list(tmp_path.iterdir())


def test_repeated_pass_keeps_the_number_of_removed_log_records(tmp_path):
    class Counting(Recorder):
        async def erase(self, deletion):
            await super().erase(deletion)
            return 5 if len(self.calls) == 1 else 0

    store, clock = Counting(), FakeClock()
    deleter = Deleter(tmp_path, store, Tombstones(), clock=clock)
    progress = asyncio.run(deleter.submit(deleter.new_intent(DELETED)))
    asyncio.run(deleter.run_due())
    clock.advance(PASSES_S[1])
    asyncio.run(deleter.run_due())

    assert (len(store.calls), progress.removed_logs) == (2, 5)


def test_minutes_of_erased_spans_survive_a_restart(tmp_path):
    before, after = Recorder(), Recorder()
    before.minutes, before.error = frozenset({7}), StoreUnavailableError("is down")
    deleter = Deleter(tmp_path, before, Tombstones())
    progress = asyncio.run(deleter.submit(deleter.new_intent(DELETED)))
    asyncio.run(deleter.run_due())

    asyncio.run(Deleter(tmp_path, after, Tombstones()).run_due())

    assert progress.problem == "is down"
    assert [deletion.minutes for deletion in after.calls] == [{7}]


@pytest.mark.parametrize("text", ["", json.dumps({"version": 2})])
def test_unreadable_intent_is_not_ignored(tmp_path, text):
    (tmp_path / f"deletion-{'0' * 16}.json").write_text(text)

    with pytest.raises(StoreCorruptError, match="repeat the deletion"):
        Deleter(tmp_path, Recorder(), Tombstones())


@pytest.mark.parametrize(
    ("signal", "deletion"),
    [
        *((signal, DELETED) for signal in REQUESTS),
        ("logs", Deletion(logs=KeySet([(T0_NS + 256).to_bytes(16, "little")]))),
    ],
)
def test_queue_is_erased_once_the_deleted_data_has_left_it(tmp_path, signal, deletion):
    queue = QueueFile(tmp_path / "queue.db")
    deleted, kept = queue.add([(2, REQUESTS[signal]), (1, logs_of(3, "bob"))])
    with pytest.raises(StoreUnavailableError, match="waiting for the pipeline"):
        erase_pipeline_files(tmp_path, deletion)
    queue.remove([deleted])
    assert files_with(tmp_path)

    erase_pipeline_files(tmp_path, deletion)

    assert files_with(tmp_path) == []
    assert queue.bodies([kept]) == [logs_of(3, "bob")]
    queue.close()


def test_decided_requests_are_erased_from_a_spool(tmp_path):
    spool = Spool(tmp_path / "spool.db")
    ids = spool.append([SpoolEntry(REQUESTS["traces"] * 500)])
    spool.finish(ids.stop, 0)
    assert files_with(tmp_path)

    erase_pipeline_files(tmp_path, DELETED)

    assert files_with(tmp_path) == []
    assert spool.append([SpoolEntry(b"next")]).start == ids.stop
    spool.close()


def test_alerts_about_deleted_spans_are_resolved_and_erased(tmp_path):
    stack = Stack(tmp_path, RULES.replace("for: 3m", "for: 0s"))
    stack.evaluate(**{MARKER: 1.0, "ann": 1.0})
    stack.deliver()
    assert files_with(tmp_path)
    del stack.reader.values[MARKER]

    with pytest.raises(StoreUnavailableError, match="waiting for the webhook"):
        stack.loop.run(stack.alerting.erase_orphaned())
    stack.deliver()
    stack.loop.run(stack.alerting.erase_orphaned())

    assert stack.states() == {"ann": "firing"}
    assert stack.webhook.received[2:] == [("resolved", MARKER)]
    assert files_with(tmp_path) == []
    stack.close()


def test_failing_webhook_loses_only_notifications_about_deleted_spans(tmp_path):
    stack = Stack(tmp_path, RULES.replace("for: 3m", "for: 0s"))
    stack.webhook.is_up = False
    stack.evaluate(**{MARKER: 1.0, "ann": 1.0})
    stack.clock.advance(3600)
    stack.evaluate(**{MARKER: 1.0, "ann": 0.0})
    stack.deliver()
    del stack.reader.values[MARKER]

    stack.loop.run(stack.alerting.erase_orphaned())

    assert files_with(tmp_path) == []
    stack.webhook.is_up = True
    stack.deliver()
    assert stack.webhook.received == [("firing", "ann"), ("resolved", "ann")]
    stack.close()
