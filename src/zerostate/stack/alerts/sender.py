"""Delivery of queued alert notifications, with unlimited retries."""

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, TypeAlias, final

from zerostate.stack.alerts.state_store import Book
from zerostate.stack.alerts.webhook import (
    UnconfirmedError,
    UnreachableError,
    message,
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
        book: Book,
        page_url: str,
        write: Callable[[Callable[[], None]], Awaitable[None]],
        post: Post,
    ) -> None:
        """Send the queue of `book` with `post`, routing all its updates through `write`."""
        self.url: str | None = None
        self.problem = ""
        self._book = book
        self._page_url = page_url
        self._write = write
        self._post = post
        self._wakeup = asyncio.Event()

    def wake(self) -> None:
        """Signal that the queue may have new notifications."""
        self._wakeup.set()

    async def run(self) -> None:
        """Deliver notifications until cancelled."""
        backoff_s = INITIAL_BACKOFF_S
        while True:
            await self._wakeup.wait()
            self._wakeup.clear()
            try:
                await self.send_all()
            except Exception as error:  # noqa: BLE001  # a bug must not crash the stack
                _log.exception("alerts: webhook delivery failed")
                self.problem = f"{type(error).__name__}: {error}"
            if not self.problem:
                backoff_s = INITIAL_BACKOFF_S
                continue
            await asyncio.sleep(backoff_s)
            backoff_s = min(2 * backoff_s, MAX_BACKOFF_S)
            self.wake()

    async def send_all(self) -> None:
        """Send all queued notifications. A rejected one does not block other alerts."""
        if self.url is None:
            return
        problem = ""
        failed: set[str] = set()
        for number, notice in list(self._book.notices.items()):
            alert = json.dumps(dict(notice.labels), sort_keys=True)
            if alert in failed:
                # Preserve the order per alert: "resolved" must not overtake "firing".
                continue
            try:
                await self._post(self.url, message(notice, self._page_url))
            except UnconfirmedError as error:
                if str(error) != self.problem:
                    _log.warning("alerts: %s; retrying", error)
                self.problem = problem = str(error)
                failed.add(alert)
                if isinstance(error, UnreachableError):
                    return
            else:
                await self._write(partial(self._book.confirm, number))
        self.problem = problem
