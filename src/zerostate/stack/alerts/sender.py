"""Delivery of queued alert notifications, with unlimited retries."""

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final, TypeAlias, final

from zerostate._base.backoff import Backoff
from zerostate.clock import Clock, SystemClock
from zerostate.stack.alerts.evaluation import NAME_LABEL, Notification
from zerostate.stack.alerts.news import EVENTS
from zerostate.stack.alerts.payloads import (
    MAX_SLACK_ITEMS,
    alertmanager_payload,
    link_of,
    slack_payload,
)
from zerostate.stack.alerts.rules import Destination
from zerostate.stack.alerts.state_store import AlertStateStore
from zerostate.stack.alerts.states import State
from zerostate.stack.alerts.webhook import (
    DeliveryError,
    UnreachableError,
    build_payload,
)
from zerostate.units import NS_PER_S

INITIAL_BACKOFF_S: Final = 1.0
"""Backoff after the first failure. It doubles with each further failure."""

MAX_BACKOFF_S: Final = 60.0

RESEND_INTERVAL_NS: Final = 60 * NS_PER_S

Post: TypeAlias = Callable[[str, object], Awaitable[None]]
"""The signature of `Webhook.post`."""

_log: Final = logging.getLogger(__name__)


@final
class Sender:
    """Sends queued notifications, oldest first, until each is acknowledged.

    Attributes:
        url: The webhook URL, or None to disable delivery.
        destination: The kind of receiver at `url`.
        is_silenced: Tells whether a silence matches some labels.
        problem: The error of the last attempt, or empty if it succeeded.
    """

    def __init__(
        self,
        state_store: AlertStateStore,
        page_url: str,
        write: Callable[[Callable[[], None]], Awaitable[None]],
        post: Post,
        clock: Clock | None = None,
    ) -> None:
        """Send the queue of `state_store` with `post`, routing all its updates through `write`."""
        self.url: str | None = None
        self.destination: Destination = "webhook"
        self.is_silenced: Callable[[Mapping[str, str]], bool] = lambda _: False
        self.problem = ""
        self._clock = clock or SystemClock()
        self._resent_ns = 0
        self._state_store = state_store
        self._page_url = page_url
        self._write = write
        self._post = post
        self._wakeup = asyncio.Event()

    def wake(self) -> None:
        self._wakeup.set()

    async def run(self) -> None:
        backoff = Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S)
        while True:
            await self._wakeup.wait()
            self._wakeup.clear()
            try:
                await self.send_all()
            except Exception as error:  # noqa: BLE001  # a bug must not crash the stack
                _log.exception("alerts: webhook delivery failed")
                self.problem = f"{type(error).__name__}: {error}"
            if not self.problem:
                backoff.reset()
                continue
            await asyncio.sleep(backoff.next_s())
            self.wake()

    async def send_all(self) -> None:
        """Send all queued notifications. A rejected one does not block other alerts."""
        if (url := self.url) is None:
            return
        destination, ready = self.destination, await self._unsilenced()
        is_burst = destination == "slack" and len(ready) > MAX_SLACK_ITEMS
        problem = ""
        failed: set[str] = set()
        for numbers in [ready] if is_burst else [[number] for number in ready]:
            # Read the queue again, because a deletion may have changed it.
            queue = self._state_store.notifications
            batch = [each for each in map(queue.get, numbers) if each]
            if not batch or _key(batch[0]) in failed:
                # Preserve the order per alert: "resolved" must not overtake "firing".
                continue
            try:
                await self._post(url, self._payload(destination, batch))
            except DeliveryError as error:
                problem = self._failed(error)
                failed.add(_key(batch[0]))
                if isinstance(error, UnreachableError):
                    return
            else:
                await self._acknowledge(numbers)
        if destination == "alertmanager":
            problem = await self._resend(url) or problem
        self.problem = problem

    async def _unsilenced(self) -> list[int]:
        """Return the notifications to send, and drop those that a silence has outlasted.

        A silenced alert stays queued, so it is reported if it outlasts the silence. If the
        receiver knows that an alert is firing, it is told about the end regardless.
        """
        ready, dropped = [], []
        held: dict[str, int] = {}
        for number, each in list(self._state_store.notifications.items()):
            if each.status == "resolved" and _key(each) in held:
                dropped += [held.pop(_key(each)), number]
            elif each.status == "resolved" or not self.is_silenced(each.labels):
                ready.append(number)
            elif each.labels.get(NAME_LABEL) in EVENTS:
                dropped.append(number)
            else:
                held[_key(each)] = number
        # In this order, a crash cannot leave an ended alert queued as firing.
        await self._acknowledge(dropped)
        return ready

    async def _resend(self, url: str) -> str:
        """Renew the firing alerts, which Alertmanager would resolve; return any error."""
        now_ns, state = self._clock.wall_ns(), self._state_store
        if 0 <= now_ns - self._resent_ns < RESEND_INTERVAL_NS:
            return ""
        queued = set(map(_key, list(state.notifications.values())))
        firing = [
            Notification("firing", alert.labels, alert.annotations, alert.fired_ns)
            for alerts in list(state.alerts.values())
            for alert in alerts.values()
            if alert.state is State.FIRING
        ]
        try:
            if firing := [each for each in firing if _key(each) not in queued]:
                await self._post(url, self._payload("alertmanager", firing))
        except DeliveryError as error:
            return self._failed(error)
        self._resent_ns = now_ns
        return ""

    def _payload(self, destination: Destination, batch: list[Notification]) -> object:
        page_url = self._page_url
        if destination == "slack":
            return slack_payload(batch, page_url)
        if destination == "alertmanager":
            return alertmanager_payload(batch, page_url, self._clock.wall_ns())
        return build_payload(batch[0], page_url, link_of(batch[0], page_url))

    def _failed(self, error: DeliveryError) -> str:
        if str(error) != self.problem:
            _log.warning("alerts: %s; retrying", error)
        self.problem = str(error)
        return self.problem

    async def _acknowledge(self, numbers: list[int]) -> None:
        for number in numbers:
            await self._write(partial(self._state_store.acknowledge, number))


def _key(notification: Notification) -> str:
    return json.dumps(dict(notification.labels), sort_keys=True)
