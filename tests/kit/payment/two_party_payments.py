"""Payment and fault rules of the two-party state machine; see `two_party_machine`."""

import hypothesis.strategies as st
from hypothesis.stateful import rule

from kit.payment.failing_messages import Fault
from kit.payment.parties import PAYEE
from kit.payment.two_party_checks import Parties
from zerostate.units import Minor

MAX_CHANNELS = 4

which = st.integers(0, 7)
sides = st.booleans()
fault = st.sampled_from(
    [
        Fault(),
        Fault(loses_request=True),
        Fault(loses_reply=True),
        Fault(duplicates=True),
        Fault(delays=True),
        Fault(returns_error=True),
    ]
)
faults = st.just([]) | st.just([]) | st.lists(fault, min_size=1, max_size=3)
"""Faults for the next messages; usually none, so that runs make progress."""


class PayingParties(Parties):
    """Payments only, with network faults and crashes."""

    @rule(deposit=st.integers(100, 1000), own=st.integers(0, 100), faults=faults)
    def open(self, deposit: int, own: int, faults: list[Fault]) -> None:
        if len(self.world.blocks.state.channels) < MAX_CHANNELS:
            self.act(
                self.world.payer,
                faults,
                lambda payer: payer.open_channel(
                    PAYEE.peer_id, Minor(deposit), Minor(own)
                ),
            )

    @rule(
        pick=which,
        prices=st.lists(st.integers(1, 60), min_size=1, max_size=4),
        faults=faults,
    )
    def pay(self, pick: int, prices: list[int], faults: list[Fault]) -> None:
        for price in prices:
            channel = self.picked(pick)
            if channel is not None:
                self.pay_for(channel, self.world.issue(price), faults)
                faults = []

    @rule(
        payments=st.lists(
            st.tuples(which, st.integers(1, 40)), min_size=2, max_size=20
        ),
        again=st.none() | which,
        forgotten=st.sampled_from([None, None, None, None, None, 0, 1]),
        impatient=st.none() | st.integers(0, 5),
        points=st.integers(1, 8),
        dies=st.none() | st.tuples(sides, st.integers(1, 16)),
        faults=faults,
    )
    def pay_together(
        self,
        payments: list[tuple[int, int]],
        *,
        again: int | None,
        forgotten: int | None,
        impatient: int | None,
        points: int,
        dies: tuple[bool, int] | None,
        faults: list[Fault],
    ) -> None:
        """Pay for several tasks concurrently, so that each channel's payments are batched.

        Args:
            payments: Channel selector and price of each; usually two channels.
            again: Selects an earlier task to retry among them.
            forgotten: Index of a task that the payee forgets and therefore rejects.
            impatient: Index of the payment to cancel.
            points: Crash points until that cancellation.
            dies: The side to crash and restart, and the crash points until then.
            faults: Faults for the next messages.
        """
        batch = []
        for pick, price in payments:
            channel = self.picked(pick // 6)
            if channel is not None:
                batch.append((channel, self.world.issue(price)))
        if not batch:
            return
        if forgotten is not None and forgotten < len(batch):
            self.world.forget(batch[forgotten][1])
        tasks = list(self.world.receipts)
        if again is not None:
            batch.insert(1, (batch[-1][0], tasks[again % len(tasks)]))
        if dies is not None:
            self.crash_soon(is_payer=dies[0], points=dies[1])
        self.world.faults.extend(faults)
        self.pay_for_all(batch, impatient, points)
        self.world.faults.clear()
        if dies is not None:
            self.restart(is_payer=dies[0])

    @rule()
    def remember(self) -> None:
        """Restore the payee's knowledge of forgotten receipts."""
        self.world.remember()

    @rule(pick=which, task=which, faults=faults)
    def pay_again(self, pick: int, task: int, faults: list[Fault]) -> None:
        """Retry a payment, possibly on another channel; it must count once."""
        channel, tasks = self.picked(pick), list(self.world.receipts)
        if channel is not None and tasks:
            self.pay_for(channel, tasks[task % len(tasks)], faults)

    @rule(faults=faults)
    def synchronise(self, faults: list[Fault]) -> None:
        self.act(
            self.world.payer, faults, lambda payer: payer.synchronise(PAYEE.peer_id)
        )

    @rule(is_payer=sides, points=st.integers(1, 25))
    def crash_soon(self, *, is_payer: bool, points: int) -> None:
        """Schedule a crash after `points` crash points."""
        side = self.side(is_payer=is_payer)
        if side.manager is not None:
            side.points_until_crash = points

    @rule(is_payer=sides)
    def restart(self, *, is_payer: bool) -> None:
        side = self.side(is_payer=is_payer)
        self.portal.call(self.world.stop, side)
        self.portal.call(self.world.start, side)

    @rule(index=which)
    def deliver_late_message(self, index: int) -> None:
        self.portal.call(self.world.deliver_late, index)
