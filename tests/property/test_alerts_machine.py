"""State machine test: every alert notifies "firing" and then "resolved", despite crashes."""

import itertools
import shutil
import tempfile
from pathlib import Path

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from kit.stack.alerts import Stack

_MINUTES_HELD = 3
"""The rule's ``for``. Its range is 2 minutes and its interval 1 minute."""
_RANGE = 2
_PARTS = ("a", "b")


class AlertsMachine(RuleBasedStateMachine):
    """A model that derives the expected alert states from each part's failures."""

    def __init__(self) -> None:
        super().__init__()
        self.home = Path(tempfile.mkdtemp())
        self.stack = Stack(self.home)
        self.minute = self.started = 0
        self.failed: dict[str, list[int]] = {part: [] for part in _PARTS}
        """The minutes of the consecutive evaluations in which each part failed."""
        self.firing: set[str] = set()
        self.due: list[tuple[str, str]] = []
        self.unconfirmed = 0

    @rule(
        failing=st.sets(st.sampled_from(_PARTS)),
        minutes=st.sampled_from([1, 1, 1, 2, 9]),
    )
    def evaluate(self, failing: set[str], minutes: int) -> None:
        self.minute += minutes
        self.stack.clock.advance(60 * minutes)
        self.stack.evaluate(**dict.fromkeys(failing, 1.0))
        for part in _PARTS:
            self._expect(part, is_failing=part in failing)

    def _expect(self, part: str, *, is_failing: bool) -> None:
        if is_failing:
            self.failed[part].append(self.minute)
            held = sum(
                min(2, after - before)
                for before, after in itertools.pairwise(self.failed[part])
            )
            if held >= _MINUTES_HELD and part not in self.firing:
                self.firing.add(part)
                self.due.append(("firing", part))
        elif self.minute - _RANGE >= self.started:
            self.failed[part] = []
            if part in self.firing:
                self.firing.remove(part)
                self.due.append(("resolved", part))

    @rule(is_up=st.booleans())
    def deliver(self, *, is_up: bool) -> None:
        self.stack.webhook.is_up = is_up
        self.stack.deliver()

    @rule()
    def deliver_and_crash_before_acknowledgement(self) -> None:
        self.stack.webhook.is_up, self.stack.webhook.acknowledges = True, False
        before = len(self.stack.webhook.received)
        self.stack.deliver()
        self.unconfirmed += len(self.stack.webhook.received) - before
        self.stack.webhook.acknowledges = True
        self.crash()

    @rule()
    def crash(self) -> None:
        self.stack.crash()
        self.stack.start()
        self.started = self.minute

    @invariant()
    def states_match_model(self) -> None:
        states = self.stack.states()
        for part in _PARTS:
            assert (states.get(part) == "firing") == (part in self.firing)
            is_pending = bool(self.failed[part]) and part not in self.firing
            assert (states.get(part) == "pending") == is_pending

    def teardown(self) -> None:
        self.stack.webhook.is_up = True
        self.stack.deliver()
        received = self.stack.webhook.received
        self.stack.close()
        shutil.rmtree(self.home)
        for part in _PARTS:
            due = [status for status, label in self.due if label == part]
            statuses = [status for status, label in received if label == part]
            assert [status for status, _ in itertools.groupby(statuses)] == due
        assert len(received) == len(self.due) + self.unconfirmed


TestAlerts = AlertsMachine.TestCase
TestAlerts.settings = settings(max_examples=20, stateful_step_count=25, deadline=None)
