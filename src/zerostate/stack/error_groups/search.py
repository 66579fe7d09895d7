"""The failed traces of a time range, each attributed to a diagnosed trace of its shape.

The `listing` has every failed trace with its shape; see `failure_shapes`. Only a few traces
of each shape are loaded, so a burst neither hides other errors nor takes longer.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple, final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.errors import TraceNotFoundError
from zerostate.stack.derived.feed import FeedState
from zerostate.stack.error_groups.failed_traces import (
    attributed,
    occurrences,
    representatives,
    unlisted,
)
from zerostate.stack.error_groups.failures import Failures, Mark, has_mark
from zerostate.stack.error_groups.listing import FailureListing
from zerostate.stack.error_groups.logged_errors import (
    MAX_LOADED_SHAPES,
    NO_RECORDS,
    Listing,
    LoggedErrors,
    unexplained,
    with_logged_shapes,
)
from zerostate.stack.error_groups.origin import ErrorDiagnoser, TraceError
from zerostate.stack.error_groups.signature import Failure, user_hash
from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.selection.fitting import (
    MAX_READ_SPANS,
    fitting_traces,
    in_batches,
    within_budget,
)
from zerostate.stack.selection.window import Window
from zerostate.stack.store import LogReader, Reader, Trace
from zerostate.stack.store.aggregates.failure_shapes import (
    user_of,
)
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS, minutes_of
from zerostate.stack.store.capabilities.analysis import (
    TraceSize,
)
from zerostate.stack.store.context.result_memory import TooManySpansError, attempt
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.incidents.shared.isolation import Problems
from zerostate.trace_analysis.reading.tables.conventions import first_text

MAX_EXACT_TRACES: Final = 100
"""Up to this many failed traces are all diagnosed."""

MAX_DIAGNOSED_TRACES: Final = 400
"""The traces that a search loads while somebody waits, or while more are arriving."""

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

_DIAGNOSIS: Final = "the diagnosis of an error"
"""If it raises an exception, the cause stays unknown, and the other errors are still found."""


class Part(NamedTuple):
    """A time range whose failures are attributed only to its own traces and records.

    Attributes:
        earlier: The result of its last search, whose diagnoses are reused.
        since_ns: The traces that failed before this time have not changed since then.
        effort: The factor of `MAX_DIAGNOSED_TRACES`.
        has_new_records: Whether errors have been logged since its last search.
    """

    start_ns: int
    end_ns: int
    earlier: Failures = Failures()
    since_ns: int = 0
    effort: int = 1
    has_new_records: bool = True

    def may_revise(self, failure: Failure) -> bool:
        """Return whether the diagnosis of an unchanged trace may be outdated."""
        is_call = failure.signature.kind == SpanKind.CLIENT
        return failure.is_provisional and (is_call or self.has_new_records)


@final
class FailureSearch:
    def __init__(self, reader: Reader, logs: LogReader | None) -> None:
        self._reader, self._logs = reader, logs
        self._analysis = reader.analysis
        self.listing: Final = FailureListing(reader.samples)
        self._logged = LoggedErrors(logs)
        self._problems = Problems()
        self._diagnosers: dict[tuple[int, int], ErrorDiagnoser] = {}

    async def search(self, window: Window) -> Failures:
        whole = Part(window.requested_start_ns, window.end_ns)
        [failures] = await self.search_parts([whole])
        return failures.in_environment(window.environment)

    async def search_parts(
        self, parts: Sequence[Part], state: FeedState | None = None
    ) -> list[Failures]:
        """Return the failures of each of some ascending parts, with the queries of one search.

        With a `state`, the parts must consist of whole minutes, and the store is not asked for
        what they are known to lack. The result is empty if several parts are too many for one search.
        """
        times_ns = range(parts[0].start_ns, parts[-1].end_ns)
        table, is_truncated = await self.listing.traces(
            times_ns, state, SEARCH_TIMEOUT_S
        )
        logged = NO_RECORDS
        if state is None or _has_exceptions(times_ns, state):
            timeout_s = SEARCH_TIMEOUT_S * _LOG_TIME_RATIO
            logged = await self._logged.listing(times_ns, timeout_s)
        if len(logged.table):
            table = await asyncio.to_thread(with_logged_shapes, table, logged.table)
        # The listing has only the first and the last failed span of a trace.
        is_cut = is_truncated or logged.is_truncated or _skips_a_part(table, parts)
        if is_cut and len(parts) > 1:
            return []
        drafts = await asyncio.to_thread(lambda: [_Draft(e, table) for e in parts])
        diagnoser = self._diagnoser(times_ns.stop)
        await self._diagnose_drafts(diagnoser, drafts)
        extra = await self._unlisted(diagnoser, times_ns, table) if is_truncated else []
        records = logged.table
        if len(logged.table):
            # Whether the traces of older records failed is unknown.
            since_ns = min(table["last_ns"][-1:].to_pylist() or [times_ns.stop])
            since_ns *= is_truncated
            rest = await asyncio.to_thread(unexplained, logged.table, table, since_ns)
            rest = await self._outside_cut_traces(times_ns, rest, state)
            logged = Listing(rest, logged.is_truncated or is_truncated)
        found = []
        for draft in drafts:
            traces = await asyncio.to_thread(
                draft.result, records, is_truncated=is_truncated
            )
            others = unlisted(extra), await self._search_logs(draft.part, logged)
            joined = await asyncio.to_thread(Failures.join, [traces, *others])
            found.append(await asyncio.to_thread(joined.without_echoes))
        return found

    def _diagnoser(self, end_ns: int) -> ErrorDiagnoser:
        """Repeated searches share the service at each address, whose lookup is slow."""
        key = self._analysis.generation, end_ns
        if key not in self._diagnosers:
            # The searches of an older slot must not displace that of the current one.
            newest = sorted(e for e in self._diagnosers if e[0] == key[0])[-1:]
            self._diagnosers = {each: self._diagnosers[each] for each in newest}
            self._diagnosers[key] = ErrorDiagnoser(self._logs, self._reader)
        return self._diagnosers[key]

    async def stack_trace(self, failure: Failure) -> str:
        """Load the stack trace of a failure; empty if it has none or is no longer stored."""
        cause = None
        if failure.impact == "logged":
            service = failure.signature.service.name
            causes = await self._logged.records_at(service, failure.start_ns)
            own = (c for c in causes if Failure.of(c).group_id == failure.group_id)
            cause = next(own, None)
        else:
            with suppress(TraceNotFoundError):
                diagnoser = ErrorDiagnoser(self._logs, self._reader)
                cause = await diagnoser.diagnose(failure.trace_id)
        return first_text(cause.exception, "exception.stacktrace") if cause else ""

    async def _outside_cut_traces(
        self, times_ns: range, logged: pa.Table, state: FeedState | None
    ) -> pa.Table:
        """Omit the records of traces whose failed spans start just outside a range.

        Otherwise they would form a group that no wider range has.
        """
        start_ns, end_ns = times_ns.start, times_ns.stop
        traced_ns = logged.filter(pc.field("trace_id") != b"")["time_ns"].to_numpy()
        margins_ns = []
        if (traced_ns < start_ns + MAX_CUT_NS).any():
            margins_ns.append(range(max(0, start_ns - MAX_CUT_NS), start_ns))
        if (traced_ns >= end_ns - MAX_CUT_NS).any():
            margins_ns.append(range(end_ns, end_ns + MAX_CUT_NS))
        for margin_ns in filter(None, margins_ns):
            failed, _ = await self.listing.traces(margin_ns, state, SEARCH_TIMEOUT_S)
            is_cut = pc.is_in(logged["trace_id"], failed["trace_id"].combine_chunks())
            logged = logged.filter(pc.invert(is_cut))
        return logged

    async def _search_logs(self, part: Part, logged: Listing) -> Failures:
        table, earlier = _records_in(part, logged.table), part.earlier
        if not (len(table) or logged.is_truncated):
            return Failures()
        is_known = has_mark(earlier.rows, Mark.LOGGED)
        is_known &= has_mark(earlier.rows, Mark.DIAGNOSED)
        known = {int(e["shape"]): earlier.failure(e) for e in earlier.rows[is_known]}
        ordered = await asyncio.to_thread(
            representatives, table, np.zeros(len(table), bool), 1
        )
        chosen: list[int] = ordered[:MAX_LOADED_SHAPES].tolist()
        by_row: dict[int, Failure] = {}
        for row in chosen:
            with self._problems.isolate(_DIAGNOSIS):
                by_row |= await self._logged.diagnose(table, [row], known)
        for name in ("first_ns", "last_ns"):
            table = table.append_column(name, table["time_ns"])
        table = table.append_column("weight", [np.ones(len(table))])
        rows = await asyncio.to_thread(occurrences, table)
        rows["marks"] = Mark.LOGGED
        failures = await asyncio.to_thread(
            attributed, table, rows, by_row, chosen, is_truncated=logged.is_truncated
        )
        return failures._replace(has_log_gap=failures.has_gap)

    async def _diagnose_drafts(
        self, diagnoser: ErrorDiagnoser, drafts: Sequence["_Draft"]
    ) -> None:
        ids = list(dict.fromkeys(key for each in drafts for key in each.open_rows))
        sizes = await self._analysis.sizes(ids) if ids else {}
        wanted: dict[bytes, TraceSize] = {}
        # Newest first, because an address that is resolved also serves the earlier calls.
        for draft in reversed(drafts):
            wanted |= _loadable(draft.changed_traces(sizes), sizes)
        failures = await self._diagnose(diagnoser, wanted)
        for draft in drafts:
            own = draft.open_rows.items()
            draft.by_row |= {row: failures[key] for key, row in own if key in failures}

    async def _unlisted(
        self, diagnoser: ErrorDiagnoser, times_ns: range, table: pa.Table
    ) -> list[Failure]:
        window = await Window.load(self._reader, (times_ns.start, times_ns.stop))
        ids = await asyncio.to_thread(_exemplars, window, table)
        sizes = _loadable(ids, await self._analysis.sizes(ids))
        failures = filter(None, (await self._diagnose(diagnoser, sizes)).values())
        # Rollups have whole minutes, and so exceed the range.
        return [each for each in failures if each.start_ns in times_ns]

    async def _diagnose(
        self, diagnoser: ErrorDiagnoser, sizes: Mapping[bytes, TraceSize]
    ) -> dict[bytes, Failure | None]:
        """Diagnose those of the traces that are still stored, and that can be loaded."""
        failures: dict[bytes, Failure | None] = {}
        for batch in in_batches(sizes):
            diagnoser.records.forget()
            with attempt(keep=False):
                small = [e for e in batch if sizes[e].span_count <= MAX_READ_SPANS]
                traces = await fitting_traces(self._analysis, small)
                with self._problems.isolate(_DIAGNOSIS):
                    await asyncio.to_thread(
                        diagnoser.addresses.observe, traces.values()
                    )
                unlogged = await self._logged.unlogged(list(traces))
                causes = {}
                for key in batch:
                    unloadable = suppress(TraceNotFoundError, TooManySpansError)
                    with (
                        self._problems.isolate(_DIAGNOSIS),
                        unloadable,
                        attempt(keep=False),
                    ):
                        causes[key] = await (
                            diagnoser.diagnose_loaded(
                                traces[key], reads_logs=key not in unlogged
                            )
                            if key in traces
                            else diagnoser.diagnose(key)
                        )
                failures |= await asyncio.to_thread(
                    _failures_of, causes, traces, self._problems
                )
        return failures


@final
class _Draft:
    """The failed traces of a part, while they are being diagnosed.

    Attributes:
        by_row: The diagnoses so far.
        open_rows: The row of each chosen trace that is new or may have changed.
    """

    def __init__(self, part: Part, listed: pa.Table) -> None:
        self.part: Final = part
        first_ns, last_ns = listed["first_ns"].to_numpy(), listed["last_ns"].to_numpy()
        table = listed.filter((first_ns < part.end_ns) & (last_ns >= part.start_ns))
        self._table, self._rows = table, occurrences(table)
        self._known = self._earlier_diagnoses()
        is_known = np.zeros(len(table), bool)
        is_known[list(self._known)] = True
        samples = MAX_EXACT_TRACES if len(table) <= MAX_EXACT_TRACES else SHAPE_SAMPLES
        ordered = representatives(table, is_known, samples)
        loads = np.cumsum(~is_known[ordered])
        is_chosen = is_known[ordered] | (loads <= MAX_DIAGNOSED_TRACES * part.effort)
        self._chosen: list[int] = ordered[is_chosen].tolist()
        is_settled = is_known & (self._rows["last_ns"] < part.since_ns)
        self.by_row = {row: self._known[row] for row in self._chosen if is_settled[row]}
        self.open_rows: dict[bytes, int] = {
            self._rows["trace_id"][row].tobytes(): row
            for row in self._chosen
            if not is_settled[row]
        }

    def _earlier_diagnoses(self) -> dict[int, Failure | None]:
        """Return those of the traces whose shape is the same, and copy their earlier sizes."""
        earlier, rows = self.part.earlier, self._rows
        old = earlier.rows[~has_mark(earlier.rows, Mark.LOGGED)]
        old = old[has_mark(old, Mark.DIAGNOSED)]
        ids = pa.array(old["trace_id"].tolist(), pa.binary())
        found = pc.index_in(self._table["trace_id"], ids).fill_null(-1).to_numpy()
        at = np.flatnonzero(found >= 0)
        at = at[old["shape"][found[at]] == rows["shape"][at]]
        old = old[found[at]]
        for name in TraceSize._fields:
            rows[name][at] = old[name]
        return {
            row: earlier.failure(each) if each["cause"] >= 0 else None
            for row, each in zip(at.tolist(), old, strict=True)
        }

    def changed_traces(self, sizes: Mapping[bytes, TraceSize]) -> list[bytes]:
        """Return the traces to load, and reuse the diagnoses of the others."""
        changed, stored = [], self._rows[list(TraceSize._fields)]
        for key, row in self.open_rows.items():
            if key not in sizes:
                continue
            failure = self._known.get(row)
            is_same = row in self._known and stored[row].item() == sizes[key]
            if is_same and not (failure and self.part.may_revise(failure)):
                self.by_row[row] = failure
            else:
                stored[row] = sizes[key]
                changed.append(key)
        return changed

    def result(self, records: pa.Table, *, is_truncated: bool) -> Failures:
        own_ids = _records_in(self.part, records)["trace_id"].combine_chunks()
        has_record = pc.is_in(self._table["trace_id"], own_ids).to_numpy()
        for row, failure in self.by_row.items():
            if failure and failure.is_from_log and not has_record[row]:
                self._rows["marks"][row] |= int(Mark.QUOTES_OTHER_LOG)
        by_row = dict(sorted(self.by_row.items()))
        return attributed(
            self._table, self._rows, by_row, self._chosen, is_truncated=is_truncated
        )


def _has_exceptions(times_ns: range, state: FeedState) -> bool:
    entries = map(state.entries.get, minutes_of(times_ns.start, times_ns.stop))
    return any(each and each.exceptions for each in entries)


def _records_in(part: Part, records: pa.Table) -> pa.Table:
    times_ns = records["time_ns"].to_numpy()
    return records.filter((times_ns >= part.start_ns) & (times_ns < part.end_ns))


def _skips_a_part(table: pa.Table, parts: Sequence[Part]) -> bool:
    first_ns, last_ns = table["first_ns"].to_numpy(), table["last_ns"].to_numpy()
    return any(((first_ns < e.start_ns) & (last_ns >= e.end_ns)).any() for e in parts)


def _loadable(
    trace_ids: Sequence[bytes], sizes: Mapping[bytes, TraceSize]
) -> dict[bytes, TraceSize]:
    stored = [key for key in trace_ids if key in sizes]
    large = [key for key in stored if sizes[key].span_count > MAX_READ_SPANS]
    small = (key for key in stored if sizes[key].span_count <= MAX_READ_SPANS)
    chosen = within_budget(small, sizes, _MAX_LOADED_SPANS)
    return chosen | {key: sizes[key] for key in large[:_MAX_LARGE_TRACES]}


def _failures_of(
    causes: Mapping[bytes, TraceError | None],
    traces: Mapping[bytes, Trace],
    problems: Problems,
) -> dict[bytes, Failure | None]:
    failures: dict[bytes, Failure | None] = {}
    for key, cause in causes.items():
        if cause is None or cause.is_rejection:
            failures[key] = None
            continue
        with problems.isolate(_DIAGNOSIS):
            rows = traces[key].spans if key in traces else (cause.row,)
            failed = [row for row in rows if row.span.status.code == StatusCode.ERROR]
            names = {Service.of(row.origin.resource).environment for row in failed}
            failure = Failure.of(cause)
            environments = tuple(sorted({failure.environment, *names}))
            user = user_hash(user_of(failed) or user_of(rows))
            failures[key] = failure._replace(environments=environments, user=user)
    return failures


def _exemplars(window: Window, table: pa.Table) -> list[bytes]:
    """Return a trace of each failing operation, rarest first, unless it is in `table`."""
    failing = [row for row in window.rows if row.status == StatusCode.ERROR]
    failing.sort(key=lambda row: row.durations.weight)
    ids = pa.array(dict.fromkeys(row.slowest.trace_id for row in failing), pa.binary())
    is_listed = pc.is_in(ids, table["trace_id"].combine_chunks())
    others: list[bytes] = ids.filter(pc.invert(is_listed)).to_pylist()
    return others[:MAX_EXEMPLARS]
