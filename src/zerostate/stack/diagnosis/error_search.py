"""The failed traces of a time range, each attributed to a diagnosed trace of its shape.

The store lists every failed trace with its shape; see `failure_shapes`. Only a few traces
of each shape are loaded, so a burst neither hides other errors nor takes longer.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple, final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.clock import Clock
from zerostate.errors import TraceNotFoundError
from zerostate.stack.diagnosis.error_signature import Failure
from zerostate.stack.diagnosis.logged_errors import (
    MAX_LOADED_SHAPES,
    Listing,
    LoggedErrors,
    unexplained,
    with_logged_shapes,
)
from zerostate.stack.diagnosis.trace_cache import TraceCache
from zerostate.stack.diagnosis.trace_sample import (
    MAX_READ_SPANS,
    Window,
    condition_of,
    within_budget,
)
from zerostate.stack.otlp import StatusCode
from zerostate.stack.store import LogReader, Reader
from zerostate.stack.store.aggregates.failure_shapes import LEVELS, SCHEMA
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.queries.analysis import MAX_FAILED_TRACES
from zerostate.stack.store.reader_adapter import adapt_reader
from zerostate.trace_analysis.conventions import first_text

MAX_EXACT_TRACES: Final = 100
"""Up to this many failed traces are all diagnosed."""

MAX_DIAGNOSED_TRACES: Final = 200
SHAPE_SAMPLES: Final = 5

SEARCH_TIMEOUT_S: Final = 15.0
"""Time after which the search ends, having covered the newest part of the window."""

_LOG_TIME_RATIO: Final = 0.5
"""The additional time for the search of log records, relative to that for spans."""

MAX_EXEMPLARS: Final = 30
"""Maximum number of failing operations that a truncated search looks up in the rollups."""

_MAX_LOADED_SPANS: Final = 5 * MAX_READ_SPANS

_MAX_LARGE_TRACES: Final = 10
"""Maximum number of traces that are too large to load and are diagnosed by outline."""

MAX_CUT_NS: Final = 10 * MINUTE_NS
"""The longest time between a log record and the start of a failed span that explains it."""

_FAILED: Final = condition_of("status = error")


class Failures(NamedTuple):
    """The failed traces of a window. Each array has one element per attributed trace.

    An exception that was logged outside a failed trace counts like a trace.

    Attributes:
        owners: The index of the diagnosed trace that represents the trace.
        sampled: The indices of diagnosed traces whose shape has undiagnosed traces.
        undercounted: The indices of diagnosed traces that may represent more traces.
        is_complete: Whether every failed trace in the window was attributed.
        has_gap: Whether a limit kept the search from listing all failures, or from
            loading one that it had chosen to represent a shape.
        has_log_gap: Whether that happened to log records.
    """

    diagnosed: Sequence[Failure]
    owners: np.ndarray
    starts_ns: np.ndarray
    weights: np.ndarray
    sampled: set[int]
    undercounted: set[int]
    is_complete: bool
    has_gap: bool
    has_log_gap: bool = False

    def joined(self, other: "Failures") -> "Failures":
        offset = len(self.diagnosed)
        return Failures(
            [*self.diagnosed, *other.diagnosed],
            np.append(self.owners, other.owners + offset),
            np.append(self.starts_ns, other.starts_ns),
            np.append(self.weights, other.weights),
            self.sampled | {index + offset for index in other.sampled},
            self.undercounted | {index + offset for index in other.undercounted},
            self.is_complete and other.is_complete,
            self.has_gap or other.has_gap,
            self.has_log_gap or other.has_log_gap,
        )


@final
class FailureSearch:
    def __init__(self, reader: Reader, logs: LogReader | None, clock: Clock) -> None:
        self._analysis = adapt_reader(reader).analysis
        self._cache = TraceCache(reader, logs, clock)
        self._logged = LoggedErrors(logs, self._analysis)

    async def search(self, window: Window) -> Failures:
        timeout_s = SEARCH_TIMEOUT_S
        table, is_truncated = SCHEMA.empty_table(), False
        if any(row.status == StatusCode.ERROR for row in window.rows):
            table, is_truncated = await self._analysis.failed_traces(
                window.spans(_FAILED), MAX_FAILED_TRACES, timeout_s
            )
        logged = await self._logged.listing(window, timeout_s * _LOG_TIME_RATIO)
        if len(logged.table):
            table = await asyncio.to_thread(with_logged_shapes, table, logged.table)
        failures = await self._search_traces(
            window, table, logged, is_truncated=is_truncated
        )
        if len(logged.table):
            # Whether the traces of older records failed is unknown.
            since_ns = min(table["last_ns"][-1:].to_pylist() or [window.end_ns])
            since_ns *= is_truncated
            rest = await asyncio.to_thread(unexplained, logged.table, table, since_ns)
            rest = await self._outside_cut_traces(window, rest, timeout_s)
            logged = Listing(rest, logged.is_truncated or is_truncated)
        return failures.joined(await self._search_logs(window, logged))

    async def stack_trace(self, failure: Failure) -> str:
        """Load the stack trace of a failure; empty if it has none or is no longer stored."""
        cause = None
        if failure.impact == "logged":
            service = failure.signature.service.name
            causes = await self._logged.records_at(service, failure.start_ns)
            own = (
                c for c in causes if Failure.of(c).fingerprint == failure.fingerprint
            )
            cause = next(own, None)
        else:
            with suppress(TraceNotFoundError):
                cause = await self._cache.diagnoser.diagnose(failure.trace_id)
        return first_text(cause.exception, "exception.stacktrace") if cause else ""

    async def _outside_cut_traces(
        self, window: Window, logged: pa.Table, timeout_s: float
    ) -> pa.Table:
        """Omit the records of traces whose failed spans start just outside the window.

        Otherwise they would form a group that no wider window has.
        """
        spans, traced = (
            window.spans(_FAILED),
            logged.filter(pc.field("trace_id") != b""),
        )
        times_ns = traced["time_ns"].to_numpy()
        margins = []
        if (times_ns < spans.first_ns + MAX_CUT_NS).any():
            margins.append((max(0, spans.first_ns - MAX_CUT_NS), spans.first_ns))
        if (times_ns + MAX_CUT_NS > spans.last_ns).any():
            margins.append((spans.last_ns, spans.last_ns + MAX_CUT_NS))
        for first_ns, last_ns in margins:
            failed, _ = await self._analysis.failed_traces(
                spans._replace(first_ns=first_ns, last_ns=last_ns),
                MAX_FAILED_TRACES,
                timeout_s,
            )
            is_cut = pc.is_in(logged["trace_id"], failed["trace_id"].combine_chunks())
            logged = logged.filter(pc.invert(is_cut))
        return logged

    async def _search_logs(self, window: Window, logged: Listing) -> Failures:
        table = logged.table
        rows = await asyncio.to_thread(_representatives, table, [], 1)
        chosen: list[int] = rows[:MAX_LOADED_SHAPES].tolist()
        by_row = await self._logged.diagnose(table, chosen)
        table = table.append_column("last_ns", table["time_ns"])
        table = table.append_column("weight", [np.ones(len(table))])
        failures = await asyncio.to_thread(
            _attribute,
            table,
            by_row,
            [],
            is_truncated=logged.is_truncated,
            chosen_rows=chosen,
        )
        # Unlike a trace, a record has the same cause as all others of its shape.
        failures = failures._replace(sampled=set(), has_log_gap=failures.has_gap)
        if not window.environment:
            return failures
        is_wanted = [f.environment == window.environment for f in failures.diagnosed]
        is_kept = np.array(is_wanted, bool)[failures.owners]
        return failures._replace(
            owners=failures.owners[is_kept],
            starts_ns=failures.starts_ns[is_kept],
            weights=failures.weights[is_kept],
        )

    async def _search_traces(
        self, window: Window, table: pa.Table, logged: Listing, *, is_truncated: bool
    ) -> Failures:
        if not len(table) and not is_truncated:
            return _attribute(table, {}, [], is_truncated=is_truncated)
        samples = MAX_EXACT_TRACES if len(table) <= MAX_EXACT_TRACES else SHAPE_SAMPLES
        rows = await asyncio.to_thread(
            _representatives, table, self._cache.trace_ids(), samples
        )
        ids: list[bytes] = table["trace_id"].take(rows).to_pylist()
        extra = []
        if is_truncated:
            extra = await asyncio.to_thread(_exemplars, window, table)
        results = await self._diagnose(window, ids + extra, logged)
        chosen = dict(zip(rows.tolist(), ids, strict=True))
        return await asyncio.to_thread(
            _attribute,
            table,
            {row: results[key] for row, key in chosen.items() if key in results},
            [
                failure
                for failure in map(results.get, extra)
                # Rollups have whole minutes, and so exceed the window.
                if failure and window.start_ns <= failure.start_ns < window.end_ns
            ],
            is_truncated=is_truncated,
            chosen_rows=list(chosen),
        )

    async def _diagnose(
        self, window: Window, trace_ids: Sequence[bytes], logged: Listing
    ) -> dict[bytes, Failure | None]:
        sizes = await self._analysis.sizes(trace_ids)
        large = [
            key
            for key in trace_ids
            if key in sizes and sizes[key].span_count > MAX_READ_SPANS
        ]
        chosen = within_budget(
            (key for key in trace_ids if key not in large), sizes, _MAX_LOADED_SPANS
        )
        chosen |= {key: sizes[key] for key in large[:_MAX_LARGE_TRACES]}
        with_logs = await asyncio.to_thread(logged.traces_among, list(chosen))
        return await self._cache.failures(chosen, with_logs, window.end_ns)


def _ranks(keys: np.ndarray) -> np.ndarray:
    """Return the number of earlier elements that equal each element."""
    order = np.argsort(keys, kind="stable")
    positions = np.arange(len(keys))
    is_first = np.diff(keys[order], prepend=-1) != 0
    ranks = np.empty(len(keys), np.int64)
    ranks[order] = positions - np.maximum.accumulate(positions * is_first)
    return ranks


def _representatives(
    table: pa.Table, cached: Sequence[bytes], samples: int
) -> np.ndarray:
    """Return the rows to diagnose: the newest of each shape, then further samples.

    Shapes take turns with their siblings, so that one with countless variants does
    not displace the others.
    """
    by_operation, by_frames, by_message = (table[name].to_numpy() for name in LEVELS)
    ranks = _ranks(by_message)
    newest = np.flatnonzero(ranks == 0)
    variant = _ranks(by_frames[newest])
    distinct = newest[variant == 0]
    is_cached = pc.is_in(table["trace_id"], pa.array(cached, pa.binary())).to_numpy()
    is_further = (ranks > 0) & (is_cached | (ranks < samples))
    further = np.flatnonzero(is_further)
    further = further[np.argsort(~is_cached[further], kind="stable")]
    turn = _ranks(by_message[further]) + 1
    stages = (
        (distinct, _ranks(by_operation[distinct])),
        (newest[variant > 0], variant[variant > 0]),
        (further[turn < samples], turn[turn < samples]),
    )
    ordered = [rows[np.argsort(turns, kind="stable")] for rows, turns in stages]
    return np.concatenate(ordered)[:MAX_DIAGNOSED_TRACES]


def _exemplars(window: Window, table: pa.Table) -> list[bytes]:
    """Return a trace of each failing operation, rarest first, unless it is in `table`."""
    failing = [row for row in window.rows if row.status == StatusCode.ERROR]
    failing.sort(key=lambda row: row.durations.weight)
    ids = pa.array(dict.fromkeys(row.slowest.trace_id for row in failing), pa.binary())
    is_listed = pc.is_in(ids, table["trace_id"].combine_chunks())
    unlisted: list[bytes] = ids.filter(pc.invert(is_listed)).to_pylist()
    return unlisted[:MAX_EXEMPLARS]


def _attribute(
    table: pa.Table,
    by_row: Mapping[int, Failure | None],
    extra: Sequence[Failure],
    *,
    is_truncated: bool,
    chosen_rows: Sequence[int] = (),
) -> Failures:
    failures = {row: failure for row, failure in by_row.items() if failure}
    rows, diagnosed = np.array(list(failures), np.int64), list(failures.values())
    by_operation, by_frames, by_message = (table[name].to_numpy() for name in LEVELS)
    owners = np.full(len(table), -1)
    owners[rows] = np.arange(len(rows))
    is_open = np.ones(len(table), bool)
    is_open[list(by_row)] = False
    sampled = np.flatnonzero(np.isin(by_message[rows], by_message[is_open]))
    any_message = np.flatnonzero([each.ignores_message for each in diagnosed])
    for shapes, eligible in (
        (by_message, np.arange(len(rows))),
        (by_frames, any_message),
    ):
        ordered = eligible[np.argsort(shapes[rows[eligible]], kind="stable")]
        keys, open_rows = shapes[rows[ordered]], np.flatnonzero(is_open)
        first = keys.searchsorted(shapes[open_rows])
        counts = keys.searchsorted(shapes[open_rows], "right") - first
        matched, first, counts = (a[counts > 0] for a in (open_rows, first, counts))
        # The samples of a shape may have different causes, and then share its traces.
        owners[matched] = ordered[first + _ranks(first) % counts]
        is_open[matched] = False
    # The remaining traces resemble one without a cause, such as that of a cancelled task.
    harmless = [row for row in by_row if row not in failures]
    is_open &= ~np.isin(by_message, by_message[harmless])
    starts_ns = table["last_ns"].to_numpy().copy()
    starts_ns[rows] = [each.start_ns for each in diagnosed]
    undercounted = np.flatnonzero(np.isin(by_operation[rows], by_operation[is_open]))
    known, count = owners >= 0, len(diagnosed) + len(extra)
    return Failures(
        [*diagnosed, *extra],
        np.append(owners[known], np.arange(len(diagnosed), count)),
        np.append(starts_ns[known], np.array([f.start_ns for f in extra], np.uint64)),
        np.append(table["weight"].to_numpy()[known], [f.weight for f in extra]),
        set(sampled.tolist()),
        set(range(count) if is_truncated else undercounted.tolist()),
        not (is_truncated or is_open.any()),
        is_truncated or bool(is_open[list(chosen_rows)].any()),
    )
