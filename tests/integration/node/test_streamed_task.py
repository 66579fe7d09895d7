"""Streaming payments for a task that is still running."""

import pytest

from kit.node.task_world import TASKS, open_world
from zerostate.evidence.channel import verify_cosigned
from zerostate.evidence.receipt import receipt_sha256
from zerostate.execution.signed_manifest import manifest_sha256
from zerostate.units import Minor

LOOP = (TASKS / "loop.wasm").read_bytes()
FUEL = 1_000_000_000
"""A few seconds of work, long enough to stream payments."""

PRICE = 10 + 7
DEPOSIT = Minor(1001)
"""Covers this task only. The remainder must still be paid on this channel, not a new one."""

MANIFEST = {
    "price": {
        "base": 10,
        "per_gigafuel": 7,
        "max_total": 1000,
        "on_failure": {"out_of_fuel": "metered"},
    },
    "limits": {"fuel": FUEL},
}


class Streaming:
    """Progress callback that streams payments once the task is accepted."""

    def __init__(self, world, *totals):
        self.layers = world.layers["requester"]
        self.executor = world.layers["executor"]
        self.totals = totals
        self.task_id = None
        self.manifest = None
        self.channel_id = None
        self.paid = []
        self.seen = []

    @property
    def channels(self):
        return self.layers.payments.channels

    async def progress(self, stage, text, data=None):
        if stage == "task.started":
            self.task_id = data["task_id"]
        elif stage == "task.accepted":
            await self.stream()

    async def stream(self):
        assignment = self.layers.requester._assignments._assigned[self.task_id]
        self.manifest = manifest_sha256(assignment.manifest)
        self.channel_id = await self.channels.open_channel(assignment.executor, DEPOSIT)
        stream = self.channels.stream(
            self.channel_id, task_id=self.task_id, manifest_sha256=self.manifest
        )
        for total in self.totals:
            self.paid.append(await stream.pay(Minor(total)))
            # Nothing is earned yet: there is no receipt.
            self.seen.append(self.executor.payments.channels.expects(self.task_id))


@pytest.fixture
async def world(tmp_path):
    async with open_world(tmp_path) as world:
        yield world


async def test_streamed_payments_are_completed_after_receipt(world):
    streaming = Streaming(world, 3, 8, 14)
    world.progress = streaming.progress
    report = await world.run(LOOP, manifest=MANIFEST)

    assert (report.outcome, report.receipt.price) == ("out_of_fuel", PRICE)
    assert streaming.seen == [None] * 3
    for payment, total in zip(streaming.paid, streaming.totals, strict=True):
        update = verify_cosigned(payment.state).update
        assert (update.task_id, update.amount) == (report.task_id, total)
        assert update.receipt_sha256 == streaming.manifest
    paid = report.payment
    assert (paid.channel_id, paid.amount) == (streaming.channel_id, PRICE)
    assert (paid.nonce, paid.verified) == (4, True)
    for channels in (streaming.channels, streaming.executor.payments.channels):
        state = await channels.get(streaming.channel_id)
        assert (state.nonce, state.balance_payee) == (4, PRICE)
        last = state.agreed.update
        receipt = (report.kept_in / "receipt").read_bytes()
        assert (last.amount, last.receipt_sha256) == (PRICE, receipt_sha256(receipt))


async def test_streamed_payment_above_max_total_is_rejected(world):
    streaming = Streaming(world, 3, 1001)
    world.progress = streaming.progress
    report = await world.run(LOOP, manifest=MANIFEST)

    assert report.error_code == "price"
    assert "1001 exceeds the task's maximum of 1000" in report.error_message
    assert [payment.amount for payment in streaming.paid] == [3]
