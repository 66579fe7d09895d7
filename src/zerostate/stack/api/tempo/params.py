"""Parameter parsers for Tempo's API: queries, time ranges and steps."""

from typing import Final

from starlette.datastructures import QueryParams

from zerostate.errors import InvalidQueryError
from zerostate.stack.api.params import (
    MAX_TIME_NS,
    get_param,
    parse_bool,
    parse_duration_ns,
    parse_int,
)
from zerostate.stack.api.time_range import decimal_ns, invalid_range
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.syntax import Metrics, SpansetExpression
from zerostate.units import NS_PER_MS, NS_PER_S

MAX_STEPS: Final = 11_000
"""Maximum steps per series, as in Prometheus."""

_TARGET_STEPS: Final = 240
"""Target number of steps when ``step`` is omitted; rounding may add some."""

_ROUND_NS: Final = tuple(
    ms * NS_PER_MS for ms in (3_600_000, 300_000, 60_000, 15_000, 5_000, 1_000, 50)
)
"""Round step sizes. The default step is rounded down to a multiple of the largest that fits."""


def parse_spans(query: str) -> SpansetExpression:
    root = parse(query).root
    if isinstance(root, SpansetExpression):
        return root
    raise InvalidQueryError(
        "cannot search with a metrics query; use /api/metrics/query_range or /api/metrics/query"
    )


def parse_metrics(params: QueryParams) -> tuple[Metrics, bool]:
    """Parse the TraceQL metrics query in parameter ``q`` or ``query``.

    Returns:
        The query, and whether it extrapolates: by its hint, or else by `wants_estimates`.

    Raises:
        InvalidQueryError: The query is missing, invalid or not a metrics query.
    """
    query = params.get("q") or params.get("query")
    if not query:
        raise InvalidQueryError("parameter 'q' is required")
    parsed = parse(query)
    root = parsed.root
    if isinstance(root, SpansetExpression):
        raise InvalidQueryError(
            "not a metrics query; add a function such as '| rate()', or use /api/search"
        )
    return root, dict(parsed.hints).get("extrapolate", wants_estimates(params)) is True


def wants_estimates(params: QueryParams) -> bool:
    """Return the parameter ``estimate``, which Tempo and its clients do not have."""
    param = get_param(params, "estimate")
    return param is not None and parse_bool(*param)


def search_range_ns(params: QueryParams) -> tuple[int, int]:
    """Parse ``start`` and ``end``, in Unix seconds, into an inclusive nanosecond range.

    A missing parameter leaves that side unbounded.
    """
    bounds = (get_param(params, name) for name in ("start", "end"))
    start_s, end_s = (
        None if bound is None else parse_int(*bound, 0, MAX_TIME_NS // NS_PER_S - 1)
        for bound in bounds
    )
    if start_s is not None and end_s is not None and end_s <= start_s:
        raise invalid_range(str(start_s), str(end_s))
    # Clients truncate to seconds but expect spans from the current second.
    end_ns = MAX_TIME_NS if not end_s else (end_s + 1) * NS_PER_S - 1
    return (start_s or 0) * NS_PER_S, end_ns


def step_ns(params: QueryParams, length_ns: int) -> int:
    """Parse ``step``, or choose a default for a range of `length_ns`."""
    param = get_param(params, "step")
    if param is None:
        target_ns = length_ns // _TARGET_STEPS
        unit_ns = next((unit for unit in _ROUND_NS if unit <= target_ns), _ROUND_NS[-1])
        return max(target_ns // unit_ns, 1) * unit_ns
    name, text = param
    parsed_ns = decimal_ns(text)
    if parsed_ns is None:
        parsed_ns = parse_duration_ns(name, text)
    if not parsed_ns:
        raise InvalidQueryError("parameter 'step' must be greater than 0")
    if length_ns > parsed_ns * MAX_STEPS:
        raise InvalidQueryError(
            f"query has {length_ns // parsed_ns} steps; the limit is {MAX_STEPS}: "
            "increase 'step' or narrow the time range"
        )
    return parsed_ns
