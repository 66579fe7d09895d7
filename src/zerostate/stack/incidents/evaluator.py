"""The background evaluation of incidents. `docs/internals/incidents.md` describes the method."""

import asyncio
import logging
import math
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import replace
from typing import Final, final

from typing_extensions import override

from zerostate.errors import QueryDeadlineError, StoreUnavailableError, ZeroStateError
from zerostate.stack.comparison.evidence import EvidenceReader
from zerostate.stack.derived.consumer import Consumer
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.feed import FeedState, UncountedLogsError
from zerostate.stack.derived.records import DamagedError
from zerostate.stack.derived.sources import Sources
from zerostate.stack.derived.span_reader import Reading
from zerostate.stack.incidents.acceptances import accepted_times_s
from zerostate.stack.incidents.archive import SummaryArchive
from zerostate.stack.incidents.coarsening import coarsen, oldest_affordable_s
from zerostate.stack.incidents.expired_text import TextEraser
from zerostate.stack.incidents.name_collisions import NameCollisions
from zerostate.stack.incidents.summariser import Offer, Summariser
from zerostate.stack.incidents.surveys import Surveys
from zerostate.stack.incidents.tracker import IncidentTracker, Results
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store.context.cancellation import SLOW_READ_ERRORS
from zerostate.stack.store.context.repeatable_reads import repeatable_reads
from zerostate.stack.store.context.urgent_reads import urgent_reads
from zerostate.trace_analysis.incidents.detector.progress import with_acceptance
from zerostate.trace_analysis.incidents.detector.records import Change
from zerostate.trace_analysis.incidents.detector.replay import Replay
from zerostate.trace_analysis.incidents.impact.windows import clusters
from zerostate.trace_analysis.incidents.shared import decisions
from zerostate.trace_analysis.incidents.shared.isolation import Problems
from zerostate.trace_analysis.incidents.shared.thresholds import MAX_IDLE_S
from zerostate.trace_analysis.incidents.wording import decision_log
from zerostate.units import NS_PER_S

_UPKEEP_INTERVAL_S: Final = 60

_OUTAGE_S: Final = 300
"""Without a successful round for this long, the evaluation counts as out of service."""

_log: Final = logging.getLogger(__name__)


class _State:
    """The evaluator's in-memory copy of the incident database, which is reloaded after any error but a slow read."""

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
        self.was_interrupted = False
        """Whether a slow read has ended a round, perhaps before the tracker had seen its changes."""

    def eraser(self) -> TextEraser:
        changes = self.changes.values()
        return TextEraser(
            changes, self.summariser, self.tracker.holds.other_telemetry_s
        )


@final
class Evaluator(Consumer):
    """The consumer that keeps the stored incidents up to date, and repairs the database.

    Attributes:
        offers: The functions that receive the spans it has read, so that each is read once.
    """

    name = "incidents"

    def __init__(self, data: DerivedData) -> None:
        super().__init__(data)
        decisions.LOGGER.addFilter(decision_log.describe)
        sources = data.sources
        evidence = EvidenceReader(sources.analysis, sources.logs, sources.metrics)
        self.surveys: Final = Surveys(data.database, evidence)
        self.offers: Final[list[Offer]] = []
        self.name_collisions: Final = NameCollisions()
        self.results = Results()
        self._state: _State | None = None
        self._erasures = 0
        self._done_erasures = 0
        self._must_erase_text = False
        self._evaluated_ns = data.clock.monotonic_ns()

    @property
    @override
    def backlog(self) -> int:
        state = self._state
        return state.summariser.backlog + state.explanations.backlog if state else 0

    @property
    @override
    def cursor(self) -> int:
        return self._state.summariser.cursor if self._state else 0

    @property
    @override
    def owes_upkeep(self) -> bool:
        is_due = self._state is not None and self._state.upkeep_s == -math.inf
        return is_due and not self.data.feed.is_deleting()

    @override
    async def erase_deleted(self) -> None:
        self._erasures += 1
        await self._finish_erasure()

    async def erase_history(self) -> None:
        """Erase the text of incidents whose telemetry has expired, which a deletion cannot search.

        Call it after `erase_deleted`. It raises the same exceptions.
        """
        self._must_erase_text = True
        await self._finish_erasure()
        await asyncio.to_thread(self.data.database.remove_damaged_files)

    async def _finish_erasure(self) -> None:
        erasures = self._erasures
        if not await self.catch_up(math.inf):
            raise StoreUnavailableError(
                f"cannot evaluate incidents: {self.health.problem}"
            )
        if self._done_erasures < erasures:
            raise StoreUnavailableError(
                f"cannot read log records: {self.data.log_problem}"
            )
        await asyncio.to_thread(self.data.database.scrub)

    def as_of_s(self) -> float:
        """Return the time that counts as the present for `results`.

        By the clock, a slow or failing evaluation would seem to show that spans have stopped.
        """
        return min(self.results.as_of_s, self.data.now_s())

    def has_unread_spans(self, first_s: float, last_s: float) -> bool:
        """Return whether a range has spans that rounds have left for later."""
        state = self._state
        return state is not None and state.summariser.is_pending(first_s, last_s)

    def outage(self) -> str:
        """Return why no round has succeeded for minutes, or an empty string."""
        silent_s = (self.data.clock.monotonic_ns() - self._evaluated_ns) / NS_PER_S
        if not self.data.is_scheduled or silent_s < _OUTAGE_S:
            return ""
        return (
            self.health.problem or f"a round has lasted over {_OUTAGE_S // 60} minutes"
        )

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
        with self.data.database.transaction():
            state.tracker.erase_text(eraser)
            self._save(state, list(map(eraser.change, state.changes.values())))
        self._must_erase_text = False

    def _offer(self, batch: Sequence[int], reading: Reading, state: FeedState) -> None:
        self.name_collisions.observe(reading.charges.origins, self.data.now_s())
        for offer in self.offers:
            offer(batch, reading, state)

    @override
    async def _run_round(self) -> None:
        now_s = self.data.now_s()
        try:
            with urgent_reads():
                await self._evaluate_with_repair(now_s)
        except (QueryDeadlineError, StoreUnavailableError) as error:
            if self._state and isinstance(error, SLOW_READ_ERRORS):
                # Without the minutes in memory, the next round would have to read even more.
                self._state.was_interrupted = True
            else:
                self._state = None
            if not self.health.rounds:
                with suppress(ZeroStateError), self.data.reporting_damage():
                    await self._show_stored(now_s)
            raise
        except BaseException:
            self._state = None
            raise
        self._evaluated_ns = self.data.clock.monotonic_ns()

    async def _evaluate_with_repair(self, now_s: float) -> None:
        try:
            await self._evaluate(now_s)
        except DamagedError as error:
            _log.warning("%s; rebuilding it from the stored telemetry", error)
            await self.data.feed.rebuild(self._rebuild)
            # Others may have found the same damage in the meantime.
            self.data.damage = None
            await self._evaluate(now_s)

    async def _show_stored(self, now_s: float) -> None:
        """List the stored incidents although no round succeeds, as on a full disk."""
        await asyncio.to_thread(self.data.presence.load_services)
        with closing(await asyncio.to_thread(self.data.database.in_memory)) as copy:
            state = await self._load(copy)
            await asyncio.to_thread(state.summariser.follow, self.data.feed.state)
            accepted = accepted_times_s(self.data.sources.triage)
            changes = [with_acceptance(e, accepted) for e in state.changes.values()]
            await state.tracker.update(changes, now_s, has_changed=True)
        stored_s = (each.stored_s for each in state.summariser.archive.minutes.values())
        self.results = replace(
            state.tracker.results, as_of_s=max(stored_s, default=now_s)
        )

    async def _load(self, database: Database) -> _State:
        return await asyncio.to_thread(
            _State, database, self.data.sources, self.data.problems, self._offer
        )

    def _rebuild(self) -> None:
        """Start a new file, with the incidents that were loaded before the damage showed."""
        self.data.database.recover()
        if state := self._state:
            self.data.database.update_records("changes", {}, state.changes)
            state.tracker.save_all()
        self._state = None

    async def _evaluate(self, now_s: float) -> None:
        if damage := self.data.damage:
            self.data.damage = None
            raise damage
        self.data.problems.now_s = now_s
        await asyncio.to_thread(self.data.sync_rejections)
        if self._state is None:
            self._state = await self._load(self.data.database)
        state, erasures = self._state, self._erasures
        is_upkeep_due = now_s - state.upkeep_s >= min(
            _UPKEEP_INTERVAL_S, self.data.retention.keep_s / 10
        )
        feed, is_erasing = await self._poll(is_erasing=erasures > self._done_erasures)
        await asyncio.to_thread(self._follow, state, feed)
        if is_erasing:
            await asyncio.to_thread(self._erase_unsearchable, state)
            await state.explanations.forget_logs()
            self._done_erasures = erasures
        with repeatable_reads():
            has_changed = await state.summariser.refresh(now_s)
        has_changed |= await asyncio.to_thread(self._detect, state, now_s)
        if self._must_erase_text:
            await asyncio.to_thread(self._erase_text, state)
        if self.backlog:
            state.upkeep_s = -math.inf
        elif is_upkeep_due and not self.data.feed.is_deleting():
            # Digests lose their expired text after a round, so every upkeep scrubs.
            state.upkeep_s, state.needs_scrub = now_s, True
            has_changed |= await asyncio.to_thread(self._expire, state, now_s)
        if is_upkeep_due or is_erasing:
            await asyncio.to_thread(
                self.data.presence.load_services, is_erasing=is_erasing
            )
        await self._track(
            state, now_s, has_changed=has_changed or state.was_interrupted
        )
        state.was_interrupted = False
        if is_upkeep_due and not self.backlog:
            await asyncio.to_thread(self._coarsen, state, now_s)
        if state.needs_scrub:
            # After a backup has finished reading, a later round succeeds.
            with suppress(StoreUnavailableError):
                await asyncio.to_thread(self.data.database.scrub)
                state.needs_scrub = False

    async def _poll(self, *, is_erasing: bool) -> tuple[FeedState, bool]:
        """Return the state of the feed, and whether this round can finish an erasure."""
        try:
            return await self.data.feed.poll(follows_deletion=is_erasing), is_erasing
        except UncountedLogsError:
            # The deletion waits for the logs, but the evaluation does not.
            return self.data.feed.state, False

    async def _track(self, state: _State, now_s: float, *, has_changed: bool) -> None:
        accepted = accepted_times_s(self.data.sources.triage)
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
            results, early_spans=sum(ahead), problems=self.data.problems.recent()
        )

    def _follow(self, state: _State, feed: FeedState) -> None:
        cursor = state.summariser.cursor
        changes = feed.changes_since(cursor).items()
        if deleted := [minute for minute, each in changes if each.deleted > cursor]:
            self._forget(state, deleted)
        state.summariser.follow(feed)

    def _erase_unsearchable(self, state: _State) -> None:
        summariser = state.summariser
        archive = summariser.archive
        # The other changes may merely await their summaries, as after a recovery.
        summarised = [e for e in state.changes.values() if archive.can_replay(e)]
        summariser.drop_expired()
        marked = {each.key: _with_expiry(each, archive) for each in summarised}
        self._save(state, list((state.changes | marked).values()))
        mixed = summariser.partly_expired()
        # After a recovery, explanations exist for minutes that have no summary yet.
        unknown = summariser.counts.keys() - summariser.archive.minutes.keys()
        self._forget(state, [*mixed, *unknown])
        summariser.forget(mixed)

    def _forget(self, state: _State, minutes: Sequence[int]) -> None:
        state.explanations.forget(minutes)
        self.surveys.keep(())
        self.name_collisions.forget()
        state.tracker.forget_withdrawn()
        state.needs_scrub = True

    def _coarsen(self, state: _State, now_s: float) -> None:
        dropped, remaining = coarsen(state.summariser, state.changes.values(), now_s)
        state.needs_scrub |= dropped > 0
        if remaining:
            state.upkeep_s = -math.inf

    def _detect(self, state: _State, now_s: float) -> bool:
        summariser, accepted = (
            state.summariser,
            accepted_times_s(self.data.sources.triage),
        )
        was_stale = any(summariser.position.stale.values())
        minutes = summariser.archive.minutes if summariser.backlog else ()
        newest_s = 60 * max(minutes, default=-math.inf)
        with CPU_LIMITER:
            replay = Replay(
                summariser.archive,
                accepted,
                now_s,
                self._check_open,
                self.data.problems,
            )
            found = replay.run(state.changes.values(), summariser.position, newest_s)
        return self._save(state, found, is_forced=was_stale)

    def _save(
        self, state: _State, changes: Sequence[Change], *, is_forced: bool = False
    ) -> bool:
        new = {each.key: each for each in changes}
        has_changed = new != state.changes
        if has_changed or is_forced:
            with self.data.database.transaction():
                self.data.database.update_records("changes", state.changes, new)
                state.summariser.save_position()
        state.changes = new
        return has_changed

    def _check_open(self) -> None:
        if self.data.is_stopping:
            raise StoreUnavailableError("the stack is stopping")

    def _expire(self, state: _State, now_s: float) -> bool:
        keep_s, keep_incidents_s, disk_bytes = self.data.retention
        archive, oldest_s = (
            state.summariser.archive,
            now_s - max(keep_s, keep_incidents_s),
        )
        affordable_s = oldest_affordable_s(archive, disk_bytes, now_s)
        has_changed = state.summariser.expire(now_s - keep_s, affordable_s)
        other_telemetry_s = state.tracker.holds.other_telemetry_s

        def is_kept(change: Change) -> bool:
            progress = change.progress
            last_s = max(
                progress.end_s, progress.seen_s, other_telemetry_s.get(change.key, 0)
            )
            is_recent = last_s >= oldest_s
            return is_recent or int(progress.seen_s // 60) in archive.minutes

        # The changes of a cluster share their explanation, so they expire together.
        groups = clusters(state.changes.values())
        kept = [e for cluster in groups if any(map(is_kept, cluster)) for e in cluster]
        kept = [_with_expiry(each, archive) for each in kept]
        expired = state.changes.keys() - {each.key for each in kept}
        has_changed |= self._save(state, kept)
        has_changed |= state.tracker.expire(oldest_s, expired)
        return has_changed


def _with_expiry(change: Change, archive: SummaryArchive) -> Change:
    """Mark a closed change as expired if its spans are gone, so that re-evaluation preserves it."""
    has_spans = archive.has_spans(change.progress.last_s) or archive.can_replay(change)
    if change.is_open or change.is_expired or has_spans:
        return change
    return replace(change, is_expired=True)
