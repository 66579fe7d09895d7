"""The statements of a time range, ranked by their total time."""

import asyncio
import hashlib
from collections.abc import Mapping
from typing import Final, final

import numpy as np
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.api.shared_views import waits
from zerostate.stack.api.time_range import range_ns
from zerostate.stack.derived.digest_table import LENGTHS, SLOT_MINUTES
from zerostate.stack.statements.schemas import QueryEndpoint, RankedQueries, RankedQuery
from zerostate.stack.statements.stored import StoredStatements
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS, minutes_of
from zerostate.trace_analysis.incidents.measure.statement_counts import (
    StatementCounts,
    sum_by,
)
from zerostate.trace_analysis.reading.columns.arrays import combine
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.service_names import selects, service_names
from zerostate.units import NS_PER_US

MAX_QUERIES: Final = 100
_MAX_CALLERS: Final = 5
"""The endpoints and the lines of a statement that are listed."""

_MIN_STEPS: Final = 8
_MAX_STEPS: Final = 100


def queries_route(statements: StoredStatements) -> Route:
    data = statements.data

    async def ranked(request: Request) -> Response:
        params = request.query_params
        start_ns, end_ns = range_ns(params, data.clock.wall_ns())
        minutes = minutes_of(start_ns, end_ns)
        starts_ns = await statements.counted_range(
            start_ns, end_ns, waits=waits(request)
        )
        counts, is_complete = StatementCounts(), False
        with data.reporting_damage():
            counts, is_complete = await statements.counts(
                minutes, _step_minutes(minutes), starts_ns, waits=waits(request)
            )
        body = await asyncio.to_thread(
            lambda: _Ranking(counts, minutes, starts_ns, params).body(
                is_complete=is_complete
            )
        )
        return json_response(body)

    return Route("/api/zs/queries", v3_errors(ranked))


def _step_minutes(minutes: range) -> int:
    """Return a step of the trend that long digests can serve."""
    lengths = (each * SLOT_MINUTES for each in LENGTHS)
    length = next((each for each in lengths if each * _MIN_STEPS <= len(minutes)), 1)
    return length * -(-len(minutes) // (length * _MAX_STEPS))


@final
class _Ranking:
    def __init__(
        self,
        counts: StatementCounts,
        minutes: range,
        starts_ns: range | None,
        filters: Mapping[str, str],
    ) -> None:
        self._counts, self._names, self._minutes = counts, counts.names, minutes
        self._starts_ns = starts_ns
        keys = "environment", "service", "namespace", "database"
        examples, groups = combine(*(counts.rows[key] for key in keys))
        scopes = [
            [counts.names[row[key]] for key in keys]
            for row in counts.rows.take(examples)
        ]
        is_selected = [
            filters.get("environment", "") in ("", environment)
            and selects(filters.get("service", ""), name, namespace)
            and filters.get("database", "") in ("", database)
            for environment, name, namespace, database in scopes
        ]
        self._rows = counts.rows.compress(np.array(is_selected, bool)[groups])
        self._words = filters.get("words", "").casefold().split()
        self._first_call_s = int(counts.rows["at_s"].min()) if len(counts.rows) else 0
        self._environments = sorted({name for name, *_ in scopes if name})
        self._services = service_names((name, space) for _, name, space, _ in scopes)

    def body(self, *, is_complete: bool) -> RankedQueries:
        rows = self._rows
        examples, groups = combine(rows["database"], rows["statement"])
        order = np.argsort(-np.bincount(groups, rows["time_us"]))
        if self._words:
            is_match = np.array(list(map(self._has_words, rows.take(examples))), bool)
            order = order[is_match[order]]
        top = order[:MAX_QUERIES]
        return {
            "queries": [self._query(rows.compress(groups == each)) for each in top],
            "queryCount": len(order),
            "totalNano": _total_ns(rows),
            "stepSeconds": _step_minutes(self._minutes) * 60,
            "environments": self._environments,
            "estimated": bool(self._counts.inexact_s or rows["weighted"].any()),
            "complete": is_complete,
        }

    def _has_words(self, row: Array) -> bool:
        texts = (self._names[int(row[key])] for key in ("statement", "database"))
        text = "\n".join(texts).casefold()
        return all(word in text for word in self._words)

    def _query(self, steps: Array) -> RankedQuery:
        names = self._names
        rows = sum_by(steps, "service", "namespace", "endpoint", "location")
        [total] = sum_by(rows, "statement")
        statement, ids = names[total["statement"]], total["slowest_ids"].tolist()
        endpoints = _costliest(rows, "service", "namespace", "endpoint")
        lines = [e for e in _costliest(rows, "location") if names[e["location"]]]
        return {
            "fingerprint": hashlib.sha256(statement.encode()).hexdigest()[:16],
            "statement": statement,
            "database": names[total["database"]],
            "calls": round(total["calls"]),
            "errors": round(total["errors"]),
            "callsPerRequest": _calls_per_request(total),
            "totalNano": _total_ns(total),
            "trend": self._trend(steps),
            "endpoints": list(map(self._endpoint, endpoints[:_MAX_CALLERS])),
            "endpointCount": len(endpoints),
            "locations": [
                {"location": names[each["location"]], "calls": round(each["calls"])}
                for each in lines[:_MAX_CALLERS]
            ],
            "traceId": f"{ids[0]:016x}{ids[1]:016x}",
            "spanId": f"{ids[2]:016x}",
        }

    def _endpoint(self, row: Array) -> QueryEndpoint:
        service, namespace, operation = (
            self._names[int(row[key])] for key in ("service", "namespace", "endpoint")
        )
        return {
            "service": self._services[service, namespace],
            "operation": operation,
            "calls": round(float(row["calls"])),
            "callsPerRequest": _calls_per_request(row),
            "totalNano": _total_ns(row),
        }

    def _trend(self, rows: Array) -> list[int]:
        """Return the time per minute of each step. The first and the last may be shorter.

        The steps before the first call of any statement are omitted. Otherwise every
        statement would appear to grow in a range that starts before tracing did.
        """
        first, end = self._minutes.start, self._minutes.stop
        step = _step_minutes(self._minutes)
        bounds = np.arange(first - first % step, end + step, step).clip(first, end)
        lengths = np.diff(bounds).astype(float)
        if self._starts_ns is not None:
            lengths[0] -= (self._starts_ns.start - first * MINUTE_NS) / MINUTE_NS
            lengths[-1] -= (end * MINUTE_NS - self._starts_ns.stop) / MINUTE_NS
        at = rows["at_s"] // 60 // step - first // step
        times_ns = np.bincount(at, rows["time_us"], len(lengths)) * NS_PER_US
        empty_steps = self._first_call_s // 60 // step - first // step
        return list(map(round, (times_ns / lengths)[empty_steps:].tolist()))


def _costliest(rows: Array, *keys: str) -> Array:
    sums = sum_by(rows, *keys)
    return np.asarray(sums.take(np.argsort(-sums["time_us"])))


def _total_ns(rows: Array) -> int:
    return round(float(rows["time_us"].sum())) * NS_PER_US


def _calls_per_request(row: Array) -> float:
    # The only request may have made its first call before the range.
    return round(float(row["calls"]) / max(float(row["requests"]), 1), 2)
