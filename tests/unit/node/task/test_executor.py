"""`Executor` with a fake runner, an in-memory network and a virtual clock."""

from dataclasses import replace

import pytest
import trio

from kit.node.executor_world import INPUT, TERMS, manifest, open_executor
from zerostate.errors import (
    ExecutorBusyError,
    NotAMemberError,
    StoreUnavailableError,
    TrapError,
)
from zerostate.evidence.identity import Identity
from zerostate.evidence.receipt import receipt_sha256
from zerostate.execution.manifest import GIGAFUEL, Limits
from zerostate.execution.signed_manifest import manifest_sha256, seal_manifest
from zerostate.ids import new_guild_id, new_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.task.executor import MAX_ENDED
from zerostate.node.task.results import RESULT_ATTEMPTS, RESULT_TIMEOUT_S
from zerostate.payment import ExpectedPayment, ExpectedStream
from zerostate.telemetry import TraceCarrier
from zerostate.units import Minor


@pytest.fixture
async def harness():
    async with open_executor() as harness:
        yield harness


async def test_request_is_executed_and_payment_expected(harness, autojump_clock):
    await harness.send()

    (order,) = harness.runner.orders
    assert (order.task_id, order.guild_id) == (harness.task_id, harness.guild_id)
    assert order.requester == harness.requester.peer_id
    assert (order.manifest, order.module) == (b"manifest", b"module")
    assert order.input == INPUT
    ((_, result),) = harness.results
    assert (result.task_id, result.outcome) == (harness.task_id, "ok")
    (receipt,) = harness.runner.receipts
    assert (result.output, result.receipt) == (b"output", receipt)
    expected = ExpectedPayment(receipt_sha256(receipt), Minor(7))
    assert harness.earnings.noted == {harness.task_id: expected}


async def test_earnings_are_recorded_before_receipt_is_sent(harness, autojump_clock):
    known = []

    async def taken():
        known.append(harness.earnings.of(harness.task_id))

    harness.on_result = [taken]
    await harness.send()

    assert known == [
        ExpectedPayment(receipt_sha256(*harness.runner.receipts), Minor(7))
    ]


async def test_streaming_payment_is_expected_once_task_starts(harness, autojump_clock):
    harness.runner.takes_s = 150
    sealed = seal_manifest(harness.requester.identity, manifest())
    assert harness.executor.streams(harness.task_id) is None
    await harness.send(manifest=sealed)

    stream = ExpectedStream(manifest_sha256(sealed), Minor(70))
    assert harness.executor.streams(harness.task_id) == stream
    await trio.sleep(100)
    assert harness.earnings.of(harness.task_id) is not None
    # Payments signed before the receipt arrived may still be in flight.
    assert harness.executor.streams(harness.task_id) == stream
    assert harness.executor.streams(new_task_id()) is None


async def test_finished_task_streams_are_limited(harness, autojump_clock):
    await harness.send(manifest=manifest())
    assert harness.executor.streams(harness.task_id) is not None
    for _ in range(MAX_ENDED):
        harness.executor._record_finished(
            new_task_id(), ExpectedStream("5a" * 32, Minor(1))
        )
    assert harness.executor.streams(harness.task_id) is None
    assert len(harness.executor._ended) == MAX_ENDED


async def test_failed_task_earns_receipt_price(harness, autojump_clock):
    harness.runner.failure = TrapError("unreachable")
    await harness.send()

    ((_, result),) = harness.results
    (receipt,) = harness.runner.receipts
    assert (result.outcome, result.receipt) == ("trap", receipt)
    expected = ExpectedPayment(receipt_sha256(receipt), Minor(7))
    assert harness.earnings.noted == {harness.task_id: expected}


async def test_failure_without_receipt_expects_no_payment(harness, autojump_clock):
    harness.runner.failure = ExecutorBusyError("come again")
    await harness.send()

    ((_, result),) = harness.results
    assert (result.outcome, result.message) == ("executor_busy", "come again")
    assert (result.output, result.receipt) == (b"", b"")
    assert harness.earnings.noted == {}


async def test_task_is_aborted_when_guild_ends(harness, autojump_clock):
    harness.runner.takes_s = 1000
    await harness.send()
    assert harness.runner.orders
    assert not harness.results

    await harness.guilds["requester"].dissolve(harness.guild_id)
    await trio.sleep(10)

    assert not harness.results
    assert not harness.runner.receipts
    assert harness.earnings.noted == {}


async def test_retrying_requester_is_declined_until_worker_is_free(autojump_clock):
    async with open_executor(TERMS) as harness:
        harness.runner.takes_s = 105
        await harness.send()

        assert (await harness.offer()).refusal == "executor_busy"
        await trio.sleep(10)
        called = harness.bids.pop()
        assert called == pb.TaskBid(task_id=harness.task_id, has_room=True)
        assert (await harness.offer()).refusal == ""


async def test_requester_of_an_old_release_is_told_to_upgrade(harness, autojump_clock):
    await harness.send(asks_again=False)

    [(_, result)] = harness.results
    assert result.message.endswith("before 0.8.0; upgrade that peer")
    assert not result.receipt


async def test_input_with_wrong_hash_is_not_executed(harness, autojump_clock):
    harness.input = INPUT + b"!"
    await harness.send()

    ((_, result),) = harness.results
    assert result.outcome == "evidence"
    assert "the input does not match" in result.message
    assert not harness.runner.orders


async def test_request_with_mismatched_trace_id_is_rejected(harness, autojump_clock):
    assert await harness.send_refused(trace_id="a" * 32) == {"handler.refused.evidence"}


async def test_request_with_mismatched_guild_id_is_rejected(harness, autojump_clock):
    refused = await harness.send_refused(guild_id=new_guild_id())

    assert refused == {"handler.refused.wire"}


async def test_request_with_invalid_task_id_is_rejected(harness, autojump_clock):
    assert await harness.send_refused(task_id="1") == {"handler.refused.wire"}


async def reject_result():
    raise NotAMemberError("no such task")


async def respond_late():
    await trio.sleep(RESULT_TIMEOUT_S / RESULT_ATTEMPTS + 1)


async def never_respond():
    await trio.sleep_forever()


async def test_unacknowledged_result_is_resent_and_handled_once(
    harness, autojump_clock
):
    harness.on_result = [respond_late]
    await harness.send()

    assert len(harness.results) == 1
    assert harness.peers.stats()["requests.sent_again"] == 1
    assert harness.requester.node.stats()["requests.repeated"] == 1
    assert len(harness.runner.orders) == 1
    assert not [name for name in harness.peers.stats() if "handler." in name]


async def test_result_delivery_stops_after_last_attempt(harness, autojump_clock):
    harness.on_result = [never_respond]
    await harness.send()

    assert harness.peers.stats()["requests.sent_again"] == RESULT_ATTEMPTS - 1
    assert harness.peers.stats()["handler.refused.request_timeout"] == 1


async def test_second_request_in_other_trace_is_linked_and_rejected(
    harness, autojump_clock
):
    await harness.send()
    await harness.send()

    assert len(harness.runner.orders) == 1
    assert harness.peers.stats()["handler.refused.evidence"] == 1
    first, second = [
        span
        for span in harness.recorder.spans
        if span.name == "p2p.gossip.deliver"
        and span.attributes["message.type"] == "task_request"
    ]
    assert first.parent is not None
    assert second.parent is None
    (link,) = second.links
    assert link.attributes["zerostate.link.trust"] == "known"


@pytest.mark.parametrize("takes_s", [1, 1000])
async def test_duplicate_request_is_not_executed(harness, autojump_clock, takes_s):
    harness.runner.takes_s = takes_s
    tracer = harness.requester.recorder.provider.get_tracer("test")
    with tracer.start_as_current_span("both"):
        await harness.send()
        await harness.send()

    assert len(harness.runner.orders) == 1
    (_, result) = harness.results[-1 if takes_s == 1 else 0]
    assert result.outcome == ("task_ended" if takes_s == 1 else "executor_busy")


async def test_rejected_result_is_not_resent(harness, autojump_clock):
    harness.on_result = [reject_result]
    await harness.send()

    assert len(harness.results) == 1
    assert harness.peers.stats()["handler.refused.remote"] == 1


async def test_offer_gets_bid_at_executor_price(harness, autojump_clock):
    assert await harness.offer() == pb.TaskBid(
        task_id=harness.task_id,
        price_base=10,
        price_per_gigafuel=20,
        price_max_total=70,
        tasks_ahead=0,
        valid_ms=30_000,
    )
    assert not harness.runner.orders


async def test_bid_continues_offer_trace(harness, autojump_clock):
    tracer = harness.requester.recorder.provider.get_tracer("test")
    with tracer.start_as_current_span("task"):
        trace_id = TraceCarrier.inject().trace_id
        await harness.offer()

    sent = harness.recorder.named("p2p.message.task_bid")
    assert (f"{sent.context.trace_id:032x}", sent.kind.name) == (trace_id, "CLIENT")


@pytest.mark.parametrize(
    ("fields", "refusal"),
    [
        ({"manifest": manifest(base=9)}, "price"),
        ({"manifest": manifest(per_gigafuel=19)}, "price"),
        ({"manifest": manifest(max_total=69)}, "price"),
        ({"manifest": b"{}"}, "manifest"),
        ({"manifest": manifest().canonical_bytes()}, "manifest"),
        ({"manifest": seal_manifest(Identity.generate(), manifest())}, "manifest"),
        ({"module_bytes": 101}, "manifest"),
        ({"input_bytes": 101}, "manifest"),
    ],
)
async def test_unacceptable_offer_is_declined_with_reason(
    harness, autojump_clock, fields, refusal
):
    assert await harness.offer(**fields) == pb.TaskBid(
        task_id=harness.task_id, refusal=refusal
    )


@pytest.mark.parametrize("fields", [{"task_id": "1"}, {"guild_id": new_guild_id()}])
async def test_malformed_offer_is_rejected(harness, autojump_clock, fields):
    assert await harness.offer_refused(**fields) == {"handler.refused.wire"}


async def test_busy_executor_declines_until_free(harness, autojump_clock):
    harness.runner.takes_s = 150
    await harness.send()
    assert len(harness.runner.orders) == 1

    assert (await harness.offer()).refusal == "executor_busy"
    first, harness.task_id = harness.task_id, new_task_id()
    await harness.send()
    outcomes = {result.task_id: result.outcome for _, result in harness.results}
    assert outcomes == {harness.task_id: "executor_busy", first: "ok"}
    assert len(harness.runner.orders) == 1
    assert (await harness.offer()).refusal == ""


async def owing(harness, count):
    """Run `count` tasks without paying for them."""
    for _ in range(count):
        harness.task_id = new_task_id()
        await harness.send(manifest=manifest())
    harness.task_id = new_task_id()


async def test_requester_at_credit_limit_is_declined(harness, autojump_clock):
    await owing(harness, 2)
    assert (await harness.offer()).refusal == ""
    assert harness.earnings.looks == 0

    await owing(harness, 1)
    assert (await harness.offer()).refusal == "unpaid_tasks"
    harness.accepted = trio.Event()
    await harness.send(manifest=manifest())

    (_, result) = harness.results[-1]
    assert (result.task_id, result.outcome) == (harness.task_id, "unpaid_tasks")
    assert "3 tasks are in progress or unpaid (limit 3)" in result.message
    assert not harness.accepted.is_set()
    assert len(harness.runner.orders) == 3


async def test_payment_restores_credit(harness, autojump_clock):
    await owing(harness, 3)
    harness.earnings.paid = {next(iter(harness.earnings.owing))}

    assert (await harness.offer()).refusal == ""
    await harness.send(manifest=manifest())
    assert len(harness.runner.orders) == 4


async def test_running_task_counts_against_credit(autojump_clock):
    async with open_executor(replace(TERMS, workers=5)) as harness:
        await owing(harness, 2)
        harness.runner.takes_s = 150
        await harness.send(manifest=manifest())

        assert len(harness.earnings.owing) == 2
        assert (await harness.offer()).refusal == "unpaid_tasks"
        await trio.sleep(100)
        assert len(harness.earnings.owing) == 3


async def test_free_tasks_do_not_count_against_credit(autojump_clock):
    async with open_executor(replace(TERMS, workers=5, price=None)) as harness:
        await owing(harness, 2)
        harness.runner.takes_s = 150
        free = manifest(base=0, per_gigafuel=0, max_total=0)
        await harness.send(manifest=free)

        assert len(harness.runner.orders) == 3
        assert (await harness.offer()).refusal == ""


async def test_underpriced_request_is_declined_before_fetching_input(
    harness, autojump_clock
):
    await harness.send(manifest=manifest(base=9))

    ((_, result),) = harness.results
    assert (result.outcome, result.receipt) == ("price", b"")
    assert "charges 10 plus 20 per gigafuel" in result.message
    assert not harness.accepted.is_set()
    assert not harness.runner.orders


def manifest_with(**fields):
    """Return a manifest at the executor's price, with `fields` overridden."""
    return manifest().model_copy(update=fields)


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        (
            {"manifest": manifest_with(limits=Limits(fuel=GIGAFUEL, wall_s=31.0))},
            "limits.wall_s: 31.0; this executor's max_task_wall_s is 30.0",
        ),
        (
            {
                "manifest": manifest_with(
                    limits=Limits(fuel=GIGAFUEL, memory_bytes=65 << 20)
                )
            },
            "limits.memory_bytes",
        ),
        (
            {"manifest": manifest_with(capabilities=("gpu",))},
            "this executor does not offer 'gpu'",
        ),
        ({"manifest": manifest(), "module_bytes": 101}, "module: 101 bytes"),
        ({"manifest": manifest(), "input_bytes": 101}, "input: 101 bytes"),
    ],
)
async def test_request_exceeding_limits_is_declined_before_fetching_input(
    harness, autojump_clock, fields, problem
):
    await harness.send(**fields)

    ((_, result),) = harness.results
    assert (result.outcome, result.receipt) == ("manifest", b"")
    assert problem in result.message
    assert not harness.accepted.is_set()
    assert not harness.runner.orders


async def test_request_at_executor_price_is_executed(harness, autojump_clock):
    await harness.send(manifest=manifest())

    assert len(harness.runner.orders) == 1


async def test_low_disk_space_declines_offers_and_requests(autojump_clock):
    async with open_executor() as harness:
        harness.outbox.full = StoreUnavailableError("3 MiB are free")
        assert (await harness.offer()).refusal == "store_unavailable"
        await harness.send()
        ((_, result),) = harness.results
        assert (result.outcome, result.message) == (
            "store_unavailable",
            "3 MiB are free",
        )
        assert not harness.runner.orders
