"""The alerting of a stack, which starts with a rules file or the first saved destination."""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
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
from zerostate.stack.alerts.topics import TOPICS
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
            self._note_problem(error)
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

    def note_on(self, destination: Destination) -> str:
        """Explain how a saved destination shares its address with the rules file, if it does."""
        twins = self.watched.twins_of(destination) if destination.is_saved else []
        if not twins:
            return ""
        names = ", ".join(f"{e.name} for {e.settings.environment}" for e in twins)
        return (
            f"The rules file has the same address ({names}), so {destination.name} "
            "receives only the other notifications."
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
        """Save a destination. Return the one with its address, and whether that changed.

        It replaces a saved twin that has other credentials or another kind.

        Raises:
            InvalidQueryError: The stack is read-only or has too many destinations, or
                the rules file overrides the address with other settings.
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
            if present := self._equivalent(pasted):
                # The file may have been restored since the stack started.
                await self._activate(self.alerting or await self._open())
                return present, False
            self._check_room(pasted)
            destination = self.saved.named(pasted)
            alerting = self.alerting or await self._open()
            try:
                audit(destination)
                await asyncio.to_thread(self.saved.add, destination)
            except BaseException:
                if alerting is not self.alerting:
                    alerting.close()
                raise
            await self._activate(alerting)
            _log.warning("alerts: saved the destination %s", destination.title)
            if note := self.note_on(destination):
                _log.warning("alerts: %s", note)
            return destination, True

    def _equivalent(self, pasted: Destination) -> Destination | None:
        """Return the destination that makes saving `pasted` unnecessary."""
        twin = self.watched.override_of(pasted) or self.saved.twin_of(pasted)
        if twin is None or twin.posts_like(pasted):
            return twin
        if twin.is_saved:
            return None
        raise InvalidQueryError(
            f"the rules file has this address as {twin.name}, with other credentials or "
            "another kind; change it there"
        )

    def _check_room(self, pasted: Destination) -> None:
        of_file = [
            each for each in self.watched.rules.destinations if not each.is_saved
        ]
        count = len(of_file) + len(self.saved.destinations)
        if count >= MAX_DESTINATIONS and not self.saved.twin_of(pasted):
            raise InvalidQueryError(
                f"the limit of {MAX_DESTINATIONS} destinations is reached; remove one"
            )

    async def _activate(self, alerting: Alerting) -> None:
        if alerting is not self.alerting:
            # Nobody was to be notified until now, so there is no downtime to make up for.
            await alerting.forget_checks(TOPICS)
        self.alerting, self.problem = alerting, ""
        await alerting.reload(self.watched.merge)
        self._started.set()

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
            elif self.saved.destinations and not self.problem:
                # The others are from a restored file. `problem` reports a failure.
                with suppress(StoreUnavailableError):
                    await self._activate(await self._open())
            _log.warning(
                "alerts: removed the destination %s; queued notifications dropped: %d",
                destination.title,
                dropped,
            )
            return dropped

    async def _open(self) -> Alerting:
        try:
            return await asyncio.to_thread(self._create, self.watched)
        except (StoreCorruptError, StoreUnavailableError) as error:
            self._note_problem(error)
            raise StoreUnavailableError(str(error)) from error

    def _note_problem(self, error: Exception) -> None:
        # Stacks with ClickHouse may share a directory, in which only one can notify.
        self.problem = f"this stack sends no notifications: {error}"
        _log.error("alerts: %s", self.problem)
