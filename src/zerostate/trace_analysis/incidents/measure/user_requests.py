"""The requests of users: each with the retries and the other requests that it caused."""

from functools import cached_property
from typing import Final, final

import numpy as np

from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.shared.thresholds import (
    CERTAIN_SHARE,
    MIN_AFFECTED,
)
from zerostate.trace_analysis.reading.columns.arrays import encode, largest_of
from zerostate.trace_analysis.reading.columns.spans import Array, find, roots, span_keys

_MIN_BACKOFF_S: Final = 0.1
"""A worker takes the next message of a batch sooner than this."""

_MAX_RETRIES: Final = 25
"""The default of Sidekiq, which is the highest among the common job systems."""


@final
class UserRequests:
    """The mapping from each service's requests to the user requests that caused them.

    Each array has one element per request of the timeline.

    Attributes:
        rows: Its row of `Signal.OWN`. A job whose retry is still to come has not failed.
        is_job: Whether it consumes a message.
        callers: The index of the request that waits for it, or of the attempt that
            repeats it, or else its own.
        entries: The index of the user's request to which it belongs.
        is_uncertain: Whether it only stands in for an entry point that recorded no span.
        is_ambiguous: Whether it is a job that may repeat another, or whose outcome is open.
    """

    def __init__(self, timeline: Timeline) -> None:
        self._timeline = timeline
        self.rows: Final = timeline.rows.take(timeline.requests)
        self._index = np.arange(len(self.rows))
        self._ends_s = self.rows["request_start_s"] + self.rows["request_time_s"]
        self._receipts = timeline.rows.take(timeline.of_signal(Signal.RECEIPT))
        self._sent = timeline.rows.take(timeline.of_signal(Signal.QUEUE))
        self.is_job: Final = np.isin(self.rows["request"], self._receipts["request"])
        self.callers: Final = self._recorded_callers()
        pending = self._pending = self._pending_retries()
        self.rows["request_failed"][pending] = False
        *_, unclear = self._redeliveries
        self.is_ambiguous: Final = np.isin(self._index, np.append(pending, unclear))
        is_inner = self._bridge_lost_spans()
        self.is_uncertain: Final = is_inner & (self.callers == self._index)
        self.entries: Final = roots(self.callers)
        self.is_entry: Final = (self.entries == self._index) & ~self.rows[
            "is_background"
        ]

    @cached_property
    def repeated(self) -> Array:
        """The keys of the attempts of jobs that another attempt follows, or will follow."""
        is_followed = self.is_job & (self.callers != self._index)
        is_followed &= self.rows["series"][self.callers] == self.rows["series"]
        is_followed[self._pending] = True
        return np.asarray(self.rows["request"][is_followed])

    def find(self, keys: Array) -> Array:
        """Return the indices of the known requests among `keys`."""
        at = find(self.rows["request"], keys)
        return np.asarray(at[at >= 0])

    def with_callers(self, at: Array) -> Array:
        """Return a mask of the requests at the indexes `at`, and of their direct and indirect callers."""
        is_marked = np.zeros(len(self.rows), bool)
        while len(at := at[~is_marked[at]]):
            is_marked[at] = True
            at = self.callers[at]
        return is_marked

    @cached_property
    def failures(self) -> tuple[Array, Array]:
        """The indexes of failed user requests, and for each the row at which its failure originated.

        That is the last failure that no caller handled. Requests without such a row are omitted.
        """
        rows = self._timeline.rows[self._timeline.rows["failed"]]
        at = find(self.rows["request"], rows["request"])
        rows = rows[at >= 0]
        has_failed = self.rows["request_failed"]
        reached = roots(np.where(has_failed, self.callers, self._index))[at[at >= 0]]
        is_fatal = has_failed[reached] & self.is_entry[reached]
        rows = rows[is_fatal]
        entries = reached[is_fatal]
        last = largest_of(entries, rows["start_s"])
        return entries[last], rows[last]

    @cached_property
    def naming_series(self) -> Array:
        """The series that names each request: its own, or for a proxy that of its backend."""
        rows, naming = self.rows, self._index.copy()
        at = np.flatnonzero(rows["is_named_by_callee"])
        callees = find(rows["caller"], rows["request"][at])
        naming[at[callees >= 0]] = callees[callees >= 0]
        return np.asarray(rows["series"][roots(naming)])

    def _recorded_callers(self) -> Array:
        rows = self.rows
        callers = find(rows["request"], rows["caller"])
        has_failed = rows["request_failed"]
        # A producer is affected only if it waits for its consumer, or fails with it.
        # One that succeeds does not undo the failure of its job, whenever it ends.
        waits = self._ends_s[callers] >= self._ends_s
        waits &= ~has_failed | has_failed[callers]
        waits |= ~self.is_job | (rows["failed"] & has_failed[callers])
        waits &= (callers >= 0) & ~rows["is_background"][callers]
        earlier, later = self._retries(callers)
        waits[later[callers[later] == earlier]] = False
        callers = np.where(waits, callers, self._index)
        # The outcome of a job is that of its last attempt.
        is_free = ~waits[earlier]
        callers[earlier[is_free]] = later[is_free]
        return callers

    def _retries(self, senders: Array) -> tuple[Array, Array]:
        """Return the indices of the failed attempts of jobs, and of those that follow them.

        Either the message is delivered again, or the attempt sends it anew.
        """
        rows = self.rows
        earlier, later, _ = self._redeliveries
        resent = np.flatnonzero(self.is_job & (senders >= 0))
        earlier, later = np.append(earlier, senders[resent]), np.append(later, resent)
        is_retry = rows["request_failed"][earlier] & self.is_job[earlier]
        is_retry &= rows["series"][earlier] == rows["series"][later]
        is_retry &= rows["request_start_s"][earlier] < rows["request_start_s"][later]
        return earlier[is_retry], later[is_retry]

    @cached_property
    def _redeliveries(self) -> tuple[Array, Array, Array]:
        """The indices of jobs whose message came again, of their successors, and of unclear jobs.

        One span may also send many messages. Its jobs are attempts only if they are few,
        and each follows a failure after a backoff. They certainly are not if they overlap
        or follow a success.
        """
        rows = self.rows
        receipts = self._receipts[np.isin(self._receipts["span"], self._sent["span"])]
        receipts = receipts[
            np.lexsort([receipts[e] for e in ("start_s", "series", "span")])
        ]
        at = find(rows["request"], receipts["request"])
        at, messages = at[at >= 0], receipts["span"][at >= 0]
        series = rows["series"][at]
        is_same = (messages[1:] == messages[:-1]) & (series[1:] == series[:-1])
        is_pair = is_same & (at[1:] != at[:-1])
        earlier, later = at[:-1][is_pair], at[1:][is_pair]
        runs, series = np.cumsum(~is_same)[is_pair], rows["series"][earlier]
        pauses_s = rows["request_start_s"][later] - self._ends_s[earlier]
        has_succeeded = ~rows["request_failed"][earlier]
        is_batch = np.isin(runs, runs[has_succeeded | (pauses_s < 0)])
        # An operation that often gets batches also gets some that fail entirely.
        is_batch |= np.bincount(series, has_succeeded)[series] >= MIN_AFFECTED
        is_unclear = np.isin(runs, runs[pauses_s < _MIN_BACKOFF_S])
        is_unclear |= np.bincount(runs)[runs] > _MAX_RETRIES
        is_retry = ~(is_batch | is_unclear)
        return earlier[is_retry], later[is_retry], later[is_unclear & ~is_batch]

    def _pending_retries(self) -> Array:
        """Return the indices of failed attempts that sent their message anew, to run later.

        Such a message has the queue and the name of the consumed one, and no consumer yet.
        """
        timeline, sent, receipts = self._timeline, self._sent, self._receipts
        queues = encode((each.subsystem for each in timeline.series), {})
        names = encode((each.text for each in timeline.labels), {})
        is_waiting = sent["request_failed"] & ~np.isin(sent["span"], receipts["span"])
        waiting = sent[is_waiting & np.isin(sent["request"], receipts["request"])]
        keys = receipts["span"][find(receipts["request"], waiting["request"])]
        at = find(sent["span"], keys)
        waiting, consumed = waiting[at >= 0], sent[at[at >= 0]]
        is_same = queues[waiting["series"]] == queues[consumed["series"]]
        is_same &= names[waiting["label"]] == names[consumed["label"]]
        return self.find(waiting["request"][is_same])

    def _bridge_lost_spans(self) -> Array:
        """Attach requests whose calling span was lost to the entry point of their trace.

        Return a mask of those that cannot be user requests themselves, such as requests to an
        operation that is usually called by another service.
        """
        rows = self.rows
        has_caller = self.callers != self._index
        is_fragment = rows["is_orphan"] & rows["is_background"]
        is_cut = (rows["lacks_caller"] | is_fragment) & ~has_caller
        if not is_cut.any():
            return np.asarray(is_cut)
        series = rows["series"]
        called = np.bincount(series, has_caller)[series]
        # An operation that other services mostly call is no entry point.
        is_inner = is_cut & (called >= CERTAIN_SHARE * np.bincount(series)[series])
        is_inner |= is_fragment
        services = encode((each.service for each in self._timeline.series), {})[series]
        at = np.flatnonzero(is_cut | (~has_caller & ~rows["is_background"]))
        hosts, lasts = self._entry_points(at, services, is_cut, is_inner)
        starts_s = rows["request_start_s"]
        is_enclosed = (starts_s[at] >= starts_s[hosts]) & (
            starts_s[at] <= self._ends_s[hosts]
        )
        # An untraced client may send requests to several services in one trace.
        is_enclosed &= (called[at] > 0) | is_fragment[at] | ~is_cut[hosts]
        # An operation that the entry point usually calls may be late, or have a skewed clock.
        routes = series.astype(np.int64) * len(self._timeline.series)
        recorded = (routes[roots(self.callers)] + series)[has_caller]
        is_usual = np.isin(routes[hosts] + series[at], recorded)
        is_attached = is_inner[at] & ~is_fragment[at] & (is_usual | is_inner[hosts])
        is_attached |= is_cut[at] & is_enclosed & (services[at] != services[hosts])
        # Without its entry point, the last attempt is the best evidence of what the user saw.
        hosts = np.where(is_inner[hosts], lasts, hosts)
        self.callers[at[is_attached]] = hosts[is_attached]
        return np.asarray(is_inner)

    def _entry_points(
        self, at: Array, services: Array, is_cut: Array, is_inner: Array
    ) -> tuple[Array, Array]:
        """Return two candidate entry points for each request in `at`, to replace a missing caller.

        They are the nearest preceding and the last request that the trace's entry service served.
        That is the service of the root span, or else of the earliest request that could come from a
        user.
        """
        rows = self.rows.take(at)
        starts_s = rows["request_start_s"]
        keys = span_keys(rows["trace_high"], rows["trace_low"], np.uint64(0))
        traces = np.unique(keys, return_inverse=True)[1]
        is_request = ~rows["is_background"]
        firsts = at[
            largest_of(traces, -starts_s, ~is_cut[at], ~is_inner[at], is_request)
        ][traces]
        is_host = (services[at] == services[firsts]) & (
            is_inner[at] == is_inner[firsts]
        )
        is_host &= is_request
        lasts = at[largest_of(traces, starts_s, is_host)][traces]
        order = np.lexsort((~is_host, starts_s, traces))
        previous = np.empty(len(at), int)
        previous[order] = order[
            np.maximum.accumulate(np.arange(len(at)) * is_host[order])
        ]
        has_previous = is_host[previous] & (traces[previous] == traces)
        return np.where(has_previous, at[previous], firsts), lasts
