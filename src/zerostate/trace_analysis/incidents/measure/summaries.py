"""The histograms from which anomalies are detected, for each operation, callee and time step.

If an upgrade changes the outcomes or names of requests, the stored spans are summarised
again. Summaries whose spans have expired become *obsolete*, and are no baseline for
failures.

Counts include sampling weights. Rare operations share one series. A busy step is
sampled by trace, with a share for each entry operation, so that a batch job cannot
displace a quiet service.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from enum import IntFlag
from typing import Any, Final, NamedTuple, Self

import numpy as np

from zerostate.trace_analysis.incidents.measure.charges import Charges, Series, Signal
from zerostate.trace_analysis.incidents.measure.scales import CALLS, TIME
from zerostate.trace_analysis.incidents.shared.thresholds import MIN_AFFECTED, STEP_S
from zerostate.trace_analysis.reading.columns.arrays import combine, concatenate, encode
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.tables.conventions import DENIED_STATUSES

OTHER_OPERATIONS: Final = "other operations"

_MAX_OPERATIONS: Final = 50
"""Beyond this many in a minute, a service's rare operations share their series, since
names may contain values."""

_MAX_FREQUENT_OPERATIONS: Final = 500


class Flag(IntFlag):
    """The boolean properties of requests, such as failure, that get separate histogram rows."""

    FAILED = 1
    REQUEST_FAILED = 2
    REJECTED = 4
    REQUEST_REJECTED = 8
    IS_ORPHAN = 16
    IS_JOB = 32
    IS_MODEL = 64
    IS_BACKGROUND = 128


CELL: Final = np.dtype(
    [
        ("start_s", "<f8"),
        *((name, "<f4") for name in ("length_s", "weight", "time_s", "request_time_s")),
        *(("calls", "<f4"), ("series", "<i4"), ("count", "<i4")),
        *((name, "u1") for name in ("level", "calls_level", "flags", "is_timed")),
    ]
)
"""The observations of one series and step that have the same levels and flags.

``start_s`` is the start of the first and ``length_s`` the time until the start of the last.
``count`` is their number and ``weight`` their sampling weight. ``time_s``,
``request_time_s`` and ``calls`` are means. ``level`` is the histogram bucket of the time.
"""

DENIED: Final = 255
"""The ``calls_level`` of a cell of `Signal.OWN` whose requests were denied access.

That signal has no use for the field, and all bits of ``flags`` are taken.
"""

MESSAGE: Final = np.dtype(
    [
        *(("span", "<u8"), ("request", "<u8"), ("start_s", "<f8")),
        *((name, "<f4") for name in ("delay_s", "request_time_s", "weight")),
        *(("series", "<i4"), ("partition", "<i2")),
    ]
)
"""The fields of a `CHARGE` of `Signal.QUEUE` or `Signal.RECEIPT` that join the two.

The message is sent or received ``delay_s`` after ``start_s``, the start of its request.
If ``request`` is `DUE`, the row instead has the time at which the message is due.
A negative ``weight`` marks a row of a partial trace, which spares the stored form a field.
"""

DUE: Final = 0

NO_CELLS: Final = np.empty(0, CELL)
NO_MESSAGES: Final = np.empty(0, MESSAGE)


class Summary(NamedTuple):
    """The histograms of a time range (`CELL` rows), its messages (`MESSAGE` rows), and their series."""

    series: Sequence[Series] = ()
    cells: Array = NO_CELLS
    messages: Array = NO_MESSAGES

    @classmethod
    def join(cls, parts: Iterable[Self]) -> Self:
        """Concatenate summaries. Each is copied in turn, so that it can be freed early."""
        series: dict[Series, int] = {}
        cells, messages = bytearray(), bytearray()
        for part in parts:
            codes = encode(part.series, series)
            cells += _renumbered(part.cells, codes)
            messages += _renumbered(part.messages, codes)
        return cls(
            list(series), np.frombuffer(cells, CELL), np.frombuffer(messages, MESSAGE)
        )

    def since(self, first_s: float, end_s: float = math.inf) -> Self:
        """Keep the histogram rows that start in a time range. Adjacent ones are not copied."""
        starts_s = self.cells["start_s"]
        is_inside = (starts_s >= first_s) & (starts_s < end_s)
        first = int(is_inside.argmax()) if len(starts_s) else 0
        adjacent = slice(first, first + np.count_nonzero(is_inside))
        if is_inside[adjacent].all():
            return self._replace(cells=self.cells[adjacent])
        return self._replace(cells=self.cells.compress(is_inside))

    def has_signal(self, *signals: Signal) -> Array:
        """Return a mask of the series that measure one of `signals`, such as calls or queue waits."""
        return np.array([each.signal in signals for each in self.series], bool)

    def coarsened(self, step_s: int) -> Self:
        """Merge the histograms into longer time steps, and drop the messages."""
        return type(self)(self.series, merge_cells(self.cells, step_s))

    def rounded(self) -> Self:
        """Round times down to an eighth of a second, and means by up to 0.4 %, to save space."""
        cells = self.cells.copy()
        last_s = np.floor(last_starts_s(cells) * 8) / 8
        cells["start_s"] = np.floor(cells["start_s"] * 8) / 8
        cells["length_s"] = last_s - cells["start_s"]
        for name in ("time_s", "request_time_s"):
            fractions, exponents = np.frexp(cells[name])
            cells[name] = np.ldexp(np.round(fractions * 256) / 256, exponents)
        return self._replace(cells=cells)

    def split(self, length_s: int) -> Iterator[tuple[int, Self]]:
        """Divide the histograms into equal time ranges, and yield each non-empty one with its number.

        The rows are in a canonical order, so equal contents give equal bytes.
        """
        order = sorted(range(len(self.series)), key=self.series.__getitem__)
        ranks = np.argsort(order)
        parts: defaultdict[int, list[Array]] = defaultdict(
            lambda: [NO_CELLS, NO_MESSAGES]
        )
        sorting = (
            (self.cells, ("level", "calls_level", "flags")),
            (self.messages, ("span",)),
        )
        for kind, (unsorted, keys) in enumerate(sorting):
            rows = unsorted.copy()
            rows["series"] = ranks[rows["series"]]
            rows = rows.take(
                np.lexsort([rows[k] for k in (*keys, "series", "start_s")])
            )
            numbers, firsts = np.unique(rows["start_s"] // length_s, return_index=True)
            for number, own in zip(numbers, np.split(rows, firsts[1:]), strict=False):
                parts[int(number)][kind] = own
        for number, (cells, messages) in sorted(parts.items()):
            used = np.union1d(cells["series"], messages["series"])
            for rows in filter(len, (cells, messages)):
                rows["series"] = np.searchsorted(used, rows["series"])
            series = [self.series[order[rank]] for rank in used.tolist()]
            yield number, type(self)(series, cells, messages)


def _renumbered(rows: Array, codes: Array) -> bytearray:
    """Return the bytes of rows, with each series replaced by its entry in `codes`."""
    data = bytearray(rows.tobytes())
    if data:
        copy: Array = np.frombuffer(data, rows.dtype)
        copy["series"] = codes[rows["series"]]
    return data


def has_flag(cells: Array, flags: Flag) -> Array:
    return np.asarray(cells["flags"] & int(flags) != 0)


def last_starts_s(cells: Array) -> Array:
    return np.asarray(cells["start_s"] + cells["length_s"])


def merge_cells(cells: Array, step_s: float) -> Array:
    """Add up the histogram rows that have the same series, time step, buckets and flags."""
    if not len(cells):
        return cells
    steps = (cells["start_s"] // step_s).astype(np.int64)
    keys = ("series", "level", "calls_level", "flags", "is_timed")
    firsts, groups = combine(steps - steps.min(), *(cells[key] for key in keys))
    merged = cells.take(firsts)
    first_s, last_s = merged["start_s"].copy(), merged["start_s"].copy()
    np.minimum.at(first_s, groups, cells["start_s"])
    np.maximum.at(last_s, groups, last_starts_s(cells))
    merged["start_s"], merged["length_s"] = first_s, last_s - first_s
    weights = cells["weight"].astype(float)
    merged["weight"] = totals = np.bincount(groups, weights)
    merged["count"] = np.bincount(groups, cells["count"])
    for name in ("time_s", "request_time_s", "calls"):
        merged[name] = np.bincount(groups, weights * cells[name]) / totals
    return merged


def cells_of(rows: Array) -> Array:
    """Convert each measurement of a request (a `CHARGE` row) to a histogram row with a count of one."""
    cells = np.zeros(len(rows), CELL)
    for name in ("series", "weight", "request_time_s", "calls"):
        cells[name] = rows[name]
    times_s = np.nan_to_num(rows["time_s"])
    cells["start_s"], cells["count"] = rows["request_start_s"], 1
    cells["time_s"], cells["is_timed"] = times_s, ~np.isnan(rows["time_s"])
    cells["level"], cells["calls_level"] = (
        TIME.level(times_s),
        CALLS.level(rows["calls"]),
    )
    flags = np.zeros(len(rows), np.uint8)
    for name, flag in Flag.__members__.items():
        flags[rows[name.lower()]] |= int(flag)
    cells["flags"] = flags
    return cells


def as_requests(own: Array) -> Array:
    """Convert measurements of a service's own code to the duration and outcome of entire requests."""
    rows = own.copy()
    rows["time_s"] = np.where(own["is_open_ended"], np.nan, own["request_time_s"])
    rows["failed"] = own["request_failed"]
    return rows


def summarise(charges: Charges) -> Summary:
    """Build the histograms of entire minutes from per-request measurements, without queue waits.

    `messages.with_queue_cells` adds those.
    """
    series = {each: code for code, each in enumerate(charges.series)}
    rows = charges.rows
    is_own = charges.has_signal(Signal.OWN)
    is_message = charges.has_signal(Signal.QUEUE) | charges.has_signal(Signal.RECEIPT)

    def renamed(own: Array, **fields: Any) -> Array:  # noqa: ANN401  # those of `Series`
        codes, groups = np.unique(own["series"], return_inverse=True)
        known = list(series)
        new = (known[code]._replace(**fields) for code in codes.tolist())
        own["series"] = encode(new, series)[groups]
        return own

    requests = renamed(as_requests(rows[is_own]), signal=Signal.REQUEST)
    orphans = rows[is_own & rows["is_orphan"]]
    # One request that never ends may leave many spans behind.
    orphans = orphans.take(np.lexsort((orphans["span"], orphans["request_start_s"])))
    minutes = (orphans["request_start_s"] // 60).astype(np.uint64)
    keys = orphans["trace_low"] ^ (orphans["trace_high"] + minutes)
    orphans = orphans.take(np.unique(keys, return_index=True)[1])
    orphans = renamed(orphans, signal=Signal.UNFINISHED, operation="")
    steps = rows[~is_message]
    cells = cells_of(steps)
    is_denial = np.array([e.error in DENIED_STATUSES for e in charges.labels], bool)
    rejected = np.flatnonzero(steps["rejected"])
    cells["calls_level"][rejected[is_denial[steps["label"][rejected]]]] = DENIED
    cells = concatenate([cells, cells_of(requests), cells_of(orphans)])
    messages = np.zeros(np.count_nonzero(is_message), MESSAGE)
    for name in set(MESSAGE.names or ()) - {"delay_s"}:
        messages[name] = rows[name][is_message]
    messages["weight"][rows["is_partial"][is_message]] *= -1
    messages["delay_s"] = messages["start_s"] - rows["request_start_s"][is_message]
    messages["start_s"] = rows["request_start_s"][is_message]
    is_scheduled = rows["is_scheduled"][is_message]
    due = messages[is_scheduled]
    due["request"] = DUE
    due["delay_s"] += rows["due_in_s"][is_message][is_scheduled]
    return Summary(
        list(series), merge_cells(cells, STEP_S), concatenate([messages, due])
    )


def with_shared_operations(charges: Charges) -> Charges:
    """Move the rows of rare operations to `OTHER_OPERATIONS`, where there are too many."""
    known, rows = charges.series, charges.rows
    operations = encode((each[:3] for each in known), {})[rows["series"]]
    if operations.max(initial=0) < _MAX_OPERATIONS:
        return charges
    minutes = (rows["request_start_s"] // 60).astype(np.int64)
    firsts, groups = combine(minutes - minutes.min(), operations)
    counts = np.bincount(groups, charges.has_signal(Signal.OWN))
    services = encode((each[:2] for each in known), {})[rows["series"][firsts]]
    _, owners = combine(minutes[firsts] - minutes.min(), services)
    is_rare = (counts < MIN_AFFECTED) & (np.bincount(owners)[owners] > _MAX_OPERATIONS)
    # If even the frequent names are too many, only the most frequent ones remain.
    for owner in np.flatnonzero(np.bincount(owners) > _MAX_FREQUENT_OPERATIONS):
        limit = np.sort(counts[owners == owner])[-_MAX_FREQUENT_OPERATIONS]
        is_rare |= (owners == owner) & (counts <= limit)
    series = {each: code for code, each in enumerate(known)}
    shared = encode((e._replace(operation=OTHER_OPERATIONS) for e in known), series)
    rows = rows.copy()
    rows["series"] = np.where(is_rare[groups], shared[rows["series"]], rows["series"])
    return replace(charges, rows=rows, series=list(series)).compacted()
