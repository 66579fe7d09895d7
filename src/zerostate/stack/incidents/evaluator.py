"""The background evaluation of incidents. `docs/internals/incidents.md` describes the method."""

import asyncio
import logging
import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from contextvars import Context
from dataclasses import dataclass, replace
from time import monotonic
from typing import Final, final

from zerostate.clock import Clock
from zerostate.errors import StoreUnavailableError, ZeroStateError
from zerostate.stack.comparison.evidence import EvidenceReader
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.feed import ChangeFeed, FeedState
from zerostate.stack.derived.limits import Retention
from zerostate.stack.derived.presence import Presence
from zerostate.stack.derived.records import DamagedError
from zerostate.stack.derived.sources import Sources
from zerostate.stack.incidents.acceptances import accepted_times_s
from zerostate.stack.incidents.coarsening import coarsen, oldest_affordable_s
from zerostate.stack.incidents.expired_text import TextEraser
from zerostate.stack.incidents.stored_digests import StoredDigests
from zerostate.stack.incidents.summariser import Offer, Summariser
from zerostate.stack.incidents.surveys import Surveys
from zerostate.stack.incidents.tracker import IncidentTracker, Results
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store.context.repeatable_reads import repeatable_reads
from zerostate.trace_analysis.incidents.detector.progress import with_acceptance
from zerostate.trace_analysis.incidents.detector.records import Change
from zerostate.trace_analysis.incidents.detector.replay import Replay
from zerostate.trace_analysis.incidents.incident import clusters
from zerostate.trace_analysis.incidents.isolation import Problems
from zerostate.trace_analysis.incidents.thresholds import MAX_IDLE_S
from zerostate.units import NS_PER_S

READ_WAIT_S: Final = 15
_BACKLOG_WAIT_S: Final = 1
_MAX_AWAITED_SPANS: Final = 2_000_000
"""A read waits for a round, unless so many spans remain that it would time out anyway."""

_UPKEEP_INTERVAL_S: Final = 60

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Health:
    """The state of the evaluator.

    Attributes:
        problem: Why the last round failed, or an empty string.
        success_s: When the last round began that evaluated all data, or else the evaluator.
        backlog_spans: The spans that remain to be summarised, or to be read for explanations.
        busy_s: The duration of all rounds.
    """

    success_s: float
    problem: str = ""
    backlog_spans: int = 0
    rounds: int = 0
    failures: int = 0
    busy_s: float = 0


class _State:
    """The contents of the database. After any error, they are loaded again."""

    def __init__(
        self, database: Database, sources: Sources, problems: Problems, offer: Offer
    ) -> None:
        self.summariser = Summariser(database, sources, problems, offer)
        self.tracker = IncidentTracker(database, sources, self.summariser, problems)
        self.explanations = self.tracker.explanations
        self.changes = database.records("changes", Change)
        self.accepted: dict[str, list[float]] = {}
        self.upkeep_s = -math.inf
        self.needs_scrub = False

    def eraser(self) -> TextEraser:
        changes = self.changes.values()
        return TextEraser(changes, self.summariser, self.tracker.holds.witnessed_s)


@final
class Evaluator:
    """Keeps the stored incidents up to date with the telemetry, in rounds.

    Share one instance among all readers.

    Attributes:
        is_scheduled: Whether a `Scheduler` runs rounds. Without one, every read starts its own.
        listeners: The events that the scheduler sets after each round.
        version: The `ChangeFeed.version` that `results` cover.
    """

    def __init__(
        self,
        sources: Sources,
        clock: Clock,
        database: Database | None = None,
        retention: Retention | None = None,
    ) -> None:
        self.sources, self.clock = sources, clock
        self.database = database or Database(None)
        self.retention = retention or Retention()
        self.presence: Final = Presence(self.database)
        evidence = EvidenceReader(sources.analysis, sources.logs, sources.metrics)
        self.surveys: Final = Surveys(self.database, evidence)
        self._problems = Problems()
        self.feed: Final = ChangeFeed(
            self.database, sources, clock, self.retention.keep_s
        )
        self.digests: Final = StoredDigests(
            self.database, sources, self.feed, clock, self._problems
        )
        self.results = Results()
        self.is_scheduled = False
        self.listeners: Final[list[asyncio.Event]] = []
        self.version: object = ()
        self.damage: DamagedError | None = None
        """Damage that another user of the database has found, which the next round repairs."""
        self.started_s: Final = self._now_s()
        self._health = Health(success_s=self.started_s)
        self._state: _State | None = None
        self._round: asyncio.Task[None] | None = None
        self._started_rounds = self._last_complete = 0
        self._erasures = self._done_erasures = 0
        self._is_closed = self._must_erase_text = False

    @property
    def health(self) -> Health:
        state = self._state
        backlog = state.summariser.backlog + state.explanations.backlog if state else 0
        return replace(self._health, backlog_spans=backlog)

    @property
    def cursor(self) -> int:
        return self._state.summariser.cursor if self._state else 0

    @property
    def is_behind(self) -> bool:
        """Whether no round has ended yet, or the last one has failed or left a backlog."""
        return not 0 < self._last_complete == self._health.rounds

    @property
    def owes_upkeep(self) -> bool:
        is_due = self._state is not None and self._state.upkeep_s == -math.inf
        return is_due and not self.feed.is_deleting()

    def progress(self, backlog_spans: int) -> float:
        """Return the share of the stored spans that an unfinished evaluation has covered."""
        total = sum(self.feed.state.counts.values())
        return min(max(0, 1 - backlog_spans / total), 0.99) if total else 0

    async def advance(self) -> None:
        """Run a round that starts after this call. `health` has its outcome."""
        if self._round:
            await asyncio.wait([self._round])
        await asyncio.wait([self._current_round()])

    def subscribe(self) -> asyncio.Event:
        self.listeners.append(event := asyncio.Event())
        return event

    def stop(self) -> None:
        self._is_closed = True
        if self._round:
            self._round.cancel()

    @contextmanager
    def reporting_damage(self) -> Iterator[None]:
        """Suppress a `DamagedError` of the database, and have the next round repair it."""
        try:
            yield
        except DamagedError as error:
            self.damage = error

    def close(self) -> None:
        self._is_closed = True
        self.database.close()

    async def is_ready(self, *, waits: bool) -> bool:
        """Like `catch_up`. Without `waits`, it suffices that the last round had no backlog."""
        if waits or not self.is_scheduled:
            return await self.catch_up()
        return not self.is_behind

    async def catch_up(self, timeout_s: float = READ_WAIT_S) -> bool:
        """Wait until the results cover all acknowledged data, and return whether they do."""
        wanted, start_s = self._started_rounds + 1, monotonic()
        while self._last_complete < wanted:
            is_long = (
                timeout_s < math.inf and self.health.backlog_spans > _MAX_AWAITED_SPANS
            )
            left_s = start_s + (_BACKLOG_WAIT_S if is_long else timeout_s) - monotonic()
            if left_s <= 0:
                return False
            task = self._current_round()
            await asyncio.wait([task], timeout=min(left_s, _BACKLOG_WAIT_S))
            if task.done() and self._health.problem and self._started_rounds >= wanted:
                return False
        return True

    async def erase_deleted(self) -> None:
        """Remove everything that was derived from deleted telemetry, also from the file.

        Raises:
            StoreUnavailableError: A round failed.
        """
        self._erasures += 1
        await self._finish_erasure()

    async def erase_history(self) -> None:
        """Remove what `erase_deleted` cannot search. Call it afterwards; it raises alike."""
        self._must_erase_text = True
        await self._finish_erasure()
        await asyncio.to_thread(self.database.remove_damaged_files)

    async def _finish_erasure(self) -> None:
        if not await self.catch_up(math.inf):
            raise StoreUnavailableError(
                f"cannot evaluate incidents: {self._health.problem}"
            )
        await asyncio.to_thread(self.database.scrub)

    def has_expired_history(self) -> bool:
        """Return whether incidents have text of expired spans, which no deletion can find."""
        if self._state is None:
            return False
        changes, eraser = self._state.changes.values(), self._state.eraser()
        episodes = self._state.explanations.episodes()
        has_text = any(eraser.episode(each) != each for each in episodes)
        return has_text or any(eraser.change(each) != each for each in changes)

    def _erase_text(self, state: _State) -> None:
        eraser = state.eraser()
        with self.database.transaction():
            state.tracker.erase_text(eraser)
            self._save(state, list(map(eraser.change, state.changes.values())))
        self._must_erase_text = False

    def _now_s(self) -> float:
        return self.clock.wall_ns() / NS_PER_S

    def _current_round(self) -> asyncio.Task[None]:
        if self._round is None or self._round.done():
            self._started_rounds += 1
            # A round belongs to no request, so the limits of its first reader must not apply.
            self._round = asyncio.create_task(self._attempt(), context=Context())
        return self._round

    async def _attempt(self) -> None:
        now_s, problem, number = self._now_s(), "", self._started_rounds
        start_s, version = monotonic(), self.feed.version
        try:
            try:
                await self._evaluate(now_s)
            except DamagedError as error:
                _log.warning("%s; rebuilding it from the stored telemetry", error)
                await self.feed.rebuild(self._rebuild)
                # Others may have found the same damage in the meantime.
                self.damage = None
                await self._evaluate(now_s)
        except asyncio.CancelledError:
            self._state = None
            raise
        except Exception as error:  # noqa: BLE001  # task entry point: a bug must not stop the stack
            self._state, problem = None, str(error) or repr(error)
            is_new = problem != self._health.problem and not self._is_closed
            # The runner logs the problem, but does not get its traceback.
            if is_new and not isinstance(error, ZeroStateError):
                _log.exception("cannot evaluate incidents")
        old = self.health
        is_complete = not problem and not old.backlog_spans
        if is_complete:
            self._last_complete, self.version = number, version
        self._health = Health(
            success_s=now_s if is_complete else old.success_s,
            problem=problem,
            rounds=old.rounds + 1,
            failures=old.failures + (1 if problem else 0),
            busy_s=old.busy_s + monotonic() - start_s,
        )

    def _rebuild(self) -> None:
        """Start a new file, with the incidents that were loaded before the damage showed."""
        self.database.recover()
        if state := self._state:
            self.database.update_records("changes", {}, state.changes)
            state.tracker.save_all()
        self._state = None

    async def _evaluate(self, now_s: float) -> None:
        if damage := self.damage:
            self.damage = None
            raise damage
        self._problems.now_s = now_s
        if self._state is None:
            self._state = await asyncio.to_thread(
                _State, self.database, self.sources, self._problems, self.digests.offer
            )
        state, erasures = self._state, self._erasures
        is_upkeep_due = now_s - state.upkeep_s >= min(
            _UPKEEP_INTERVAL_S, self.retention.keep_s / 10
        )
        is_erasing = erasures > self._done_erasures
        feed = await self.feed.poll(follows_deletion=is_erasing)
        await asyncio.to_thread(self._follow, state, feed)
        if is_erasing:
            await asyncio.to_thread(self._erase_unsearchable, state)
            await state.explanations.forget_logs()
            await self.digests.drop_removed()
            self._done_erasures = erasures
        with repeatable_reads():
            has_changed = await state.summariser.refresh(now_s)
        has_changed |= await asyncio.to_thread(self._detect, state, now_s)
        if self._must_erase_text:
            await asyncio.to_thread(self._erase_text, state)
        if self.health.backlog_spans:
            state.upkeep_s = -math.inf
        elif is_upkeep_due and not self.feed.is_deleting():
            # Digests lose their expired text after a round, so every upkeep scrubs.
            state.upkeep_s, state.needs_scrub = now_s, True
            has_changed |= await asyncio.to_thread(self._expire, state, now_s)
        await self._track(state, now_s, has_changed=has_changed)
        if is_upkeep_due and not self.health.backlog_spans:
            await asyncio.to_thread(self._coarsen, state, now_s)
        if state.needs_scrub:
            # After a backup has finished reading, a later round succeeds.
            with suppress(StoreUnavailableError):
                await asyncio.to_thread(self.database.scrub)
                state.needs_scrub = False

    async def _track(self, state: _State, now_s: float, *, has_changed: bool) -> None:
        accepted = accepted_times_s(self.sources.triage)
        has_changed |= accepted != state.accepted
        state.accepted = accepted
        changes = [with_acceptance(each, accepted) for each in state.changes.values()]
        with repeatable_reads():
            await state.tracker.update(changes, now_s, has_changed=has_changed)
        results, counts = state.tracker.results, state.summariser.counts
        if results.records.keys() != self.results.records.keys() or has_changed:
            ids = [each.id for each, _ in results.incidents]
            await asyncio.to_thread(self.surveys.keep, ids)
        ahead = (n for minute, n in counts.items() if minute * 60 > now_s + MAX_IDLE_S)
        self.results = replace(
            results, early_spans=sum(ahead), problems=self._problems.recent()
        )

    def _follow(self, state: _State, feed: FeedState) -> None:
        cursor = state.summariser.cursor
        changes = feed.changes_since(cursor).items()
        if deleted := [minute for minute, each in changes if each.deleted > cursor]:
            self._forget(state, deleted)
        state.summariser.follow(feed)

    def _erase_unsearchable(self, state: _State) -> None:
        summariser = state.summariser
        summariser.drop_expired()
        mixed = summariser.partly_expired()
        # After a recovery, explanations exist for minutes that have no summary yet.
        unknown = summariser.counts.keys() - summariser.archive.minutes.keys()
        self._forget(state, [*mixed, *unknown])
        summariser.forget(mixed)

    def _forget(self, state: _State, minutes: Sequence[int]) -> None:
        state.explanations.forget(minutes)
        self.surveys.keep(())
        state.tracker.forget_withdrawn()
        state.needs_scrub = True

    def _coarsen(self, state: _State, now_s: float) -> None:
        dropped, remaining = coarsen(state.summariser, state.changes.values(), now_s)
        state.needs_scrub |= dropped > 0
        if remaining:
            state.upkeep_s = -math.inf

    def _detect(self, state: _State, now_s: float) -> bool:
        summariser, accepted = state.summariser, accepted_times_s(self.sources.triage)
        was_stale = any(summariser.position.stale.values())
        minutes = summariser.archive.minutes if summariser.backlog else ()
        newest_s = 60 * max(minutes, default=-math.inf)
        with CPU_LIMITER:
            replay = Replay(
                summariser.archive, accepted, now_s, self._check_open, self._problems
            )
            found = replay.run(state.changes.values(), summariser.position, newest_s)
        return self._save(state, found, is_forced=was_stale)

    def _save(
        self, state: _State, changes: Sequence[Change], *, is_forced: bool = False
    ) -> bool:
        new = {each.key: each for each in changes}
        has_changed = new != state.changes
        if has_changed or is_forced:
            with self.database.transaction():
                self.database.update_records("changes", state.changes, new)
                state.summariser.save_position()
        state.changes = new
        return has_changed

    def _check_open(self) -> None:
        if self._is_closed:
            raise StoreUnavailableError("the stack is stopping")

    def _expire(self, state: _State, now_s: float) -> bool:
        keep_s, keep_incidents_s, disk_bytes = self.retention
        archive, oldest_s = (
            state.summariser.archive,
            now_s - max(keep_s, keep_incidents_s),
        )
        affordable_s = oldest_affordable_s(archive, disk_bytes, now_s)
        has_changed = state.summariser.expire(now_s - keep_s, affordable_s)
        witnessed_s = state.tracker.holds.witnessed_s

        def is_kept(change: Change) -> bool:
            progress = change.progress
            last_s = max(
                progress.end_s, progress.seen_s, witnessed_s.get(change.key, 0)
            )
            is_recent = last_s >= oldest_s
            return is_recent or int(progress.seen_s // 60) in archive.minutes

        # The changes of a cluster share their explanation, so they expire together.
        groups = clusters(state.changes.values())
        kept = [e for cluster in groups if any(map(is_kept, cluster)) for e in cluster]
        # Otherwise a late span in their time would have them detected again, from nothing.
        kept = [
            replace(each, is_expired=True)
            if not (
                each.is_open
                or each.is_expired
                or archive.has_spans(each.progress.last_s)
            )
            and not archive.can_replay(each)
            else each
            for each in kept
        ]
        expired = state.changes.keys() - {each.key for each in kept}
        has_changed |= self._save(state, kept)
        has_changed |= state.tracker.expire(oldest_s, expired)
        return has_changed
