"""Delivery of queued alert notifications, with unlimited retries."""

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, TypeAlias, final

from zerostate._base.backoff import Backoff
from zerostate.stack.alerts.state_store import AlertStateStore
from zerostate.stack.alerts.webhook import (
    DeliveryError,
    UnreachableError,
    build_payload,
)

INITIAL_BACKOFF_S: Final = 1.0
"""Backoff after the first failure. It doubles with each further failure."""

MAX_BACKOFF_S: Final = 60.0

Post: TypeAlias = Callable[[str, object], Awaitable[None]]
"""The signature of `Webhook.post`."""

_log: Final = logging.getLogger(__name__)


@final
class Sender:
    """Sends queued notifications, oldest first, until each is acknowledged.

    Attributes:
        url: The webhook URL, or None to disable delivery.
        problem: The error of the last attempt, or empty if it succeeded.
    """

    def __init__(
        self,
        state_store: AlertStateStore,
        page_url: str,
        write: Callable[[Callable[[], None]], Awaitable[None]],
        post: Post,
    ) -> None:
        """Send the queue of `state_store` with `post`, routing all its updates through `write`."""
        self.url: str | None = None
        self.problem = ""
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
        if self.url is None:
            return
        problem = ""
        failed: set[str] = set()
        for number, notification in list(self._state_store.notifications.items()):
            alert = json.dumps(dict(notification.labels), sort_keys=True)
            if alert in failed:
                # Preserve the order per alert: "resolved" must not overtake "firing".
                continue
            try:
                await self._post(self.url, build_payload(notification, self._page_url))
            except DeliveryError as error:
                if str(error) != self.problem:
                    _log.warning("alerts: %s; retrying", error)
                self.problem = problem = str(error)
                failed.add(alert)
                if isinstance(error, UnreachableError):
                    return
            else:
                await self._write(partial(self._state_store.acknowledge, number))
        self.problem = problem
