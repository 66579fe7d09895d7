"""An index of what requests spent on each subsystem, with messages matched to their consumers."""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from functools import cached_property
from typing import final

import numpy as np

from zerostate.trace_analysis.incidents.measure.charges import (
    Charges,
    Series,
    Signal,
    is_running,
)
from zerostate.trace_analysis.incidents.measure.due_times import scheduled_delays_s
from zerostate.trace_analysis.incidents.measure.overdue import Sent, overdue
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track, tracks_of
from zerostate.trace_analysis.labels.peer_names import distinct_name
from zerostate.trace_analysis.reading.columns.arrays import concatenate, encode
from zerostate.trace_analysis.reading.columns.backlogs import Places, known_partitions
from zerostate.trace_analysis.reading.columns.spans import Array, by_start, find
from zerostate.trace_analysis.reading.origin import ORIGIN_KEYS, Origin
from zerostate.trace_analysis.reading.service_names import service_names


def _named_callees(charges: Charges) -> list[Origin]:
    """Return the peers that recorded no spans, but whose callers recorded their names."""
    known = {each.peer for each in charges.origins}
    named = sorted(each.peer for each in charges.labels if each.peer)
    names = {peer: name for peer, name in named if peer not in known}
    [key] = ORIGIN_KEYS["peer"]
    return [Origin.of(name, {key: peer}) for peer, name in names.items()]


def _display_names(charges: Charges, origins: Sequence[Origin]) -> dict[str, str]:
    """Map each service's stored name to its display name.

    If a peer's name is not unique, it is qualified with the peer's id, which prevents
    impersonation.
    """
    names = service_names((each.name, each.namespace) for each in origins)
    shown = {each.service: names[each.name, each.namespace] for each in origins}
    counts = Counter(shown.values())
    # A chain, or a peer that shares no spans, is known only as a callee.
    counts.update({each.server for each in charges.series} - shown.keys())
    return shown | {
        each.service: distinct_name(each.name, each.peer)
        for each in origins
        if each.peer and counts[shown[each.service]] > 1
    }


def _with_database(wait: Series, calls: Collection[Series]) -> Series:
    """Complete the address of a wait for a connection, if only one called server fits it.

    A pool records only its explicit settings, whereas queries also have the defaults.
    """
    fitting = [
        each for each in calls if f"{each.server}:".startswith(f"{wait.server}:")
    ]
    servers = {each.server for each in fitting}
    if len(servers) != 1 or wait.server in servers:
        return wait
    [server] = servers
    databases = {each.subsystem for each in fitting}
    subsystem = databases.pop() if len(databases) == 1 else server
    return wait._replace(subsystem=subsystem, server=server)


def _delays_s(charges: Charges) -> Array:
    """Return the scheduled delay of each row that is a sent message, and 0 for the others."""
    rows = charges.rows
    delays_s, due = np.zeros(len(rows)), rows[rows["is_scheduled"]]
    if len(due):
        at = np.flatnonzero(charges.has_signal(Signal.QUEUE))
        due_s = due["start_s"] + due["due_in_s"]
        delays_s[at] = scheduled_delays_s(
            rows["span"][at], rows["start_s"][at], due["span"], due_s
        )
    return delays_s


@final
class Timeline:
    """A table of what each request spent on each subsystem, sorted by series and start time.

    A call without a server span belongs to the service that otherwise responds at its
    address. Its time is unknown, like the wait of a message whose consumer was not recorded.
    The row of a scheduled message starts when it is due, and only it has ``is_scheduled``.

    Attributes:
        end_s: The time up to which the rows are complete.
        sources: The code of each series of the charges.
        peers: The names of the peers of a network, by id.
        has_partial_traces: Whether processes keep failed and slow work that was not sampled.
    """

    def __init__(self, charges: Charges, *, is_continuous: bool = True) -> None:
        """Sort and index the charges.

        `is_continuous` is true if they cover a period of time, and false for a selection of traces.
        """
        self.is_continuous = is_continuous
        named = [*charges.origins, *_named_callees(charges)]
        shown = _display_names(charges, named)
        self.origins = [o._replace(service=shown[o.service]) for o in charges.origins]
        self.services = frozenset(shown.values())
        self.labels = charges.labels
        self.peers = {o.peer: shown[o.service] for o in named if o.peer}
        by_instance = {o.instance: o.service for o in self.origins if o.instance}
        responders = defaultdict(set)
        calls = defaultdict(list)
        for each in charges.series:
            if each.signal is Signal.TRANSIT:
                responders[*each[:2], each.address].add(each.subsystem)
            elif each.signal is Signal.CALL:
                calls[each.environment, each.service].append(each)

        def resolved(each: Series) -> Series:
            if each.signal is Signal.CONNECTION:
                each = _with_database(each, calls[each.environment, each.service])
            callees = responders.get(
                (each.environment, each.service, each.subsystem), ()
            )
            if each.signal is Signal.CALL and len(callees) == 1:
                [callee] = callees
                each = Series(*each[:3], Signal.TRANSIT, callee, callee, each.relay)
            service, subsystem, server = (
                shown.get(name) or self.peers.get(name, name)
                for name in (each.service, each.subsystem, each.server)
            )
            relay = self.peers.get(each.relay) or by_instance.get(
                each.relay, each.relay
            )
            return each._replace(
                service=service,
                subsystem=subsystem,
                server=server,
                relay=relay,
                address="",
            )

        # Sorted, so that no result depends on the order in which spans were read.
        series = list(map(resolved, charges.series))
        self.series = sorted(set(series))
        self.codes = {each: code for code, each in enumerate(self.series)}
        new_codes = encode(series, self.codes)
        self.sources = dict(zip(charges.series, new_codes.tolist(), strict=True))
        self._covered: dict[tuple[Effect, bool], dict[Track, dict[int, Series]]] = {}
        self.display_names = shown
        codes = new_codes[charges.rows["series"]]
        delays_s = _delays_s(charges)
        starts_s = charges.rows["start_s"] + delays_s
        order = np.argsort(starts_s, kind="stable")
        narrow = np.uint16 if len(self.series) <= 2**16 else np.int32
        order = order[np.argsort(codes[order].astype(narrow), kind="stable")]
        rows = self.rows = charges.rows.take(order)
        rows["series"], rows["start_s"] = codes[order], starts_s[order]
        rows["request_start_s"] += delays_s[order]
        rows["is_scheduled"] = delays_s[order] > 0
        self._bounds = np.searchsorted(codes[order], np.arange(len(self.series) + 1))
        self.end_s = float(charges.rows["start_s"].max(initial=0))
        self.has_partial_traces = bool(rows["is_partial"].any())
        self._join_calls()
        self._join_messages(delays_s[order])

    def covered_by(self, track: Track) -> Mapping[int, Series]:
        """Return the code of each series that a track tests, with its name in the track."""
        is_whole = track.series.signal is Signal.REQUEST
        key = track.effect, is_whole
        if key not in self._covered:
            covered = self._covered[key] = defaultdict(dict)
            for source, code in sorted(self.sources.items()):
                is_request = is_whole and source.signal is Signal.OWN
                series = (
                    source._replace(signal=Signal.REQUEST) if is_request else source
                )
                for each in tracks_of(series, track.effect):
                    covered[each][code] = series
        return self._covered[key].get(track, {})

    def indexes(self, code: int) -> Array:
        return np.arange(*self._bounds[code : code + 2])

    def of(self, code: int) -> Array:
        """Return the measurements of the series `code`, one per request, in time order."""
        return self.rows[self._bounds[code] : self._bounds[code + 1]]

    def during(self, code: int, start_s: float, end_s: float) -> Array:
        """Return the measurements of the series `code` that start in an inclusive time range."""
        rows = self.of(code)
        # `np.searchsorted` would first copy the whole field.
        starts_s = rows["start_s"]
        first = bisect_left(starts_s, start_s)
        return rows[first : bisect_left(starts_s, end_s + 1e-6, first)]

    def of_signal(self, signal: Signal) -> Array:
        codes = (at for at, each in enumerate(self.series) if each.signal is signal)
        return np.concatenate([np.empty(0, int), *map(self.indexes, codes)])

    def served(self, services: Collection[str], start_s: float, end_s: float) -> Array:
        """Return a row for each request that services began in an inclusive range, by start."""
        parts = [
            self.during(code, start_s, end_s)
            for code, each in enumerate(self.series)
            if each.signal is Signal.OWN and each.service in services
        ]
        return by_start(concatenate([self.rows[:0], *parts]))

    def calls_to(self, server: str, start_s: float, end_s: float) -> Array:
        """Return the successful and the failed calls to a server that start in an inclusive range."""
        parts = [
            self.during(code, start_s, end_s)
            for code, each in enumerate(self.series)
            if each.signal in (Signal.CALL, Signal.TRANSIT) and each.server == server
        ]
        return concatenate([self.rows[:0], *parts])

    def own(self, code: int) -> int:
        """Return the code of the `Signal.OWN` series of the same operation as the series `code`.

        That series has exactly one row for each request of the operation.
        """
        environment, service, operation, *_ = self.series[code]
        own = Series(environment, service, operation, Signal.OWN, service, service)
        return self.codes.get(own, code)

    @cached_property
    def requests(self) -> Array:
        """The indexes of one row per request, sorted by its key."""
        own = self.of_signal(Signal.OWN)
        return own[np.argsort(self.rows["request"][own])]

    @cached_property
    def _request_keys(self) -> Array:
        return self.rows["request"][self.requests]

    def find_requests(self, keys: Array) -> Array:
        """Return the rows of the distinct requests among `keys`."""
        keys = np.unique(keys)
        at = np.searchsorted(self._request_keys, keys)
        at, keys = at[at < len(self.requests)], keys[at < len(self.requests)]
        found: Array = self.requests[at[self._request_keys[at] == keys]]
        return self.rows.take(found)

    def _join_calls(self) -> None:
        rows, transits = self.rows, self.of_signal(Signal.TRANSIT)
        unanswered = transits[rows["callee"][transits] < 0]
        rows["time_s"][unanswered] = np.nan
        if len(running := np.flatnonzero(is_running(rows))):
            at = find(rows["span"][unanswered], rows["caller"][running])
            rows["caller"][running] = np.append(
                rows["request"][unanswered], np.uint64(0)
            )[at]
        if self.has_partial_traces:
            self._weigh_transits(transits)

    def _weigh_transits(self, transits: Array) -> None:
        """Give successful calls the weight of their server span, without which they have no time."""
        rows = self.rows
        at = transits[(rows["callee"][transits] >= 0) & ~rows["has_error"][transits]]
        served = rows.take(self.of_signal(Signal.OWN))
        callees = find(
            served["caller"] + served["origin"].astype(np.uint64),
            rows["request"][at] + rows["callee"][at].astype(np.uint64),
        )
        weights = np.append(served["weight"], 0)[callees]
        rows["weight"][at] = np.maximum(rows["weight"][at], weights)

    def _join_messages(self, delays_s: Array) -> None:
        rows, receipts = self.rows, self.of_signal(Signal.RECEIPT)
        # Of several deliveries of a message, the first ends its wait.
        receipts = receipts[np.argsort(rows["start_s"][receipts], kind="stable")]
        keys, firsts = np.unique(rows["span"][receipts], return_index=True)
        at = self.of_signal(Signal.QUEUE)
        found = np.append(receipts[firsts], -1)[find(keys, rows["span"][at])]
        is_unknown = rows["is_partial"][at] & (found < 0)
        rows["time_s"][at[is_unknown]] = np.nan
        at, found = at[~is_unknown], found[~is_unknown]
        sent, jobs, is_taken = rows.take(at), rows.take(found), found >= 0
        started_s = np.where(is_taken, jobs["start_s"], np.nan)
        rows["time_s"][at] = np.maximum(started_s - sent["start_s"], 0)
        rows["callee"][at[is_taken]] = jobs["origin"][is_taken]
        if self.is_continuous:
            partitions = known_partitions(sent, jobs, is_taken)
            places = Places(sent["series"], partitions, sent["start_s"])
            messages = Sent(places, started_s, jobs["request_time_s"], delays_s[at])
            ends_s = np.full(len(at), self.end_s)
            late = overdue(messages, ends_s, ends_s)
            rows["time_s"][at[late.at]] = late.waits_s


def field_of(timeline: Timeline, field: str, origins: Array) -> Array:
    """Look up a field, such as ``host``, for each process code in `origins`; -1 gives ''."""
    return np.array([*(getattr(each, field) for each in timeline.origins), ""])[origins]
