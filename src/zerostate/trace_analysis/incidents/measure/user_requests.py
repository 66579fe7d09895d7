"""The requests of users: each with the retries and the other requests that it caused."""

from functools import cached_property
from typing import Final, final

import numpy as np

from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.shared.thresholds import (
    CERTAIN_SHARE,
)
from zerostate.trace_analysis.reading.columns.arrays import (
    encode,
    largest_of,
    positions_in,
)
from zerostate.trace_analysis.reading.columns.messages import Attempts, next_attempts
from zerostate.trace_analysis.reading.columns.spans import Array, find, roots, span_keys


@final
class UserRequests:
    """The mapping from each service's requests to the user requests that caused them.

    Each array has one element per request of the timeline.

    Attributes:
        rows: Its row of `Signal.OWN`. A job whose retry is still to come has not failed.
        is_job: Whether it consumes a message.
        batch_sizes: The number of requests or messages that it stands for.
        callers: The index of the request that waits for it, or of the attempt that
            repeats it, or else its own.
        entries: The index of the user's request to which it belongs.
        is_uncertain: Whether it only stands in for an entry point that recorded no span.
        is_ambiguous: Whether it is a job whose outcome is open.
    """

    def __init__(self, timeline: Timeline) -> None:
        self._timeline = timeline
        self.rows: Final = timeline.rows.take(timeline.requests)
        self._index = np.arange(len(self.rows))
        self._ends_s = self.rows["request_start_s"] + self.rows["request_time_s"]
        receipts = timeline.rows.take(timeline.of_signal(Signal.RECEIPT))
        jobs = find(self.rows["request"], receipts["request"])
        self._receipts, self._jobs = receipts.compress(jobs >= 0), jobs[jobs >= 0]
        self._sent = timeline.rows.take(timeline.of_signal(Signal.QUEUE))
        self.is_job: Final = np.bincount(self._jobs, minlength=len(self.rows)) > 0
        counts = np.bincount(self._jobs, self._receipts["calls"], len(self.rows))
        earlier, later, repeats = self._retries()
        repeated = np.bincount(earlier, repeats, len(self.rows))
        # If only some messages of a batch come again, it still stands for the others.
        is_partial = repeated < counts
        self.batch_sizes: Final = np.maximum(counts - repeated * is_partial, 1)
        is_whole = ~is_partial[earlier]
        self.callers: Final = self._recorded_callers(earlier[is_whole], later[is_whole])
        resent = self._sent[self._sent["is_resend"]]
        is_waiting = ~np.isin(resent["span"], self._receipts["span"])
        pending = self._pending = self.find(resent["request"][is_waiting])
        self.rows["request_failed"][pending] = False
        self.is_ambiguous: Final = np.isin(self._index, pending)
        is_inner = self._bridge_lost_spans()
        self.rows["request_failed"][self._are_handled()] = False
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

    def _recorded_callers(self, earlier: Array, later: Array) -> Array:
        """Return the callers, given the attempts of jobs that are repeated and the next ones."""
        rows = self.rows
        callers = find(rows["request"], rows["caller"])
        has_failed = rows["request_failed"]
        # A producer is affected only if it waits for its consumer, or fails with it.
        # One that succeeds does not undo the failure of its job, whenever it ends.
        waits = self._ends_s[callers] >= self._ends_s
        waits &= ~has_failed | has_failed[callers]
        waits |= ~self.is_job | (rows["failed"] & has_failed[callers])
        waits &= (callers >= 0) & ~rows["is_background"][callers]
        waits[later[callers[later] == earlier]] = False
        callers = np.where(waits, callers, self._index)
        # The outcome of a job is that of its last attempt.
        is_free = ~waits[earlier]
        callers[earlier[is_free]] = later[is_free]
        return callers

    def _retries(self) -> tuple[Array, Array, Array]:
        """Return the attempts of jobs that are repeated, the next ones, and for how many messages.

        Either the message is delivered again, or the attempt sends it anew.
        """
        is_certain = self._receipts["calls"] > 0
        receipts, jobs = self._receipts.compress(is_certain), self._jobs[is_certain]
        sends = find(self._sent["span"], receipts["span"])
        following = next_attempts(
            Attempts(
                self.rows["series"][jobs],
                receipts["span"],
                receipts["message_id"],
                sends >= 0,
                receipts["request_start_s"],
                self._ends_s[jobs],
                receipts["request_failed"],
            )
        )
        resent = self._sent[self._sent["is_resend"]]
        earlier = np.append(jobs, find(self.rows["request"], resent["request"]))
        later = np.append(following, find(receipts["span"], resent["span"]))
        later = np.append(jobs, -1)[later]
        starts_s = self.rows["request_start_s"]
        is_retry = (earlier >= 0) & (later >= 0) & (starts_s[earlier] < starts_s[later])
        counts = np.append(receipts["calls"], np.ones(len(resent)))
        return earlier[is_retry], later[is_retry], counts[is_retry]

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
        is_omitted = is_cut & rows["is_partial"]
        known = np.maximum(np.bincount(series, ~is_omitted)[series], 1)
        is_inner = is_cut & (called >= CERTAIN_SHARE * known)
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

    def _are_handled(self) -> Array:
        """Return a mask of the failures in partial traces that the missing caller has handled.

        A caller that was not kept is healthy, or does not keep failures. Sampled traces show how
        often, so that share of an operation's failures is marked.
        """
        rows, series = self.rows, self.rows["series"]
        has_failed, weights = rows["request_failed"], rows["weight"]
        is_example = has_failed & (weights[self.callers] > weights)
        handled, passed_on = (
            np.bincount(series, is_example & each)[series]
            for each in (~has_failed[self.callers], has_failed[self.callers])
        )
        is_cut = (
            rows["is_partial"] & rows["lacks_caller"] & (self.callers == self._index)
        )
        share = handled / np.maximum(handled + passed_on, 1)
        is_cut &= has_failed
        positions = positions_in(series * 2 + is_cut)
        return np.asarray(
            is_cut & ((positions + 1) * share // 1 > positions * share // 1)
        )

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
