"""The delivery of the queued notifications to one destination.

A failing destination is retried with a backoff of 1 to 30 s, or after its
``Retry-After``. After a permanent rejection, the backoff is 1 to 30 minutes.
"""

import logging
from bisect import bisect
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from typing import Final, Protocol, final

from zerostate._base.backoff import Backoff
from zerostate.clock import Clock
from zerostate.stack.alerts.destinations import Destination
from zerostate.stack.alerts.formats.items import MAX_ITEMS
from zerostate.stack.alerts.notifications import INCIDENT, Notification
from zerostate.stack.alerts.transports.failures import DeliveryError, UnreachableError
from zerostate.units import NS_PER_S

INITIAL_BACKOFF_S: Final = 1.0
"""Backoff after the first failure. It doubles with each further failure."""

MAX_BACKOFF_S: Final = 30.0

REFUSAL_BACKOFF_S: Final = 60.0
MAX_REFUSAL_BACKOFF_S: Final = 1_800.0
"""The backoff after a permanent refusal. It allows four attempts in the first ten minutes,
because servers ban clients that keep sending a wrong password or a revoked URL."""

IDLE_NS: Final = 10 * NS_PER_S
"""The interval at which expired silences and alerts to renew are noticed."""

RESEND_INTERVAL_NS: Final = 60 * NS_PER_S

REJECTED_NS: Final = 3_600 * NS_PER_S
"""A message is dropped if it has been rejected for this long while others were accepted."""

_MAX_QUEUE_DELAY_S: Final = 50
"""Notifications are summarised if the rate limit would delay the last one for longer."""

_MAX_FAILURES: Final = 3
"""After this many failures in a row, the destination itself is taken to be down."""

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True)
class _Rejection:
    """The first rejection of a message, and the number of accepted requests at each."""

    since_ns: int
    successes: set[int] = field(default_factory=set)
    is_permanent: bool = False


@final
class _Refusals:
    """The messages that were refused permanently since the destination last accepted one.

    They are retried rarely. A new message still gets an attempt, because the refusal may be
    due to the text of the others, or may have been remedied.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._backoff = Backoff(REFUSAL_BACKOFF_S, MAX_REFUSAL_BACKOFF_S)
        self._numbers: set[int] = set()
        self._retry_ns = self.paused_until_ns = clock.monotonic_ns()

    def postpones(self, number: int) -> bool:
        return number in self._numbers and self._clock.monotonic_ns() < self._retry_ns

    def note(
        self, error: DeliveryError, numbers: Sequence[int], waiting: Collection[int]
    ) -> None:
        now_ns = self._clock.monotonic_ns()
        self._numbers = self._numbers.union(numbers).intersection(waiting)
        if now_ns >= self._retry_ns:
            self._retry_ns = now_ns + round(self._backoff.next_s() * NS_PER_S)
        if concerns_all := isinstance(error, UnreachableError):
            self._numbers.update(waiting)
        if concerns_all or len(self._numbers) >= _MAX_FAILURES:
            self.paused_until_ns = now_ns + round(REFUSAL_BACKOFF_S * NS_PER_S)


class Outbox(Protocol):
    def waiting(self, destination: Destination) -> dict[int, Notification]:
        """Return the queued notifications of a destination by number, oldest first."""

    def firing(self, destination: Destination) -> list[Notification]:
        """Return the firing alerts that a destination has been told about."""

    def get(self, number: int) -> Notification | None:
        """Return a notification, unless a deletion has removed it."""

    async def settle(
        self, destination: Destination, numbers: Sequence[int], problem: str = ""
    ) -> None:
        """Record notifications as delivered, or as dropped because of `problem`."""

    def is_silenced(self, labels: Mapping[str, str]) -> bool: ...


@final
class Channel:
    """Sends a destination's notifications, in order for each alert.

    Attributes:
        problem: The last error of the last attempt, or empty if it succeeded.
        summary: While there is a `problem`, its text without the receiver's reason.
        counts: The notifications ``sent`` and ``dropped``, and the requests that ``failed``.
        delivered_ns: When the destination last accepted a message or a test, or 0.
    """

    def __init__(
        self,
        destination: Destination,
        outbox: Outbox,
        post: Callable[[object], Awaitable[None]],
        page_url: str,
        clock: Clock,
    ) -> None:
        self.destination: Final = destination
        self.problem = self.summary = ""
        self.delivered_ns = 0
        self.counts: Final = Counter[str]()
        self._outbox, self._post = outbox, post
        self._page_url, self._clock = page_url, clock
        self._backoff = Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S)
        self._due_ns = self._paused_until_ns = clock.monotonic_ns()
        self._resent_ns = self._due_ns - RESEND_INTERVAL_NS
        self._attempts = Counter[int]()
        self._rejections: dict[int, _Rejection] = {}
        self._refusals = _Refusals(clock)
        self._successes = 0

    @property
    def is_due(self) -> bool:
        return self._clock.monotonic_ns() >= self._due_ns and not self._is_paused()

    def wake(self) -> None:
        """End the backoff, because a new message may succeed where the others fail."""
        self._due_ns = self._clock.monotonic_ns()

    def resume(self) -> None:
        """Retry the refused messages too, because the destination has accepted a test."""
        self.delivered_ns = self._clock.wall_ns()
        self._refusals = _Refusals(self._clock)
        self.wake()

    async def send(self) -> None:
        """Send what the destination accepts now, and schedule the next attempt."""
        if self._is_paused():
            return
        self._due_ns = self._clock.monotonic_ns() + IDLE_NS
        logged = self.problem and self.summary
        try:
            problem = await self._send_waiting()
            if self.destination.traits.renews_alerts and not self._is_paused():
                problem = await self._resend() or problem
        except Exception as error:  # noqa: BLE001  # task entry point: a bug must not stop the stack
            _log.exception("alerts: delivery to %s failed", self.destination.name)
            problem = self.summary = f"{type(error).__name__}: {error}"
        if problem is None:
            return
        # A reason may differ in each reply, by the id of the request.
        if problem and self.summary != logged:
            _log.warning("alerts: %s: %s; retrying", self.destination.name, problem)
        self.problem = problem
        if problem:
            delay_ns = round(self._backoff.next_s() * NS_PER_S)
            self._due_ns = self._clock.monotonic_ns() + delay_ns
        else:
            self._backoff.reset()

    def _is_paused(self) -> bool:
        until_ns = max(self._paused_until_ns, self._refusals.paused_until_ns)
        return self._clock.monotonic_ns() < until_ns

    async def _send_waiting(self) -> str | None:
        """Return the last error, or None if the retries are postponed."""
        ready = await self._unsilenced()
        self._attempts = Counter({n: self._attempts[n] for n in ready})
        self._rejections = {n: e for n, e in self._rejections.items() if n in ready}
        alerts: dict[str, deque[int]] = {}
        for number, notification in ready.items():
            alerts.setdefault(notification.key, deque()).append(number)
        due = [own for own in alerts.values() if not self._refusals.postpones(own[0])]
        if (interval_s := self.destination.traits.message_interval_s) is not None:
            problem = await self._send_message(ready, due, interval_s)
        else:
            problem = await self._send_each(due)
        return problem if problem or len(due) == len(alerts) else None

    async def _send_each(self, alerts: Sequence[deque[int]]) -> str:
        problem, failures = "", 0
        queues = deque(sorted(alerts, key=lambda own: self._refusal_count(own[0])))
        while queues and failures < _MAX_FAILURES and not self._is_paused():
            numbers = queues.popleft()
            if error := await self._attempt([numbers[0]]):
                problem, failures = error, failures + 1
                # The oldest messages may be the only ones that the destination rejects.
                queues = deque(sorted(queues, key=lambda own: self._attempts[own[0]]))
                continue
            failures = 0
            numbers.popleft()
            if numbers:
                queues.insert(bisect(queues, numbers[0], key=itemgetter(0)), numbers)
        return problem

    def _refusal_count(self, number: int) -> int:
        """Count the attempts of a message that may itself be why the destination is paused."""
        rejection = self._rejections.get(number)
        return self._attempts[number] if rejection and rejection.is_permanent else 0

    async def _send_message(
        self,
        ready: Mapping[int, Notification],
        alerts: Sequence[Sequence[int]],
        interval_s: int,
    ) -> str | None:
        """Send one message: the next notification, or a summary if many are waiting."""
        if not alerts:
            return ""
        # An outage is not the fault of any message, so it does not change their order.
        suspects = self._rejections.keys()
        batch = [n for own in alerts if own[0] not in suspects for n in own]
        if len(batch) > MAX_ITEMS or (len(batch) - 1) * interval_s > _MAX_QUEUE_DELAY_S:
            batch.sort(key=lambda number: (ready[number].name != INCIDENT, number))
        elif batch:
            batch = [min(batch)]
        else:
            batch = [min((own[0] for own in alerts), key=self._attempts.__getitem__)]
        problem = await self._attempt(batch)
        next_ns = self._clock.monotonic_ns() + interval_s * NS_PER_S
        self._paused_until_ns = max(self._paused_until_ns, next_ns)
        if not problem and len(batch) < len(ready):
            self._due_ns = next_ns
            return None if suspects - set(batch) else ""
        return problem

    async def _attempt(self, numbers: Sequence[int]) -> str:
        """Send notifications as one message, and return the error, if any."""
        # Read the queue again, because a deletion may have changed it.
        if not (batch := list(filter(None, map(self._outbox.get, numbers)))):
            return ""
        if (error := await self._request(batch)) is None:
            self.counts["sent"] += len(batch)
            await self._outbox.settle(self.destination, numbers)
            return ""
        self._attempts.update(numbers)
        if error.is_permanent:
            self._refusals.note(error, numbers, self._outbox.waiting(self.destination))
        if not error.after_s and not isinstance(error, UnreachableError):
            # Of a summary, only the items that it shows can be the cause.
            for number in numbers[:MAX_ITEMS]:
                await self._note_rejection(number, error)
        return str(error)

    async def _note_rejection(self, number: int, error: DeliveryError) -> None:
        now_ns, problem = self._clock.monotonic_ns(), error.summary
        rejection = self._rejections.setdefault(number, _Rejection(now_ns))
        rejection.is_permanent = error.is_permanent
        rejection.successes.add(self._successes)
        # In an outage, however long, no success lies between a message's rejections.
        is_isolated = len(rejection.successes) > _MAX_FAILURES
        if is_isolated and now_ns - rejection.since_ns > REJECTED_NS:
            name = self.destination.name
            _log.error("alerts: %s: dropped a notification: %s", name, problem)
            self.counts["dropped"] += 1
            await self._outbox.settle(self.destination, [number], problem)

    async def _request(self, batch: Sequence[Notification]) -> DeliveryError | None:
        destination, now_ns = self.destination, self._clock.wall_ns()
        try:
            await self._post(destination.payload(batch, self._page_url, now_ns))
        except DeliveryError as error:
            self.counts["failed"] += 1
            self.summary = error.summary
            delay_ns = round(error.after_s * NS_PER_S)
            self._paused_until_ns = self._clock.monotonic_ns() + delay_ns
            return error
        self._successes += 1
        self.delivered_ns = self._clock.wall_ns()
        self._refusals = _Refusals(self._clock)
        return None

    async def _unsilenced(self) -> dict[int, Notification]:
        """Return the notifications to send, and drop those that a silence has outlasted.

        A silenced alert stays queued, so it is reported if it outlasts the silence. If the
        receiver knows that an alert is firing, it is told about the end regardless.
        """
        ready, dropped = {}, []
        held: dict[str, list[int]] = {}
        for number, each in self._outbox.waiting(self.destination).items():
            if each.status == "resolved" and each.key in held:
                dropped += [*held.pop(each.key), number]
            elif each.status == "resolved" or not self._outbox.is_silenced(each.labels):
                ready[number] = each
            elif each.is_transient:
                dropped.append(number)
            else:
                held.setdefault(each.key, []).append(number)
        if dropped:
            await self._outbox.settle(self.destination, dropped, "silenced")
        return ready

    async def _resend(self) -> str:
        """Renew the firing alerts, which Alertmanager would resolve; return any error."""
        now_ns = self._clock.monotonic_ns()
        if now_ns - self._resent_ns < RESEND_INTERVAL_NS:
            return ""
        firing = self._outbox.firing(self.destination)
        if firing and (error := await self._request(firing)):
            if error.is_permanent:
                # A longer pause could let the alerts expire.
                self._paused_until_ns += RESEND_INTERVAL_NS
            return str(error)
        self._resent_ns = now_ns
        return ""
