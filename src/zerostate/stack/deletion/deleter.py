"""Crash-safe execution of deletions."""

import asyncio
import logging
import secrets
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, TypeAlias, final

from zerostate.clock import Clock, SystemClock
from zerostate.errors import ZeroStateError
from zerostate.stack.deletion.intents import Intent, intent_files, read_intent
from zerostate.stack.deletion.tombstones import Tombstones
from zerostate.stack.server.periodic import PERIODIC
from zerostate.stack.store.capabilities.erasure import (
    Deletion,
    DeletionDeniedError,
    Eraser,
    KeySet,
)
from zerostate.units import NS_PER_S

PASSES_S: Final = (0, 600, 24 * 3600)
"""The times after the request at which a deletion runs. The repeats remove data in
transit, and the inserts of other ClickHouse writers. Tombstones last until the end."""

_RETRY_S: Final = 2
_MAX_RETRY_S: Final = 300

_MAX_IDLE_S: Final = 60
"""Maximum interval between readings of the wall clock, which may jump."""

Step: TypeAlias = Callable[[Intent], Awaitable[None]]
"""Removes the data from a place outside the store. Idempotent; retried after an error."""

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True)
class Progress:
    """The in-memory state of an intent.

    Attributes:
        completed: Set once the first pass has ended, or the deletion was abandoned.
        denial: The error for which the deletion was abandoned.
        problem: The reason why the last attempt failed, or an empty string.
        removed_logs: The number of log records that the first pass removed, if it is known.
        is_untouched: No attempt can have removed data yet.
    """

    intent: Intent
    completed: asyncio.Event = field(default_factory=asyncio.Event)
    problem: str = ""
    on_completed: Callable[[], None] = lambda: None
    steps_done: int = 0
    failures: int = 0
    retry_ns: int = 0
    denial: DeletionDeniedError | None = None
    removed_logs: int | None = None
    is_untouched: bool = False

    @property
    def due_ns(self) -> int:
        if not self.intent.passes:
            return self.retry_ns
        delay_s = PASSES_S[min(self.intent.passes, len(PASSES_S) - 1)]
        return max(self.retry_ns, self.intent.requested_ns + delay_s * NS_PER_S)


@final
class Deleter:
    """A queue of deletions that survives restarts. Must be used from a single event loop."""

    def __init__(
        self,
        directory: Path,
        eraser: Eraser,
        tombstones: Tombstones,
        steps: Sequence[Step] = (),
        clock: Clock | None = None,
    ) -> None:
        """Restore the intents in `directory`. `steps` follow the deletion from the store.

        Raises:
            StoreCorruptError: An intent is unreadable.
        """
        self._directory = directory
        self._eraser = eraser
        self._tombstones = tombstones
        self._steps = (self._erase, *steps, self._finish_pass)
        self._clock = clock or SystemClock()
        self._submitted = asyncio.Event()
        self.progress: Final[dict[str, Progress]] = {}
        """The deletions that have passes left or were abandoned, by id."""
        for intent in map(read_intent, intent_files(directory)):
            self.progress[intent.id] = Progress(intent)
            if intent.passes:
                self.progress[intent.id].completed.set()
            else:
                _log.warning("deletion %s is incomplete", intent.id)
        self._update_tombstones()

    def new_intent(self, deletion: Deletion) -> Intent:
        return Intent(secrets.token_hex(8), deletion, self._clock.wall_ns())

    async def submit(
        self, intent: Intent, on_completed: Callable[[], None] = lambda: None
    ) -> Progress:
        """Record `intent` durably, and queue it for `run`.

        Raises:
            StoreUnavailableError: The intent cannot be written.
        """
        await asyncio.to_thread(intent.save, self._directory)
        progress = self.progress[intent.id] = Progress(
            intent, on_completed=on_completed, is_untouched=True
        )
        self._update_tombstones()
        self._submitted.set()
        return progress

    async def run(self) -> None:
        """Run deletions until cancelled."""
        await PERIODIC.repeat(
            "deletions", self.run_due, _MAX_IDLE_S, wakeup=self._submitted
        )

    async def run_due(self) -> float:
        """Attempt each pass that is due, and return the seconds until the next call."""
        for progress in sorted(self._active(), key=lambda p: p.due_ns):
            if progress.due_ns <= self._clock.wall_ns():
                await self._attempt(progress)
        now_ns = self._clock.wall_ns()
        delays_s = ((p.due_ns - now_ns) / NS_PER_S for p in self._active())
        return max(0, min([_MAX_IDLE_S, *delays_s]))

    def _active(self) -> list[Progress]:
        return [progress for progress in self.progress.values() if not progress.denial]

    async def _run_steps(self, progress: Progress) -> None:
        try:
            for step in self._steps[progress.steps_done :]:
                await step(progress.intent)
                progress.steps_done += 1
        except DeletionDeniedError as error:
            await asyncio.to_thread(progress.intent.remove, self._directory)
            _log.error("deletion %s is abandoned: %s", progress.intent.id, error)
            progress.denial = error
            self._update_tombstones()

    async def _attempt(self, progress: Progress) -> None:
        try:
            await self._run_steps(progress)
        except Exception as error:  # noqa: BLE001  # task entry point: a bug must not stop the stack
            if (problem := str(error) or repr(error)) != progress.problem:
                _log.warning(
                    "deletion %s: %s; retrying",
                    progress.intent.id,
                    problem,
                    exc_info=not isinstance(error, ZeroStateError),
                )
            delay_s = min(_RETRY_S << progress.failures, _MAX_RETRY_S)
            progress.retry_ns = self._clock.wall_ns() + delay_s * NS_PER_S
            progress.problem = problem
            progress.failures += delay_s < _MAX_RETRY_S
            return
        progress.problem, progress.steps_done, progress.failures = "", 0, 0
        if not progress.completed.is_set():
            if not progress.denial:
                _log.info("deletion %s is complete", progress.intent.id)
            progress.completed.set()
            progress.on_completed()

    async def _erase(self, intent: Intent) -> None:
        await self._tombstones.settle()
        known = intent.deletion.minutes
        minutes = known | await self._eraser.locate(intent.deletion)
        if minutes != known:
            located = replace(intent.deletion, minutes=minutes)
            await asyncio.to_thread(
                replace(intent, deletion=located).save, self._directory
            )
            intent.deletion = located
        progress = self.progress[intent.id]
        # A repeat cannot count what an interrupted attempt has removed.
        is_first, progress.is_untouched = progress.is_untouched, False
        removed_logs = await self._eraser.erase(intent.deletion)
        if is_first:
            progress.removed_logs = removed_logs

    async def _finish_pass(self, intent: Intent) -> None:
        if intent.passes + 1 >= len(PASSES_S):
            await asyncio.to_thread(intent.remove, self._directory)
            del self.progress[intent.id]
            self._update_tombstones()
            return
        intent.deletion = replace(intent.deletion, minutes=frozenset())
        finished = replace(intent, passes=intent.passes + 1)
        await asyncio.to_thread(finished.save, self._directory)
        intent.passes = finished.passes

    def _update_tombstones(self) -> None:
        self._tombstones.traces = KeySet(
            bytes(progress.intent.deletion.traces) for progress in self._active()
        )
        queries = (progress.intent.late_logs for progress in self._active())
        self._tombstones.log_queries = tuple(dict.fromkeys(filter(None, queries)))
