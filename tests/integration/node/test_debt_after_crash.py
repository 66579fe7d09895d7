"""Debt recovery after a requester crashes between archiving a receipt and paying it."""

from dataclasses import replace

import pytest
import trio

from kit.node.task_world import IDENTITIES, TASKS, open_world
from zerostate.clock import SystemClock
from zerostate.node.storage.archive import DEBT_NAME, RECEIPT_NAME
from zerostate.node.storage.history import ExecutorHistory
from zerostate.node.task.context import RequesterContext
from zerostate.node.task.payment import Debts, TaskPayments
from zerostate.node.task.requester import Requester
from zerostate.node.tracing import NodeTracer
from zerostate.payment import PaymentTracer
from zerostate.units import Minor

PRICE = {"base": 10, "per_gigafuel": 0, "max_total": 10}
MANIFEST = {"price": PRICE | {"on_failure": {"trap": "base"}}}


class CrashingArchive:
    """Archive wrapper that simulates a crash right after the evidence is stored."""

    def __init__(self, archive):
        self.archive = archive
        self.link_from = archive.link_from
        self.crash = trio.CancelScope()

    async def reclaim_space(self):
        pass

    async def save(self, *args):
        try:
            return await self.archive.save(*args)
        finally:
            self.crash.cancel()

    async def add(self, *args):
        return await self.archive.add(*args)


async def run_until_archived(world, module, manifest):
    """Run a task whose requester crashes as soon as the receipt is archived."""
    layers, clock = world.layers["requester"], SystemClock()
    archive, peers = CrashingArchive(layers.archive), layers.peers
    provider = world.recorders["requester"].provider
    channels, tracer = layers.payments.channels, PaymentTracer(provider)
    payments = TaskPayments(channels, tracer=tracer, deposit=Minor(1000))
    parts = RequesterContext(
        peers=peers,
        guilds=layers.guilds,
        identity=IDENTITIES["requester"],
        payments=payments,
        debts=Debts(payments, archive, peers, clock),
        history=ExecutorHistory(),
        archive=archive,
        pending=layers.pending,
        clock=clock,
        tracer=NodeTracer(provider),
    )
    world.layers["requester"] = replace(layers, requester=Requester(parts))
    with archive.crash:
        await world.run((TASKS / module).read_bytes(), manifest=manifest)
    assert archive.crash.cancelled_caught
    assert await layers.archive.tasks_with_file(RECEIPT_NAME)
    assert await paid_by(world) == 0


async def paid_by(world):
    views = await world.layers["requester"].payments.channels.views()
    return sum(view.paid for view in views)


async def pay_debts(layers):
    """Run the debt loop, as a restarted node does, until no debts remain."""
    paid = []

    async def on_deferred_payment(task_id, payment):
        paid.append((task_id, payment.amount))

    layers.debts.on_deferred_payment = on_deferred_payment
    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(layers.debts.run)
            while await layers.archive.tasks_with_file(DEBT_NAME):
                pass  # `tasks_with_file` is a checkpoint
            nursery.cancel_scope.cancel()
    return paid


@pytest.mark.parametrize("module", ["word_count.wasm", "trap.wasm"])
async def test_task_interrupted_before_payment_is_paid_once_after_restart(
    tmp_path, module
):
    async with open_world(tmp_path) as world:
        await run_until_archived(world, module, MANIFEST)
        layers = world.layers["requester"]
        (task_id,) = await layers.archive.tasks_with_file(DEBT_NAME)

        assert await pay_debts(layers) == [(task_id, 10)]
        assert await layers.archive.tasks_with_file(DEBT_NAME) == ()
        assert await paid_by(world) == 10


async def test_interrupted_free_failure_leaves_no_debt(tmp_path):
    async with open_world(tmp_path) as world:
        await run_until_archived(world, "trap.wasm", {"price": PRICE})
        assert await world.layers["requester"].archive.tasks_with_file(DEBT_NAME) == ()
