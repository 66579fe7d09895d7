"""The `MetricBackend` of the embedded store."""

import json
from collections.abc import Mapping, Sequence
from functools import cache, lru_cache, partial
from time import monotonic
from typing import Any, Final, final

import pyarrow as pa
from sqlglot import exp, parse_one

from zerostate.stack.otlp import Attributes
from zerostate.stack.otlp.metric_points import CUMULATIVE, DELTA, NO_RECORDED_VALUE
from zerostate.stack.store.metrics.contract import (
    EXEMPLARS,
    MAX_LISTED_METRICS,
    MAX_QUERY_SERIES,
    NEIGHBOURS,
    POINTS,
    MetricInfo,
    Samples,
    Selection,
    TimeSeries,
    check_size,
    kind_of,
)
from zerostate.stack.store.model.attribute_text import attribute_text
from zerostate.stack.store.model.json_text import (
    attributes_from_text,
    resource_from_text,
)
from zerostate.stack.store.model.records import DEFAULT_TIMEOUT_S, Operation
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.store.queries.backend import SPANS
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.substore import Substore
from zerostate.stack.store.segments.write.signal import DATA_POINTS

_METRIC: Final = '"type", temporality, is_monotonic, unit'

_IS_RECORDED: Final = f"flags & {NO_RECORDED_VALUE} = 0"

_METRICS: Final = f"""
    SELECT service, namespace, environment, name, {_METRIC},
        arg_max(description, time_ns), count(*), max(time_ns)
    FROM {SPANS} WHERE {_IS_RECORDED} GROUP BY ALL ORDER BY ALL LIMIT {MAX_LISTED_METRICS + 1}
"""  # noqa: S608  # constants

_SERIES: Final = f"""
    SELECT series, any_value("type"), any_value(temporality), any_value(is_monotonic),
        any_value(unit), any_value(resource), any_value(attributes), any_value(bounds),
        sum(1 + coalesce(len(buckets), 0) + coalesce(len(negative_buckets), 0))
    FROM {SPANS} GROUP BY series LIMIT {MAX_QUERY_SERIES + 1}
"""  # noqa: S608  # constants


@final
class MetricSegments(Substore):
    """A segment store of data points, whose files are created on the first write."""

    signal = DATA_POINTS

    async def metrics(
        self, services: Sequence[str], start_ns: int, end_ns: int
    ) -> list[MetricInfo]:
        selection = Selection(tuple(services), "", start_ns, end_ns, 0, 0)
        return await self.run_query(_Snapshot, partial(_metrics, selection), [])

    async def samples(self, selection: Selection) -> Samples:
        return await self.run_query(_Snapshot, partial(_samples, selection), Samples())


@final
class _Snapshot:
    def __init__(self, engine: Engine, segments: tuple[Segment, ...]) -> None:
        self._engine = engine
        self._segments = segments
        self._deadline_s = monotonic() + DEFAULT_TIMEOUT_S

    def table(self, selection: Selection, query: str) -> pa.Table | None:
        """Run `query` over the selected points; return None if no segment may have any."""
        segments = [of for of in self._segments if _may_match(selection, of)]
        if not segments:
            return None
        terms: list[exp.Expr] = [
            exp.column("time_ns").between(selection.start_ns, selection.end_ns)
        ]
        if selection.series:
            terms.append(exp.column("series").isin(*selection.series))
        if selection.around:
            terms.append(exp.column("time_ns").between(*selection.around).not_())
            query = query.replace(
                f"FROM {SPANS}", f"FROM {_neighbours(selection.around[0])}"
            )
        if selection.services:
            terms.append(exp.column("service").isin(*selection.services))
        if selection.name:
            terms.append(exp.column("name").eq(selection.name))
        return self._engine.table(
            segments, exp.and_(*terms), _parsed(query), self._deadline_s, {}
        )

    def rows(self, selection: Selection, query: str) -> list[tuple[Any, ...]]:
        table = self.table(selection, query)
        columns = () if table is None else table.columns
        return list(zip(*(column.to_pylist() for column in columns), strict=True))


@lru_cache(maxsize=16)
def _parsed(query: str) -> exp.Select:
    return parse_one(query, into=exp.Select, dialect="duckdb")


def _neighbours(pivot_ns: int) -> str:
    return f"""(
        SELECT * FROM {SPANS} QUALIFY row_number() OVER (
            PARTITION BY series, time_ns < {pivot_ns},
                CASE WHEN temporality = {CUMULATIVE} THEN start_time_ns END
            ORDER BY abs(CAST(time_ns AS BIGINT) - {pivot_ns})
        ) <= {NEIGHBOURS}
    )"""  # noqa: S608  # integers


def _may_match(selection: Selection, segment: Segment) -> bool:
    if (around := selection.around) and (
        around[0] <= segment.first_start_ns <= segment.last_start_ns <= around[1]
    ):
        return False
    return (
        segment.last_start_ns >= selection.start_ns
        and segment.first_start_ns <= selection.end_ns
        and (
            not selection.name
            or any(
                segment.labels.operations.may_contain(
                    (service, Operation(selection.name, 0))
                )
                for service in selection.services
            )
        )
    )


def _metrics(selection: Selection, snapshot: _Snapshot) -> list[MetricInfo]:
    return [
        MetricInfo(
            Service(*row[:3]),
            row[3],
            kind_of(row[4], row[5], is_monotonic=row[6]),
            *row[7:],
        )
        for row in snapshot.rows(selection, _METRICS)
    ]


def _samples(selection: Selection, snapshot: _Snapshot) -> Samples:
    resource_of = cache(lambda text: _strings(resource_from_text(text)[0].attributes))
    series = [
        TimeSeries(
            series_id,
            kind_of(metric_type, temporality, is_monotonic=is_monotonic),
            unit,
            temporality == DELTA,
            resource_of(resource),
            _strings(attributes_from_text(attributes)),
            None if bounds is None else tuple(json.loads(bounds)),
            int(value_count),
        )
        for (
            series_id,
            metric_type,
            temporality,
            is_monotonic,
            unit,
            resource,
            attributes,
            bounds,
            value_count,
        ) in snapshot.rows(selection, _SERIES)
    ]
    check_size(series)
    if not series:
        return Samples()
    columns = ", ".join(
        f'CASE WHEN {_IS_RECORDED} THEN "{name}" ELSE CAST(\'nan\' AS DOUBLE) END AS "{name}"'
        if name in {"value", "count"}
        else f'"{name}"'
        for name in POINTS.names
    )
    points = snapshot.table(selection, f"SELECT {columns} FROM {SPANS}")  # noqa: S608  # constants
    assert points is not None  # noqa: S101  # the series are from the same segments
    if not selection.needs_exemplars:
        return Samples(series, points.cast(POINTS, safe=False))
    exemplars = snapshot.table(selection, _exemplars_query(selection))
    assert exemplars is not None  # noqa: S101  # likewise
    return Samples(
        series,
        points.cast(POINTS, safe=False),
        exemplars.rename_columns(EXEMPLARS.names).cast(EXEMPLARS),
    )


def _exemplars_query(selection: Selection) -> str:
    return f"""
        SELECT series, e['time_ns'], e['value'], lower(hex(e['trace_id'])),
            coalesce(lower(hex(e['span_id'])), '')
        FROM (
            SELECT series, arg_max(x, x['value']) AS e
            FROM (SELECT series, unnest(exemplars) AS x FROM {SPANS})
            WHERE x['trace_id'] IS NOT NULL AND isfinite(x['value'])
                AND x['time_ns'] BETWEEN {selection.origin_ns} AND {selection.end_ns}
            GROUP BY series,
                (CAST(x['time_ns'] AS HUGEINT) - {selection.origin_ns})
                    // {selection.step_ns}
        )
    """  # noqa: S608  # integers


def _strings(attributes: Attributes) -> Mapping[str, str]:
    # As on ClickHouse, so that both backends label and filter series alike.
    return {key: attribute_text(value) for key, value in attributes}
