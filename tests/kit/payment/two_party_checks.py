"""Invariants and helpers of the two-party state machines."""

import shutil
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

import hypothesis.strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
)

from kit.jumping_clock import JumpingClock
from kit.payment.parties import PAYEE
from kit.payment.two_parties import FUNDS, MANIFEST, WINDOW_S, Fault, Side, World
from kit.portal import Portal
from zerostate.payment.chain import ChannelStatus
from zerostate.payment.model import ChannelView
from zerostate.units import Minor

SETTLING_ROUNDS = 40
"""Maximum rounds for two healthy parties to settle every channel."""

MEMORY = Path("/dev/shm")
"""A tmpfs, where fsync is free; the simulated crashes do not need real durability."""


class Parties(RuleBasedStateMachine):
    """Base state machine: setup, invariants and final settlement.

    Attributes:
        steps_run: Steps run by all machines in this process.
        states_shared: Number of times that an invariant saw a batched state.
    """

    steps_run = 0
    states_shared = 0

    @initialize(
        confirmations=st.integers(1, 3),
        channels=st.integers(0, 1),
        ends_alone=st.sampled_from([None, True, False]),
    )
    def begin(
        self, confirmations: int, channels: int, *, ends_alone: bool | None
    ) -> None:
        """Start both parties.

        Args:
            confirmations: Confirmation depth of both parties.
            channels: Number of initial channels.
            ends_alone: How teardown closes channels: cooperatively (None), or
                unilaterally by the payer (True) or the payee (False).
        """
        self.ends_alone = ends_alone
        root = MEMORY if MEMORY.is_dir() else None
        self.folder = Path(tempfile.mkdtemp(prefix="zerostate-two-", dir=root))
        self.portal = Portal(JumpingClock())
        self.world = World(self.folder, confirmations)
        for side in self.world.sides:
            self.portal.call(self.world.start, side)
        for _ in range(channels):
            self.act(
                self.world.payer,
                [],
                lambda payer: payer.open_channel(PAYEE.peer_id, Minor(500)),
            )
            for price in (10, 20):
                self.pay_for(self.picked(0), self.world.issue(price), [])
            self.pay_for_all([(self.picked(0), self.world.issue(n)) for n in (5, 6, 7)])

    @invariant()
    def funds_are_conserved(self) -> None:
        state = self.world.blocks.state
        assert sum(state.wallets.values()) + state.held == 2 * FUNDS
        assert min(state.wallets.values()) >= 0

    @invariant()
    def nonces_are_monotonic_and_balances_valid(self) -> None:
        self.__class__.steps_run += 1
        for side in self.world.sides:
            for view in self.views(side):
                known = side.nonces.get(view.channel_id, -1)
                assert view.nonce >= known
                side.nonces[view.channel_id] = view.nonce
                assert 0 <= view.paid <= view.deposit
                assert view.withdrawn_payer <= view.deposit - view.paid
                assert view.withdrawn_payee <= view.paid + view.deposit_payee

    @invariant()
    def each_task_is_paid_once(self) -> None:
        for channel_id, states in self.world.agreed.items():
            newest = self.world.newest(channel_id)
            by_nonce = {item.update.nonce: item.update for item in states}
            assert len(by_nonce) == len({item.update for item in states})
            paid = {}
            for nonce in sorted(by_nonce):
                payments = by_nonce[nonce].payments
                if len(payments) > 1:
                    self.__class__.states_shared += 1
                    assert not paid.keys() & {item.task_id for item in payments}
                paid.update({item.task_id: item.amount for item in payments})
            assert newest.update.net == sum(paid.values())
        tasks = [
            (item.task_id, channel_id)
            for channel_id, states in self.world.agreed.items()
            for state in states
            for item in state.update.payments
        ]
        assert len({task for task, _ in tasks}) == len(set(tasks))

    @invariant()
    def each_receipt_is_paid_at_its_price(self) -> None:
        world = self.world
        states = {
            (channel_id, state.update.nonce): state.update
            for channel_id, known in world.agreed.items()
            for state in known
        }
        for update in states.values():
            for paid in update.payments:
                expected = world.prices.get(paid.task_id)
                if expected and paid.receipt_sha256 == expected.receipt_sha256:
                    assert paid.amount == expected.price
                else:
                    assert paid.receipt_sha256 == MANIFEST
        for payment in world.confirmed:
            paid = states[payment.channel_id, payment.nonce].payment_of(payment.task_id)
            assert paid is not None
            assert paid.amount == payment.amount == world.prices[paid.task_id].price

    def teardown(self) -> None:
        if not hasattr(self, "portal"):
            return
        try:
            self.settle_everything()
        finally:
            for side in self.world.sides:
                self.portal.call(self.world.stop, side)
            self.portal.close()
            shutil.rmtree(self.folder)

    def settle_everything(self) -> None:
        """Restart both parties without faults, and settle every channel."""
        world = self.world
        world.delayed.clear()
        world.blocks.is_mining = True
        for side in world.sides:
            self.portal.call(world.stop, side)
            self.portal.call(world.start, side)
        self.act(world.payer, [], lambda payer: payer.synchronise(PAYEE.peer_id))
        for _ in range(SETTLING_ROUNDS):
            if self.all_is_settled():
                break
            self.close_open_channels()
            for side in world.sides:
                self.portal.call(world.watch, side)
            self.pass_time(WINDOW_S // 3)
        assert self.all_is_settled(), world.refusals[-3:]
        self.check_final_balances()

    def all_is_settled(self) -> bool:
        """Return whether every channel is settled on chain and in both stores."""
        on_chain = {channel.channel_id for channel in self.world.on_chain()}
        return (
            self.world.blocks.state.held == 0
            and self.world.all_settled
            and all(
                view.phase == "settled"
                for side in self.world.sides
                for view in self.views(side)
                if view.channel_id in on_chain
            )
        )

    def close_open_channels(self) -> None:
        is_alone = self.ends_alone is not None
        side = self.side(is_payer=self.ends_alone is not False)
        for view in self.views(side):
            if view.phase != "settled":
                self.act(
                    side,
                    [],
                    lambda manager, view=view: manager.close(
                        view.channel_id, force=is_alone
                    ),
                )

    def check_final_balances(self) -> None:
        state, moved = self.world.blocks.state, 0
        for channel in self.world.on_chain():
            assert channel.status is ChannelStatus.SETTLED
            newest = self.world.newest(channel.channel_id)
            assert channel.net == (newest.update.net if newest else 0), channel
            moved += channel.net
        assert state.held == 0, "funds were left unclaimed"
        payer, payee = (state.wallets[side.chain.address] for side in self.world.sides)
        assert (payer, payee) == (FUNDS - moved, FUNDS + moved)
        self.pay_remaining()

    def pay_remaining(self) -> None:
        """Pay every receipt again, and check that each ends up paid exactly once.

        Streamed tasks are excluded, because they can only finish on their original channel.
        """
        world = self.world
        streamed = {
            payment.task_id
            for states in world.agreed.values()
            for state in states
            for payment in state.update.payments
            if payment.receipt_sha256 == MANIFEST
        }
        tasks = [task_id for task_id in world.receipts if task_id not in streamed]
        world.remember()
        before = world.confirmed
        world.confirmed = []
        deposit = Minor(1 + sum(world.prices[task_id].price for task_id in tasks))
        self.act(
            world.payer, [], lambda payer: payer.open_channel(PAYEE.peer_id, deposit)
        )
        (channel,) = [view for view in self.views(world.payer) if view.phase == "open"]
        for task_id in tasks:
            self.pay_for(channel, task_id, [])
        assert [payment.task_id for payment in world.confirmed] == tasks, (
            world.refusals[-3:]
        )
        paid = {payment.task_id: payment for payment in before}
        for payment in world.confirmed:
            assert paid.get(payment.task_id, payment) == payment

    # Helpers.

    def pass_time(self, seconds: int) -> None:
        """Advance time, running the counterparty of each close once within its window."""
        world = self.world
        for channel in world.closing():
            left_s = channel.deadline_s - world.blocks.newest.timestamp_s
            if 0 < left_s <= seconds + WINDOW_S // 3:
                self.restart_and_watch(world.other(world.closer(channel.channel_id)))
        world.blocks.pass_time(seconds)

    def restart_and_watch(self, side: Side) -> None:
        """Restart a side and run its watcher for a few ticks."""
        self.portal.call(self.world.stop, side)
        self.portal.call(self.world.start, side)
        for _ in range(3):
            self.portal.call(self.world.watch, side)

    def pay_for(self, channel: ChannelView, task_id: str, faults: list[Fault]) -> None:
        self.act(
            self.world.payer,
            faults,
            lambda payer: self.world.pay(payer, channel.channel_id, task_id),
        )

    def pay_for_all(
        self,
        payments: Sequence[tuple[ChannelView, str]],
        impatient: int | None = None,
        points: int = 0,
    ) -> None:
        """Pay concurrently; cancel payment `impatient` after `points` crash points."""
        self.portal.call(
            self.world.do_concurrently,
            self.world.payer,
            [
                lambda payer, channel=channel, task_id=task_id: self.world.pay(
                    payer, channel.channel_id, task_id
                )
                for channel, task_id in payments
            ],
            -1 if impatient is None else impatient,
            points,
        )

    def act(
        self,
        side: Side,
        faults: list[Fault],
        work: Callable[[Any], Awaitable[Any]],
        *,
        watched: bool = False,
    ) -> None:
        """Run `work` on a side with `faults`, optionally while the other side watches."""
        self.world.faults.extend(faults)
        if watched:
            self.portal.call(self.world.do_watched, side, work)
        else:
            self.portal.call(self.world.do, side, work)
        self.world.faults.clear()

    def side(self, *, is_payer: bool) -> Side:
        return self.world.payer if is_payer else self.world.payee

    def views(self, side: Side) -> list[ChannelView]:
        if side.manager is None:
            return []
        return list(self.portal.call(side.manager.views))

    def picked(self, pick: int) -> ChannelView | None:
        """Return one of the payer's channels, preferring unsettled ones."""
        views = self.views(self.world.payer)
        views = [view for view in views if view.phase != "settled"] or views
        return views[pick % len(views)] if views else None
