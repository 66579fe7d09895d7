"""Parameters of Tempo's API: ranges of time, steps and queries."""

from typing import Final

from starlette.datastructures import QueryParams

from zerostate.errors import InvalidQueryError
from zerostate.stack.api.params import (
    MAX_TIME_NS,
    first,
    parse_duration_ns,
    parse_int,
)
from zerostate.stack.api.time_range import decimal_ns, not_a_range
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.syntax import Metrics, Spans
from zerostate.units import NS_PER_MS, NS_PER_S

MAX_STEPS: Final = 11_000
"""Most steps of a series: as many points as Prometheus returns."""

_STEPS_WANTED: Final = 240
"""Steps of a series unless told otherwise, or somewhat more."""

_ROUND_NS: Final = tuple(
    ms * NS_PER_MS for ms in (3_600_000, 300_000, 60_000, 15_000, 5_000, 1_000, 50)
)
"""What steps are multiples of: the largest of these that fits."""


def parse_spans(query: str) -> Spans:
    """Return what a query selects.

    Raises:
        InvalidQueryError: It is no TraceQL, or asks for metrics.
    """
    root = parse(query).root
    if isinstance(root, Spans):
        return root
    raise InvalidQueryError(
        "this query computes metrics: ask /api/metrics/query_range or /api/metrics/query"
    )


def parse_metrics(params: QueryParams) -> Metrics:
    """Return the metrics that parameter ``q``, or ``query``, asks for.

    Raises:
        InvalidQueryError: There is none, it is no TraceQL, or it asks for spans.
    """
    query = params.get("q") or params.get("query")
    if not query:
        raise InvalidQueryError("parameter 'q' is required")
    root = parse(query).root
    if isinstance(root, Spans):
        raise InvalidQueryError(
            "this query selects spans: add a function such as “| rate()”, "
            "or ask /api/search"
        )
    return root


def search_range_ns(params: QueryParams) -> tuple[int, int]:
    """Return the first and the last nanosecond of ``start`` to ``end``, in seconds.

    Without them, all of time is searched.
    """
    given = (first(params, name) for name in ("start", "end"))
    start_s, end_s = (
        None if one is None else parse_int(*one, 0, MAX_TIME_NS // NS_PER_S - 1)
        for one in given
    )
    if start_s is not None and end_s is not None and end_s <= start_s:
        raise not_a_range(str(start_s), str(end_s))
    # Clients cut fractions off, and want what began just now.
    end_ns = MAX_TIME_NS if not end_s else (end_s + 1) * NS_PER_S - 1
    return (start_s or 0) * NS_PER_S, end_ns


def step_ns(params: QueryParams, length_ns: int) -> int:
    """Return how long a step takes in a range of some length."""
    given = first(params, "step")
    if given is None:
        about_ns = length_ns // _STEPS_WANTED
        unit_ns = next((one for one in _ROUND_NS if one <= about_ns), _ROUND_NS[-1])
        return max(about_ns // unit_ns, 1) * unit_ns
    name, text = given
    found_ns = decimal_ns(text)
    if found_ns is None:
        found_ns = parse_duration_ns(name, text)
    if not found_ns:
        raise InvalidQueryError("parameter 'step' must be longer than 0")
    if length_ns > found_ns * MAX_STEPS:
        raise InvalidQueryError(
            f"this makes {length_ns // found_ns} steps; the limit is {MAX_STEPS}: "
            "give a longer 'step' or a shorter range"
        )
    return found_ns
