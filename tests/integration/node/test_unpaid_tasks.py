"""The executor's per-requester credit limit."""

from kit.node.task_world import TASKS, open_world
from zerostate.node.ops.status_snapshot import snapshot_status
from zerostate.node.storage.earnings import UnpaidSummary
from zerostate.node.task.completion import DEFERRED_PAYMENT_PREFIX

WORD_COUNT = (TASKS / "word_count.wasm").read_bytes()
MANIFEST = {"price": {"base": 10, "per_gigafuel": 0, "max_total": 10}}


def unpaid_summary(world, name):
    """Return the unpaid task summary from a peer's status snapshot."""
    return snapshot_status((), world.layers[name]).unpaid


async def test_paying_requester_never_reaches_credit_limit(tmp_path):
    async with open_world(tmp_path, executor={"max_unpaid_tasks": 1}) as world:
        for _ in range(3):
            report = await world.run(WORD_COUNT, manifest=MANIFEST)
            assert (report.outcome, report.payment.verified) == ("ok", True)


async def test_requester_at_credit_limit_is_rejected_until_it_pays(tmp_path):
    async with open_world(tmp_path, executor={"max_unpaid_tasks": 2}) as world:
        payee_channels = world.layers["executor"].payments.channels
        earned, payee_channels.expects = payee_channels.expects, lambda _task_id: None
        unpaid = [await world.run(WORD_COUNT, manifest=MANIFEST) for _ in range(2)]
        assert [report.payment for report in unpaid] == [None, None]
        for report in unpaid:
            assert report.outcome == "ok"
            assert report.error_message.startswith(f"{DEFERRED_PAYMENT_PREFIX}: ")
            assert "when it is paid" in report.error_hint
            assert (report.error_code, report.receipt_verified) == ("price", True)
        rejected = await world.run(WORD_COUNT, manifest=MANIFEST)

        assert rejected.error_code == "unpaid_tasks"
        assert "2 tasks are in progress or unpaid" in rejected.error_message
        assert rejected.receipt is None
        requester = world.layers["requester"].peers.peer_id
        assert unpaid_summary(world, "executor") == UnpaidSummary(
            2, 1, ((requester, 2),)
        )
        assert unpaid_summary(world, "requester") is None

        payee_channels.expects = earned
        payer_channels = world.layers["requester"].payments.channels
        # A payment completes on the channel where it started, whichever one is passed.
        channel, *_ = await payer_channels.views()
        receipt_path = unpaid[0].kept_in / "receipt"
        await payer_channels.pay(
            channel.channel_id,
            unpaid[0].receipt.price,
            task_id=unpaid[0].task_id,
            receipt=receipt_path.read_bytes(),
        )
        report = await world.run(WORD_COUNT, manifest=MANIFEST)
        assert report.outcome == "ok"
