"""The alerting of a stack, which starts with a rules file or the first saved destination."""

import asyncio
import logging
from collections.abc import Callable
from typing import Final, final

from zerostate.clock import SystemClock
from zerostate.errors import (
    InvalidQueryError,
    StoreCorruptError,
    StoreUnavailableError,
    TraceNotFoundError,
)
from zerostate.stack.alerts.alerting import Alerting
from zerostate.stack.alerts.destinations import MAX_DESTINATIONS, Destination
from zerostate.stack.alerts.saved_destinations import SavedDestinations
from zerostate.stack.alerts.transports.trial import send_tests
from zerostate.stack.alerts.watched_file import WatchedRules

READ_ONLY: Final = (
    "The stack is running with --read-only, so it neither saves destinations nor sends "
    "notifications."
)

_log: Final = logging.getLogger(__name__)


@final
class AlertingService:
    """The owner of a stack's `Alerting`, and the changes of its saved destinations.

    Changes are serialised, and complete even if the caller is cancelled. Their `audit`
    is called first, and prevents the change by raising.

    Attributes:
        alerting: None while there is nothing to do, so that such a stack has no alert
            state and no periodic work.
        problem: Why `alerting` is None although there are saved destinations.
    """

    def __init__(
        self,
        watched: WatchedRules,
        saved: SavedDestinations,
        create: Callable[[WatchedRules], Alerting],
        page_url: str,
    ) -> None:
        """Include `saved` in `watched`. Raises like the constructor of `Alerting`."""
        watched.include(saved)
        self.watched: Final = watched
        self.saved: Final = saved
        self._create, self._page_url = create, page_url
        self._lock, self._started = asyncio.Lock(), asyncio.Event()
        self.alerting: Alerting | None = None
        self.problem = ""
        if saved.is_read_only or not (watched.path or saved.path.exists()):
            return
        try:
            self.alerting = create(watched)
        except StoreUnavailableError as error:
            if watched.path:
                raise
            # Stacks with ClickHouse may share a directory, in which only one can notify.
            self.problem = f"this stack sends no notifications: {error}"
            _log.error("alerts: %s", self.problem)
        else:
            self._started.set()

    async def run(self) -> None:
        await self._started.wait()
        if self.alerting:
            await self.alerting.run()

    def close(self) -> None:
        if self.alerting:
            self.alerting.close()

    def find(self, name: str) -> Destination:
        """Return a saved destination, or raise `TraceNotFoundError`."""
        for destination in self.saved.destinations:
            if destination.name == name:
                return destination
        # The name is not quoted, because it may be an address by mistake.
        names = ", ".join(each.name for each in self.saved.destinations) or "none"
        raise TraceNotFoundError(
            f"no saved destination has this name; saved destinations: {names}"
        )

    async def test(self, destination: Destination, audit: Callable[[], None]) -> str:
        """Send a test message, and return the error or an empty string.

        Raises:
            InvalidQueryError: The stack is read-only.
        """
        self._check_writable()
        audit()
        if self.alerting:
            [(_, problem)] = await self.alerting.sender.test([destination])
        else:
            [problem] = await send_tests([destination], self._page_url, SystemClock())
        return problem

    async def add(
        self, destination: Destination, audit: Callable[[Destination], None]
    ) -> tuple[Destination, bool]:
        """Save a destination. Return the one with its address, and whether that is new.

        Raises:
            InvalidQueryError: The stack is read-only, or has too many destinations.
            StoreUnavailableError: A file is damaged, or the write failed.
        """
        self._check_writable()
        return await asyncio.shield(self._add(destination, audit))

    async def remove(self, name: str, audit: Callable[[Destination], None]) -> int:
        """Remove a saved destination, and return how many notifications that dropped.

        Raises:
            InvalidQueryError: The stack is read-only.
            TraceNotFoundError: No saved destination has this name.
            StoreUnavailableError: The file is damaged, or the write failed.
        """
        self._check_writable()
        return await asyncio.shield(self._remove(name, audit))

    def _check_writable(self) -> None:
        if self.saved.is_read_only:
            raise InvalidQueryError(READ_ONLY)

    async def _add(
        self, pasted: Destination, audit: Callable[[Destination], None]
    ) -> tuple[Destination, bool]:
        async with self._lock:
            await asyncio.to_thread(self.saved.check_intact)
            present = {
                each.address: each
                for each in (*self.saved.destinations, *self.watched.rules.destinations)
            }
            if twin := present.get(pasted.address):
                return twin, False
            if len(present) >= MAX_DESTINATIONS:
                raise InvalidQueryError(
                    f"the limit of {MAX_DESTINATIONS} destinations is reached; remove one"
                )
            destination = self.saved.named(pasted)
            alerting = self.alerting or await self._open()
            try:
                audit(destination)
                await asyncio.to_thread(self.saved.add, destination)
            except BaseException:
                if alerting is not self.alerting:
                    alerting.close()
                raise
            self.alerting, self.problem = alerting, ""
            await alerting.reload(self.watched.merge)
            self._started.set()
            _log.warning("alerts: added the destination %s", destination.title)
            return destination, True

    async def _remove(self, name: str, audit: Callable[[Destination], None]) -> int:
        async with self._lock:
            await asyncio.to_thread(self.saved.check_intact)
            destination, alerting = self.find(name), self.alerting
            audit(destination)
            waiting = list(alerting.sender.waiting(destination)) if alerting else []
            await asyncio.to_thread(self.saved.remove, destination)
            dropped = 0
            if alerting:
                await alerting.reload(self.watched.merge)
                dropped = await alerting.sender.discard(destination, waiting)
            _log.warning(
                "alerts: removed the destination %s; queued notifications dropped: %d",
                destination.title,
                dropped,
            )
            return dropped

    async def _open(self) -> Alerting:
        try:
            return await asyncio.to_thread(self._create, self.watched)
        except StoreCorruptError as error:
            raise StoreUnavailableError(str(error)) from error
