"""Evaluates rules as time goes by, and remembers what became of it."""

import asyncio
import json
import logging
from collections.abc import Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

from zerostate.clock import Clock, SystemClock
from zerostate.errors import StoreUnavailableError, ZeroStateError
from zerostate.stack.alerts.evaluation import Alerts, Notice, judged, notices, resolved
from zerostate.stack.alerts.rules import Group, Rule
from zerostate.stack.alerts.sender import Post, Sender
from zerostate.stack.alerts.state_store import Book
from zerostate.stack.alerts.states import State
from zerostate.stack.alerts.watched_file import WatchedRules
from zerostate.stack.alerts.webhook import Webhook
from zerostate.stack.store import Reader, SeriesQuery
from zerostate.stack.store.failure_log import Trouble
from zerostate.stack.store.records import Labels
from zerostate.units import NS_PER_S

LOOK_S: Final = 5.0
"""Longest time until a changed rules file is noticed, in seconds; twice that until it is
read."""

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Evaluation:
    """How the last evaluation of a rule went.

    Attributes:
        time_ns: When it was.
        value: What was measured; of several series, what comes closest to an alert.
        error: Why there was no result; empty if there was.
    """

    time_ns: int
    value: float | None = None
    error: str = ""


@final
class Alerting:
    """The rules of a stack, and their alerts.

    Attributes:
        watched: The rules.
        book: The alerts.
        evaluations: The last one of each rule, by its id.
    """

    def __init__(
        self,
        watched: WatchedRules,
        *,
        reader: Reader,
        directory: Path,
        page_url: str,
        clock: Clock | None = None,
        post: Post | None = None,
    ) -> None:
        """Go on with the alerts in `directory`.

        Args:
            watched: The rules.
            reader: What they are about.
            directory: The stack's data directory.
            page_url: Where people see the stack, for messages.
            clock: The time; None for the machine's.
            post: Sends a message to a webhook; None for a `Webhook`'s.

        Raises:
            StoreUnavailableError: It cannot be used.
            StoreCorruptError: What is there about alerts cannot be read.
        """
        self.watched: Final = watched
        self.book: Final = Book(directory)
        self._webhook = Webhook()
        self.evaluations: Final[dict[str, Evaluation]] = {}
        self.sender: Final = Sender(
            self.book, page_url, self._write, post or self._webhook.post
        )
        self.sender.url = watched.rules.webhook
        self._reader = reader
        self._clock = clock or SystemClock()
        self._started_ns = self._clock.wall_ns()
        self._last_ns: dict[Group, int] = {}
        self._writing = asyncio.Lock()
        self._trouble = Trouble("writing alerts")

    async def run(self) -> None:
        """Evaluate and tell until cancelled."""
        async with aclosing(self._webhook), asyncio.TaskGroup() as tasks:
            tasks.create_task(self.sender.run())
            while True:  # noqa: ASYNC110  # it waits for times, not for an event
                await asyncio.sleep(await self.evaluate_due())

    async def evaluate_due(self) -> float:
        """Evaluate the groups whose time has come; return seconds until it may come again."""
        if await asyncio.to_thread(self.watched.look) or not self._last_ns:
            self._last_ns.clear()
            await self._end_removed()
            self.sender.url = self.watched.rules.webhook
            self.sender.wake()
        for group in self.watched.rules.groups:
            # On a grid, so that the time between two evaluations is exact.
            due_ns = self._clock.wall_ns() // group.interval_ns * group.interval_ns
            if self._last_ns.get(group) != due_ns:
                self._last_ns[group] = due_ns
                for rule in group.rules:
                    await self._evaluate(group, rule, due_ns)
        now_ns = self._clock.wall_ns()
        pauses_s = (
            (one.interval_ns - now_ns % one.interval_ns) / NS_PER_S
            for one in self.watched.rules.groups
        )
        return min([LOOK_S, *pauses_s])

    def firing_count(self) -> int:
        """Return how many alerts are firing."""
        return sum(
            alert.state is State.FIRING
            for alerts in list(self.book.alerts.values())
            for alert in alerts.values()
        )

    def close(self) -> None:
        """Close the book."""
        self.book.close()

    async def _evaluate(self, group: Group, rule: Rule, now_ns: int) -> None:
        try:
            values = await self._measure(group, rule, now_ns)
        except ZeroStateError as error:
            self._failed(rule, now_ns, str(error))
            return
        except Exception as error:  # noqa: BLE001  # a rule that meets a bug must not end the stack
            _log.exception("alerts: %s cannot be evaluated", rule.name)
            self._failed(rule, now_ns, f"{type(error).__name__}: {error}")
            return
        self.evaluations[rule.id] = Evaluation(
            now_ns, rule.expression.strongest(values)
        )
        before = self.book.alerts.get(rule.id, {})
        after = judged(
            rule,
            before,
            values,
            now_ns=now_ns,
            interval_ns=group.interval_ns,
            # While a stack did not run, nobody sent it the spans that alerts are about.
            may_end=self._window(group, rule, now_ns)[0] >= self._started_ns,
        )
        is_pending = any(one.state is State.PENDING for one in after.values())
        if is_pending or _states(before) != _states(after):
            await self._record(rule.id, after, tuple(notices(before, after)))
        else:
            # Values alone are for whoever looks now.
            self.book.alerts[rule.id] = after

    async def _measure(
        self, group: Group, rule: Rule, now_ns: int
    ) -> Mapping[Labels, float]:
        start_ns, end_ns = self._window(group, rule, now_ns)
        query = SeriesQuery(
            metrics=rule.expression.measured,
            start_ns=start_ns,
            end_ns=end_ns,
            step_ns=rule.range_ns,
        )
        found = await rule.expression.values(self._reader, query, self._started_ns)
        return {
            labels: points[0]
            for labels, points in found.items()
            if points[0] is not None
        }

    @staticmethod
    def _window(group: Group, rule: Rule, now_ns: int) -> tuple[int, int]:
        end_ns = now_ns - group.offset_ns
        return end_ns - rule.range_ns, end_ns

    def _failed(self, rule: Rule, now_ns: int, error: str) -> None:
        was = self.evaluations.get(rule.id)
        if was is None or was.error != error:
            _log.warning("alerts: %s: %s", rule.name, error)
        self.evaluations[rule.id] = Evaluation(now_ns, error=error)

    async def _end_removed(self) -> None:
        """End the alerts of rules that there are no more, so that nobody waits for it."""
        known = {rule.id for _, rule in self.watched.rules.rules()}
        now_ns = self._clock.wall_ns()
        for rule_id in self.book.alerts.keys() - known:
            ended = [
                resolved(alert, now_ns)
                for alert in self.book.alerts[rule_id].values()
                if alert.state is State.FIRING
            ]
            await self._record(rule_id, {}, ended)
            self.evaluations.pop(rule_id, None)

    async def _record(
        self, rule_id: str, after: Alerts, told: tuple[Notice, ...] | list[Notice]
    ) -> None:
        for notice in told:
            _log.warning("%s", _told(notice))
        waiting = told if self.watched.rules.webhook else ()
        await self._write(lambda: self.book.record(rule_id, after, waiting))
        self.sender.wake()

    async def _write(self, change: Callable[[], None]) -> None:
        """Change the book; if the disk refuses, it is right in memory."""
        async with self._writing:
            try:
                await asyncio.to_thread(change)
            except StoreUnavailableError as error:
                self._trouble.met(error)
            else:
                self._trouble.over()


def _states(alerts: Alerts) -> dict[str, State]:
    return {key: alert.state for key, alert in alerts.items()}


def _told(notice: Notice) -> str:
    # As JSON, in which no text of a span can look like a line of the log.
    summary = notice.annotations.get("summary") or notice.annotations.get("description")
    labels = json.dumps(dict(notice.labels))
    return f"alert {notice.status}: {labels}" + (
        f" {json.dumps(summary)}" if summary else ""
    )
