"""The causes that the change feed gives to changes, with and without journals."""

import asyncio
from collections import Counter

import numpy as np
import pytest

from kit.stack.incidents import Clock
from kit.stack.spans import T0_NS
from zerostate.errors import QueryDeadlineError, StoreUnavailableError
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.feed import ChangeFeed
from zerostate.stack.derived.sources import Journals, Sources
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.journal import Journal

_KEEP_S = 86_400
_RECENT = T0_NS // MINUTE_NS - 300
_OLDEST = T0_NS // MINUTE_NS - _KEEP_S // 60

_either_store = pytest.mark.parametrize("has_journals", [True, False])


class _Records:
    """The counts of one signal by minute, with the queries that the feed uses."""

    def __init__(self):
        self.counts, self.journal, self.error = Counter(), Journal(), None

    def add(self, minute, count=1, offset_s=0):
        self.counts[minute] += count
        self.journal.note_arrival(np.array([minute * MINUTE_NS + offset_s * 10**9]))

    def delete(self, minute, count=1):
        self.counts[minute] -= count
        self.journal.note_deletion(np.array([minute * MINUTE_NS]))

    def expire(self, minute, count=1):
        self.counts[minute] -= count
        self.journal.note_expiry(minute * MINUTE_NS, minute * MINUTE_NS)

    async def minute_counts(self):
        if self.error:
            raise self.error
        return dict(+self.counts)

    async def volume(self, query, step_ns):
        first, last = query.start_ns // step_ns, query.end_ns // step_ns
        counts = (await self.minute_counts()).items()
        return {"ERROR": {at - first: n for at, n in counts if first <= at <= last}}


class _Store:
    """A store with two spans and two logged errors in each of two minutes, and its feed."""

    def __init__(self, *, has_journals=True):
        self.spans, self.logs, self.clock = _Records(), _Records(), Clock(-1_000)
        journals = Journals(self.spans.journal, self.logs.journal, Journal())
        self._database = Database(None)
        self._sources = Sources(
            samples=self.spans,
            analysis=None,
            triage=None,
            logs=self.logs,
            journals=journals if has_journals else None,
        )
        for minute in (_OLDEST, _RECENT):
            self.spans.add(minute, 2)
            self.logs.add(minute, 2)
        self.cursor = 0
        self.restart()
        self.causes()
        self.clock.now_s = 0
        assert self.causes() == set()

    def restart(self):
        self.feed = ChangeFeed(self._database, self._sources, self.clock, _KEEP_S)

    def causes(self, **options):
        """Poll a minute later, and return the minute and the cause of each new change."""
        self.clock.now_s += 60
        state = asyncio.run(self.feed.poll(**options))
        cursor, self.cursor = self.cursor, state.sequence
        return {
            (minute, cause)
            for minute, entry in state.changes_since(cursor).items()
            for cause in ("arrived", "logged", "expired", "deleted")
            if getattr(entry, cause) > cursor
        }


@_either_store
@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize("signal", ["spans", "logs"])
def test_feed_distinguishes_deletion_from_expiry(has_journals, signal, count):
    store = _Store(has_journals=has_journals)

    getattr(store, signal).expire(_OLDEST, count)
    getattr(store, signal).delete(_RECENT, count)

    assert store.causes() == {(_OLDEST, "expired"), (_RECENT, "deleted")}
    assert store.causes() == set()


@_either_store
def test_feed_reports_late_records_of_minutes_that_had_none(has_journals):
    store = _Store(has_journals=has_journals)

    store.spans.add(_RECENT + 1)
    store.logs.add(_OLDEST - 1)

    assert store.causes() == {(_RECENT + 1, "arrived"), (_OLDEST - 1, "logged")}


@_either_store
@pytest.mark.parametrize("signal", ["spans", "logs"])
def test_feed_reports_a_deletion_that_new_records_make_up_for(has_journals, signal):
    store = _Store(has_journals=has_journals)
    records = getattr(store, signal)
    records.add(_RECENT)
    store.causes()

    records.add(_RECENT)
    records.delete(_RECENT)

    assert (_RECENT, "deleted") in store.causes(follows_deletion=True)


def test_feed_without_journals_settles_while_a_deletion_waits_for_its_consumers():
    store = _Store(has_journals=False)
    store.spans.add(_RECENT)
    store.causes()
    store.feed.is_deleting = lambda: True

    assert store.causes(follows_deletion=True) == {(_RECENT, "deleted")}
    assert store.causes() == set()


def test_merged_copies_are_not_a_loss():
    store = _Store()

    store.spans.counts[_RECENT] -= 1

    assert store.causes() == store.causes() == set()


@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize("signal", ["spans", "logs"])
@pytest.mark.parametrize("cause", ["expire", "delete"])
def test_loss_that_is_counted_before_its_event_gets_its_cause(cause, signal, count):
    store = _Store()
    store.feed.is_deleting = lambda: cause == "delete"
    records = getattr(store, signal)
    # An informational record has the errors of its minute counted again.
    store.logs.add(_RECENT, 0)

    records.counts[_RECENT] -= count
    early = store.causes()
    getattr(records, cause)(_RECENT, 0)

    assert (store.causes() or early) == {(_RECENT, f"{cause}d")}
    # Incidents outlast expired spans, so deleted ones must never appear to have expired.
    assert (cause, signal) != ("delete", "spans") or not early


def test_large_shared_database_is_counted_less_often():
    store, full_counts = _Store(has_journals=False), set()
    volume = store.logs.volume

    async def slow_volume(query, step_ns):
        if query.start_ns == 0:
            full_counts.add(store.clock.now_s // 60)
            store.clock.now_s += 1.5
        return await volume(query, step_ns)

    store.logs.volume = slow_volume
    for _ in range(12):
        store.causes()

    assert full_counts == {2, 7, 12}


def test_log_records_are_counted_again_after_a_timeout():
    store = _Store()
    store.logs.add(_RECENT)
    store.spans.add(_RECENT)

    store.logs.error = QueryDeadlineError("too slow")
    assert store.causes() == {(_RECENT, "arrived")}
    store.logs.error = None
    assert store.causes() == {(_RECENT, "logged")}


@_either_store
def test_deletion_of_log_records_is_reported_after_a_timeout(has_journals):
    store = _Store(has_journals=has_journals)
    store.spans.add(_RECENT)
    store.causes()
    store.feed.is_deleting = lambda: True
    store.logs.delete(_OLDEST)
    store.spans.add(_RECENT)

    store.logs.error = QueryDeadlineError("too slow")
    assert store.causes() == {(_RECENT, "arrived")}
    with pytest.raises(QueryDeadlineError):
        store.causes(follows_deletion=True)
    store.logs.error = None
    causes = store.causes(follows_deletion=True)

    assert {cause for minute, cause in causes if minute == _OLDEST} == {"deleted"}


@_either_store
@pytest.mark.parametrize("interruption", ["restart", "failure"])
def test_changes_are_found_after_their_events_are_lost(has_journals, interruption):
    store = _Store(has_journals=has_journals)
    store.logs.add(_RECENT)
    store.spans.expire(_OLDEST)

    if interruption == "restart":
        store.restart()
    else:
        store.spans.error = StoreUnavailableError("down")
        with pytest.raises(StoreUnavailableError):
            store.causes()
        store.spans.error = None

    assert store.causes() == {(_RECENT, "logged"), (_OLDEST, "expired")}


@_either_store
def test_earliest_arrival_covers_all_polls_since_a_cursor(has_journals):
    store = _Store(has_journals=has_journals)
    cursors = []
    for offset_s in (10, 40, 30):
        cursors.append(store.cursor)
        store.spans.add(_RECENT, offset_s=offset_s)
        store.causes()

    offsets_s = [store.feed.state.earliest_arrival_s(_RECENT, n) % 60 for n in cursors]

    assert offsets_s == ([10, 30, 30] if has_journals else [0, 0, 0])


def _store_with_expiring_minute():
    store = _Store()
    store.spans.add(_OLDEST, 99_998)
    store.causes()
    store.spans.expire(_OLDEST, 40_000)
    assert store.causes() == set()
    assert list(store.feed.state.expiring) == [_OLDEST]
    return store


def test_busy_minute_that_expires_in_parts_is_reported_once():
    store = _store_with_expiring_minute()

    store.spans.expire(_OLDEST, 50_000)
    assert store.causes() == set()
    store.spans.expire(_OLDEST, 10_000)
    assert store.causes() == {(_OLDEST, "expired")}
    assert not store.feed.state.expiring


def test_partial_expiry_of_busy_minute_is_reported_within_three_minutes():
    store = _store_with_expiring_minute()

    assert [store.causes() for _ in range(3)] == [set(), set(), {(_OLDEST, "expired")}]
    assert store.feed.state.counts[_OLDEST] == 60_000


def test_partial_expiry_is_reported_before_any_deletion():
    store = _store_with_expiring_minute()

    assert store.causes(follows_deletion=True) == {(_OLDEST, "expired")}


def test_partial_expiry_is_reported_after_a_restart():
    store = _store_with_expiring_minute()
    store.restart()

    assert store.causes() == {(_OLDEST, "expired")}
