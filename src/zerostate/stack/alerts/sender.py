"""Tells a webhook what waits in the book, for as long as it takes."""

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

FIRST_PAUSE_S: Final = 1.0
"""Pause after the first failure, in seconds; doubled each time."""

MAX_PAUSE_S: Final = 60.0
"""Longest pause, in seconds."""

Post: TypeAlias = Callable[[str, object], Awaitable[None]]
"""What `Webhook.post` is."""

_log: Final = logging.getLogger(__name__)


@final
class Sender:
    """Sends notices, the oldest first, until each is confirmed.

    Attributes:
        url: The webhook; None for none.
        problem: Why the last attempt failed; empty if it did not.
    """

    def __init__(
        self,
        book: Book,
        page_url: str,
        write: Callable[[Callable[[], None]], Awaitable[None]],
        post: Post,
    ) -> None:
        """Send from `book`, which only `write` changes, by `post`."""
        self.url: str | None = None
        self.problem = ""
        self._book = book
        self._page_url = page_url
        self._write = write
        self._post = post
        self._woken = asyncio.Event()

    def wake(self) -> None:
        """Say that there may be something to send."""
        self._woken.set()

    async def run(self) -> None:
        """Send until cancelled."""
        pause_s = FIRST_PAUSE_S
        while True:
            await self._woken.wait()
            self._woken.clear()
            try:
                await self.send_all()
            except Exception as error:  # noqa: BLE001  # a bug must not end the stack
                _log.exception("alerts cannot be delivered to the webhook")
                self.problem = f"{type(error).__name__}: {error}"
            if not self.problem:
                pause_s = FIRST_PAUSE_S
                continue
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, MAX_PAUSE_S)
            self.wake()

    async def send_all(self) -> None:
        """Send what waits. After a failure the notices of other alerts are tried as well."""
        if self.url is None:
            return
        problem = ""
        refused: set[str] = set()
        for number, notice in list(self._book.notices.items()):
            alert = json.dumps(dict(notice.labels), sort_keys=True)
            if alert in refused:
                # It must not end before it began.
                continue
            try:
                await self._post(self.url, message(notice, self._page_url))
            except UnconfirmedError as error:
                if str(error) != self.problem:
                    _log.warning("alerts: %s; trying again", error)
                self.problem = problem = str(error)
                refused.add(alert)
                if isinstance(error, UnreachableError):
                    return
            else:
                await self._write(partial(self._book.confirm, number))
        self.problem = problem
