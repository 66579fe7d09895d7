"""The `SpanSamples` of ClickHouse, which counts and selects spans on the server."""

# ruff: noqa: S608  # statements contain only our own names, numbers and hex digits

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from threading import Lock
from time import monotonic
from typing import Final, cast, final

import pyarrow as pa
from sqlglot import exp
from typing_extensions import override

from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities import window_sample as rule
from zerostate.stack.store.capabilities.span_samples import BUCKETS, message_spans
from zerostate.stack.store.clickhouse.conditions import ended_since
from zerostate.stack.store.clickhouse.failed_traces import failed_traces_of
from zerostate.stack.store.clickhouse.fields import KIND, to_clickhouse_sql
from zerostate.stack.store.clickhouse.intervals import (
    Intervals,
    around,
    covers,
    started_in,
)
from zerostate.stack.store.clickhouse.metrics import FAILED, MINUTE
from zerostate.stack.store.clickhouse.minutes import SETTLE_S
from zerostate.stack.store.clickhouse.schema import TRACES
from zerostate.stack.store.clickhouse.span_reading import read_spans
from zerostate.stack.store.clickhouse.table import ClickHouseBackend
from zerostate.stack.store.clickhouse.views import MINUTES
from zerostate.stack.store.queries.backend import BackendSnapshot
from zerostate.stack.store.queries.span_samples import Run, SqlSamples
from zerostate.stack.traceql.parser import condition_of
from zerostate.trace_analysis.reading.columns.spans import Spans
from zerostate.trace_analysis.reading.roles import ID_IN_NAME
from zerostate.trace_analysis.reading.signs import Sign

_RECOUNTED_ROWS_PER_S: Final = 10**6
"""Limits how often the entire table is counted. The server is about 100 times as fast."""

_RECENT_MINUTES: Final = 5
"""Without views, new rows are first looked for in this many minutes before the present."""

_START: Final = "toUnixTimestamp64Nano(Timestamp)"
_IS_ROOT: Final = "(ParentSpanId = '')"
_IS_ENTRY: Final = f"({_IS_ROOT} OR {KIND} IN {rule.ENTRY_KINDS})"
_ID_IN_NAME: Final = exp.convert(ID_IN_NAME).sql("clickhouse")


@final
class ClickHouseSamples(SqlSamples):
    def __init__(self, run: Run) -> None:
        super().__init__(run)
        self._lock = Lock()
        self._counts: dict[int, int] = {}
        self._polled_s = 0
        """The server's time at the last poll."""
        self._recount_at_s = 0.0

    @override
    async def minute_counts(self) -> Mapping[int, int]:
        return await self._query(self._poll)

    def _poll(self, snapshot: BackendSnapshot) -> Mapping[int, int]:
        """Count the minutes that may have changed, and all if the total disagrees.

        The sums in `MINUTES` only locate changes: they precede the visibility of an insert,
        and neither expiry nor deletions lower them.
        """
        backend = cast("ClickHouseBackend", snapshot)
        total = f"SELECT count() FROM {backend.schema.table(TRACES)}"
        with self._lock:
            changed = "[]"
            if backend.views.exist and self._polled_s:
                changed = f"""(SELECT groupUniqArray(Minute) FROM {backend.schema.table(MINUTES)}
                    WHERE Changed >= {self._polled_s - SETTLE_S})"""
            [(now_s, rows_before, minutes)] = backend.client.rows(
                f"SELECT toUnixTimestamp(now()), ({total}), {changed}",
                backend.deadline_s,
            )
            counts, intervals = self._counts, around(minutes)
            if not backend.views.exist and rows_before != sum(counts.values()):
                intervals = [(now_s // 60 - _RECENT_MINUTES, now_s // 60 + 1)]
            if intervals:
                counts = {
                    at: n for at, n in counts.items() if not covers(intervals, at)
                }
                counts |= _count(backend, intervals)
            counted = sum(counts.values())
            if counted != rows_before and monotonic() >= self._recount_at_s:
                [(rows_after,)] = backend.client.rows(total, backend.deadline_s)
                if not rows_before <= counted <= rows_after:
                    counts = _count(backend, [(0, 2**63 // MINUTE_NS)])
                    self._recount_at_s = (
                        monotonic() + rows_after // _RECOUNTED_ROWS_PER_S
                    )
            self._polled_s = now_s
            if counts != self._counts:
                self._counts = counts
            return self._counts

    @override
    def read_failures(
        self, sign: Sign, starts_ns: range, snapshot: BackendSnapshot
    ) -> Iterator[pa.Table]:
        return failed_traces_of(sign, starts_ns, snapshot)

    @override
    def read_traces(
        self, trace_ids: Sequence[bytes], snapshot: BackendSnapshot
    ) -> Spans:
        backend = cast("ClickHouseBackend", snapshot)
        return read_spans(backend.of_traces(trace_ids))

    @override
    def read_range(
        self, first_ns: int, last_ns: int, buckets: int, snapshot: BackendSnapshot
    ) -> Spans:
        backend = cast("ClickHouseBackend", snapshot)
        spans = backend.select_range(first_ns, last_ns, None)
        is_sampled = exp.Var(this=f"{_bucket_sql('TraceId')} < {buckets}")
        return read_spans(replace(spans, condition=spans.condition.and_(is_sampled)))

    @override
    def read_messages(
        self,
        first_ns: int,
        last_ns: int,
        names: Sequence[str],
        snapshot: BackendSnapshot,
    ) -> Spans:
        backend = cast("ClickHouseBackend", snapshot)
        is_message = condition_of(message_spans(names))
        return read_spans(backend.select_range(first_ns, last_ns, is_message))

    @override
    def read_window(
        self, first_ns: int, last_ns: int, snapshot: BackendSnapshot
    ) -> Spans:
        backend = cast("ClickHouseBackend", snapshot)
        spans = backend.select_range(max(0, first_ns - rule.LOOKBACK_NS), last_ns, None)
        window = spans.condition.and_(ended_since(first_ns))
        source = f"{backend.schema.table(TRACES)} WHERE {to_clickhouse_sql(window)}"
        step = f"if({_START} < {first_ns}, -1, intDiv({_START}, {rule.STEP_NS}))"
        steps = backend.client.rows(
            f"""SELECT step, sumIf(spans, spans <= {rule.STEP_SPANS}),
                groupArrayIf(trace, spans > {rule.STEP_SPANS})
            FROM (SELECT {step} AS step, cityHash64(TraceId) AS trace, count() AS spans
                FROM {source} GROUP BY step, trace) GROUP BY step""",
            backend.deadline_s,
        )
        cut = [(at, trace) for at, _, traces in steps for trace in traces]
        is_huge = f"cityHash64(TraceId) IN {[*{t for _, t in cut}]}" if cut else "false"
        factor = "1"
        if any(count > rule.STEP_SPANS for _, count, _ in steps):
            kept = _kept_traces_sql(f"{source} AND NOT ({is_huge})", step)
            factor = f"transform(TraceId, (({kept}) AS kept).1, kept.2, toUInt32(0))"
        if cut:
            is_cut = f"({step}, cityHash64(TraceId)) IN {cut}"
            key = f"cityHash64(TraceId, SpanId, {step})"
            notable = f"""SELECT {key} FROM {source} AND {is_cut} AND ({_IS_ENTRY} OR {FAILED})
                ORDER BY {_IS_ROOT} DESC, {_IS_ENTRY} DESC, SpanId
                LIMIT {rule.MAX_HUGE_TRACE_SPANS} BY TraceId, {step}, {FAILED}"""
            factor = f"if({is_huge}, NOT ({is_cut}) OR {key} GLOBAL IN ({notable}), {factor})"
        sample = replace(
            spans,
            condition=window.and_(exp.column("sample_factor") > 0),
            extra=f", {factor} AS sample_factor",
        )
        steps_s = sorted({at * rule.STEP_S for at, _ in cut if at >= 0})
        weighted = read_spans(sample, "sample_factor")
        return weighted._replace(cut_steps_s=steps_s, is_sample=factor != "1")


def _count(backend: ClickHouseBackend, minutes: Intervals) -> dict[int, int]:
    statement = f"""SELECT {MINUTE} AS minute, count() FROM {backend.schema.table(TRACES)}
        WHERE {started_in(minutes)} GROUP BY minute"""
    return dict(backend.client.rows(statement, backend.deadline_s))


def _bucket_sql(hex_id: str) -> str:
    return f"reinterpretAsUInt16(reverse(unhex(right({hex_id}, 4))))"


def _kept_traces_sql(source: str, step: str) -> str:
    """Return SQL for two arrays: the traces that `window_sample` keeps, and their factors."""
    group = "OVER (PARTITION BY step, service, failed, entry)"
    strata = f"""
        SELECT {step} AS step, ServiceName AS service, {FAILED} AS failed, {_IS_ENTRY} AS entry,
            count() AS size, groupArray(TraceId) AS traces
        FROM {source} GROUP BY step, service, failed, entry,
            if(entry, replaceRegexpAll(SpanName, {_ID_IN_NAME}, '\\\\1?'), '')"""
    pooled = f"""
        SELECT *, count() {group} > {rule.MAX_OPERATIONS}
            AND size * {rule.MAX_OPERATIONS} < sum(size) {group} AS is_pooled
        FROM ({strata})"""
    ranked = f"""
        SELECT step, traces, ceil(log2(if(is_pooled, sumIf(size, is_pooled) {group}, size)))
            - if(failed, {rule.FAILED_RANKS}, 0) AS stratum_rank
        FROM ({pooled})"""
    parts = f"""
        SELECT step, trace, min(stratum_rank) AS part_rank, count() AS spans
        FROM ({ranked}) ARRAY JOIN traces AS trace GROUP BY step, trace"""
    quotas = f"""
        SELECT step, groupArray((trace, part_rank)) AS parts,
            {rule.MIN_QUOTA} + arrayCount(expected -> expected <= {rule.STEP_SPANS}, sumForEach(
                arrayMap(each -> spans * exp2(least(each - part_rank, 0)),
                    range({rule.MIN_QUOTA + 1}, {rule.MAX_RANK})))) AS step_quota
        FROM ({parts}) GROUP BY step"""
    factors = f"""
        SELECT part.1 AS id, toUInt32(exp2(min((step < 0,
            least(greatest(part.2 - step_quota, 0), {rule.BUCKET_BITS}))).2)) AS factor
        FROM ({quotas}) ARRAY JOIN parts AS part GROUP BY id"""
    return f"""
        SELECT (groupArray(id), groupArray(factor)) FROM ({factors})
        WHERE {_bucket_sql("id")} * factor < {BUCKETS}"""
