"""Asks a stack which attributes distinguish some spans from others, and shows them."""

import time
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.options import seconds_of
from zerostate.cli.output import print_json, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.text import columns, counted, number, shown_name
from zerostate.errors import ConfigError, QueryError
from zerostate.units import NS_PER_S, NS_PER_US, format_duration

MAX_SHOWN: Final = 20
"""Attributes that are shown; ``--json`` has all."""

_FEW: Final = 10
"""Spans of a set with which hardly anything can be found."""
_MAX_COLUMNS: Final = 48


async def show_comparison(
    selection: str, *, others: str, since: str, ago: str, url: str, as_json: bool
) -> int:
    """Print which attributes distinguish spans; return the exit code.

    Args:
        selection: Condition in TraceQL for the ones.
        others: Condition for the others; empty for all that are not selected.
        since: How far to look back.
        ago: How long before that the others were, of which `selection` is true as well;
            empty for the same time.
        url: The stack's page.
        as_json: Print what the stack has answered.

    Raises:
        ConfigError: An option cannot be understood, or two do not go together.
        InvalidQueryError: The stack does not take the conditions.
        QueryError: No stack answers.
    """
    if others and ago:
        raise ConfigError(
            "--with, --ago: only one of them can say what to compare with"
        )
    since_s = seconds_of("--since", since)
    ago_s = seconds_of("--ago", ago) if ago else 0
    async with open_query(url) as query:
        answer = await compare(
            query, selection, others=others, since_s=since_s, ago_s=ago_s
        )
    if as_json:
        print_json(answer)
    else:
        heads = ("NOW", "BEFORE") if ago else ("SELECTED", "OTHERS")
        print_text(table(answer, heads))
    return EXIT_OK


async def compare(
    query: QueryClient, selection: str, *, others: str, since_s: int, ago_s: int
) -> Mapping[str, Any]:
    """Return what a stack answers; arguments as for `show_comparison`.

    Raises:
        InvalidQueryError: It does not take the conditions.
        QueryError: None answers, or none that can compare.
    """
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
            # On lines of their own, for each may end in a comment.
            params["q"] = f"({selection}\n) || ({others}\n)"
    answer = await query.ask("/api/zs/compare", params)
    parts = {"attributes", "selection", "baseline"}
    if isinstance(answer, dict) and parts <= answer.keys():
        return answer
    raise QueryError("the answer is not a comparison")


def table(answer: Mapping[str, Any], heads: tuple[str, str]) -> Iterator[str]:
    """Yield the attributes with the shares of their values in both sets."""
    selected, others = (answer[one]["spans"] for one in ("selection", "baseline"))
    yield f"{counted(selected, 'span')}, compared with {counted(others, 'other')}"
    found = [one for one in answer["attributes"] if not one["restatesSelection"]]
    same = [
        one["attribute"] for one in answer["attributes"] if one["restatesSelection"]
    ]
    if found:
        yield from columns(_rows(found[:MAX_SHOWN], heads))
    elif min(selected, others) < _FEW:
        yield "These are too few to find what they have in common."
    else:
        yield "No attribute tells them apart."
    if len(found) > MAX_SHOWN:
        yield f"… {counted(len(found) - MAX_SHOWN, 'more attribute')}; --json has all"
    if same:
        names = ", ".join(shown_name(one, _MAX_COLUMNS) for one in same[:MAX_SHOWN])
        yield f"Says the same as the selection: {names}"
    if operations := answer.get("operations"):
        yield ""
        yield from columns(_operation_rows(operations[:MAX_SHOWN]))
        if len(operations) > MAX_SHOWN:
            more = counted(len(operations) - MAX_SHOWN, "more operation")
            yield f"… {more}; --json has the first 100"


def _operation_rows(operations: list[Any]) -> Iterator[tuple[str, ...]]:
    yield "SERVICE", "OPERATION", "KIND", "CALLS/S", "ERRORS", "95 %"
    for one in operations:
        names = (shown_name(one[key], _MAX_COLUMNS) for key in ("service", "operation"))
        before, now = one["baseline"], one["selection"]
        yield (
            *names,
            one["kind"],
            _changed(before, now, lambda calls: number(calls["callsPerSecond"])),
            _changed(before, now, lambda calls: f"{calls['errorRatio']:.1%}"),
            _changed(
                before,
                now,
                lambda calls: format_duration(round(calls["p95"] * NS_PER_US)),
            ),
        )


def _changed(before: Any, now: Any, text: Callable[[Any], str]) -> str:  # noqa: ANN401  # JSON
    """Return what was before and what is now; a dash for an operation that did not run."""
    return " → ".join("-" if calls is None else text(calls) for calls in (before, now))


def _rows(found: list[Any], heads: tuple[str, str]) -> Iterator[tuple[str, ...]]:
    yield "EXPLAINS", "ATTRIBUTE", "VALUE", *heads
    for one in found:
        first = f"{one['score']:.0%}", shown_name(one["attribute"], _MAX_COLUMNS)
        for place, value in enumerate(one["values"]):
            yield (
                *(("", "") if place else first),
                shown_name(str(value["value"]), _MAX_COLUMNS, empty="(empty)"),
                f"{value['selection']['share']:.1%}",
                f"{value['baseline']['share']:.1%}",
            )
