"""``zerostate compare``: attributes that distinguish selected spans from a baseline."""

import time
from collections.abc import Callable, Iterator
from typing import Final, Literal

from zerostate.cli.failures import EXIT_OK, one_line
from zerostate.cli.options import seconds_of
from zerostate.cli.output import print_json, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.responses import check_response
from zerostate.cli.stack.incidents import reason_lines
from zerostate.cli.text import columns, display_name, format_count, number
from zerostate.errors import ConfigError
from zerostate.stack.comparison.schemas import (
    AttributeDifference,
    CallMetrics,
    Comparison,
    OperationChange,
)
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.units import NS_PER_S, NS_PER_US, format_duration

MAX_SHOWN: Final = 20
"""Maximum number of attributes to print. ``--json`` includes all."""

_MIN_SPANS: Final = 10
"""Minimum number of spans per set for a meaningful comparison."""
_MAX_COLUMNS: Final = 48
_MAX_HEADLINE_COLUMNS: Final = 120
_UNCHANGED: Final = "No operation changed significantly in latency or errors."


async def show_comparison(
    selection: str, *, others: str, since: str, ago: str, url: str, as_json: bool
) -> int:
    """Print the distinguishing attributes and return the exit code.

    The baseline is the TraceQL filter `others`, or `selection` shifted back by `ago`,
    or by default the unselected spans in the scope of `selection`.

    Raises:
        ConfigError: An option is invalid, or both `others` and `ago` are set.
        InvalidQueryError: The stack rejected a filter.
        QueryError: The stack is unreachable.
    """
    if others and ago:
        raise ConfigError("--with and --ago are mutually exclusive")
    since_s = seconds_of("--since", since)
    ago_s = seconds_of("--ago", ago) if ago else 0
    async with open_query(url) as query:
        response = await compare(
            query, selection, others=others, since_s=since_s, ago_s=ago_s
        )
    if as_json:
        print_json(response)
    else:
        headers = ("NOW", "BEFORE") if ago else ("SELECTED", "OTHERS")
        print_text(table(response, headers))
    return EXIT_OK


async def compare(
    query: QueryClient, selection: str, *, others: str, since_s: int, ago_s: int
) -> Comparison:
    """Request a comparison from the stack; see `show_comparison`."""
    end_ns = time.time_ns()
    start_ns = end_ns - since_s * NS_PER_S
    params = {"start": str(start_ns), "end": str(end_ns)}
    if ago_s:
        before_ns = ago_s * NS_PER_S
        params |= {
            "q": selection,
            "baselineStart": str(start_ns - before_ns),
            "baselineEnd": str(end_ns - before_ns),
        }
    else:
        params["selection"] = selection
        if others:
            # The newlines terminate any trailing comment in a filter.
            params["q"] = f"({selection}\n) || ({others}\n)"
    response = await query.request("/api/zs/compare", params)
    return check_response(Comparison, response, "a comparison")


def table(response: Comparison, headers: tuple[str, str]) -> Iterator[str]:
    """Yield the main finding, then tables of changed operations and of attribute values."""
    selected, others = response["selection"]["spans"], response["baseline"]["spans"]
    attributes = [
        item for item in response["attributes"] if not item["restatesSelection"]
    ]
    redundant = [
        item["attribute"]
        for item in response["attributes"]
        if item["restatesSelection"]
    ]
    if operations := response.get("operations"):
        yield one_line(response.get("summary", _UNCHANGED))
        yield from columns(_operation_rows(operations[:MAX_SHOWN]))
        if len(operations) > MAX_SHOWN:
            more = format_count(len(operations) - MAX_SHOWN, "more operation")
            yield f"… {more}; use --json to see the first 100"
        yield ""
    else:
        yield from map(one_line, filter(None, [response.get("summary")]))
        yield from map(_headline, attributes[:1])
    scope = (
        " of the same operations" if response["baseline"].get("sameOperations") else ""
    )
    if not scope and response["baseline"].get("sameScope"):
        scope = " in the same scope"
    yield f"{format_count(selected, 'span')}, compared with {format_count(others, 'other')}{scope}"
    yield from _cause_lines(response)
    sides = response["selection"], response["baseline"]
    if any("sampledSpans" in side for side in sides):
        sizes = [side.get("sampledSpans", side["spans"]) for side in sides]
        yield f"Figures are estimated from a sample of {sizes[0]:,} and {sizes[1]:,} spans."
    elif response.get("estimated"):
        yield "Figures are estimated from sampled spans."
    if attributes:
        yield from columns(_rows(attributes[:MAX_SHOWN], headers))
    elif min(selected, others) < _MIN_SPANS:
        yield "Too few spans for a meaningful comparison."
    else:
        yield "No distinguishing attributes found."
    if len(attributes) > MAX_SHOWN:
        yield f"… {format_count(len(attributes) - MAX_SHOWN, 'more attribute')}; use --json to see all"
    if redundant:
        names = ", ".join(
            display_name(name, _MAX_COLUMNS) for name in redundant[:MAX_SHOWN]
        )
        yield f"Redundant attributes: {names}"


def _cause_lines(response: Comparison) -> Iterator[str]:
    """Yield the first cause, unless a summary or attribute explains it, and its reasons."""
    is_explained = response.get("summary") or not all(
        item["restatesSelection"] for item in response["attributes"]
    )
    for cause in response.get("causes", [])[:1]:
        if not is_explained:
            yield one_line(f"The likely cause is {cause['name']}: {cause['evidence']}.")
        yield from reason_lines(cause.get("reasons", []))


def _headline(attribute: AttributeDifference) -> str:
    top = attribute["values"][0]
    name = display_name(attribute["attribute"], _MAX_HEADLINE_COLUMNS)
    value = display_name(str(top["value"]), _MAX_HEADLINE_COLUMNS, empty="(empty)")
    return (
        f"{top['selection']['share']:.1%} of the selected spans have {name} = {value}, "
        f"compared with {top['baseline']['share']:.1%} of the others."
    )


def _operation_rows(operations: list[OperationChange]) -> Iterator[tuple[str, ...]]:
    first = operations[0]["selection"] or operations[0]["baseline"]
    volume: Literal["callsPerSecond", "calls"] = (
        "callsPerSecond" if first and "callsPerSecond" in first else "calls"
    )
    yield (
        "SERVICE",
        "OPERATION",
        "KIND",
        "CALLS" if volume == "calls" else "CALLS/S",
        "ERRORS",
        "P95",
    )
    for operation in operations:
        names = (
            display_name(name, _MAX_COLUMNS)
            for name in (operation["service"], readable_name(operation["operation"]))
        )
        before, now = operation["baseline"], operation["selection"]
        yield (
            *names,
            operation["kind"],
            _changed(before, now, lambda calls: number(calls[volume])),
            _changed(before, now, lambda calls: f"{calls['errorRatio']:.1%}"),
            _changed(
                before,
                now,
                lambda calls: format_duration(round(calls["p95"] * NS_PER_US)),
            ),
        )


def _changed(
    before: CallMetrics | None,
    now: CallMetrics | None,
    text: Callable[[CallMetrics], str],
) -> str:
    """Format a value as ``before → now``, with a dash for a period without calls."""
    return " → ".join("-" if calls is None else text(calls) for calls in (before, now))


def _rows(
    attributes: list[AttributeDifference], headers: tuple[str, str]
) -> Iterator[tuple[str, ...]]:
    yield "EXPLAINS", "ATTRIBUTE", "VALUE", *headers
    for attribute in attributes:
        first = (
            f"{attribute['score']:.0%}",
            display_name(attribute["attribute"], _MAX_COLUMNS),
        )
        for index, value in enumerate(attribute["values"]):
            yield (
                *(("", "") if index else first),
                display_name(str(value["value"]), _MAX_COLUMNS, empty="(empty)"),
                f"{value['selection']['share']:.1%}",
                f"{value['baseline']['share']:.1%}",
            )
