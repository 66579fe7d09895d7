"""``zerostate metrics``: TraceQL metrics as curves in the terminal."""

import datetime as dt
import heapq
import math
import shutil
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from rich.cells import cell_len

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.options import seconds_of
from zerostate.cli.output import print_json, print_notes, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.text import fill, number, shown_name, value_text
from zerostate.errors import QueryError, QuerySyntaxError
from zerostate.stack.traceql import parse, syntax
from zerostate.units import NS_PER_S, format_duration

MAX_SHOWN: Final = 40
"""Series that are drawn; ``--json`` has all."""

_HEIGHT: Final = 8
"""Rows of the chart of a single series."""

_MAX_POINTS: Final = 60
"""Steps of a series by default, at most: what a terminal of 80 columns has
room for."""

_MAX_LABEL_COLUMNS: Final = 32
_MIN_CHART_COLUMNS: Final = 10
_NUMBER_COLUMNS: Final = 7
_ROUND_S: Final = (1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800, 3_600, 7_200)
_DAY_S: Final = 86_400
_MINUTE_MS: Final = 60_000
_TIMES_APART: Final = 10
"""Columns from one time below a chart to the next, or twice that for long ones."""

Values = Sequence[float | None]
"""One value a step; None where there is none."""

_EIGHTHS: Final = " ▁▂▃▄▅▆▇█"

_PLAIN_S: Final = 1_000
"""From so many seconds on, a duration is written as thousands of seconds."""


@dataclass(frozen=True, slots=True)
class Series:
    """One curve."""

    labels: Mapping[str, str]
    points: Mapping[int, float]
    """Values by time, in milliseconds since 1970."""

    def name(self, shared: Collection[str] = ()) -> str:
        """Return what distinguishes it from the others of its query.

        Args:
            shared: Labels that all of them have, whose values speak for themselves.
        """
        return ", ".join(
            value if key in shared else f"{key}={value}"
            for key, value in self.labels.items()
        )

    def values(self, times_ms: Sequence[int]) -> list[float | None]:
        """Return its value at each of some times."""
        return [self.points.get(time_ms) for time_ms in times_ms]


async def show_metrics(
    traceql: str, *, url: str, since: str, step: str, as_json: bool
) -> int:
    """Print the series that a query computes; return the exit code.

    Raises:
        ConfigError: `since` or `step` is no time.
        InvalidQueryError: The stack does not take the query.
        QueryError: No stack answers.
    """
    since_s = seconds_of("--since", since)
    step_s = seconds_of("--step", step) if step else fitting_step_s(since_s)
    async with open_query(url) as query:
        found, missing = await compute(query, traceql, since_s=since_s, step_s=step_s)
    if as_json:
        series = [
            {"labels": one.labels, "points": list(one.points.items())} for one in found
        ]
        print_json({"series": series, "step_s": step_s, "missing": missing})
        return EXIT_OK
    columns = shutil.get_terminal_size().columns
    lines = draw(found, step_s=step_s, columns=columns, write=writer_of(traceql))
    print_text(lines)
    if missing:
        print_notes([missing])
    return EXIT_OK


def fitting_step_s(since_s: int) -> int:
    """Return a step, in seconds, that gives a series as many points as fit."""
    shortest_s = max(1, math.ceil(since_s / _MAX_POINTS))
    return next((one for one in _ROUND_S if one >= shortest_s), shortest_s)


async def compute(
    query: QueryClient, traceql: str, *, since_s: int, step_s: int
) -> tuple[list[Series], str]:
    """Return the series until now, and what is missing of them, in words.

    Raises:
        InvalidQueryError: The stack does not take the query.
        QueryError: No stack answers, or it has no metrics.
    """
    params = {"q": traceql, "since": f"{since_s}s", "step": f"{step_s}s"}
    answer = await query.ask("/tempo/api/metrics/query_range", params)
    match answer:
        case {"series": list(series), **rest}:
            return [_series(one) for one in series], str(rest.get("message", ""))
    raise QueryError("the answer is not a list of series")


def draw(
    found: Sequence[Series],
    *,
    step_s: int,
    columns: int,
    write: Callable[[float], str] = number,
) -> Iterator[str]:
    """Yield a chart of a single series, or a line for each of several.

    All have one scale, from 0 to the highest value. `write` writes a value.
    """
    times_ms = times_of(found, step_s)
    if not times_ms:
        yield "no data"
        return
    shown = found
    if len(found) > MAX_SHOWN:
        shown = heapq.nlargest(MAX_SHOWN, found, key=_highest)
    known = [value for one in shown for value in one.points.values()]
    top = max(known)
    if len(found) == 1:
        width = max(columns - _NUMBER_COLUMNS - 2, _MIN_CHART_COLUMNS)
        values = fitted(found[0].values(times_ms), width)
        yield shown_name(found[0].name(("__name__",)), columns)
        scale = [write(top), *[""] * (_HEIGHT - 2), "0"]
        for mark, row in zip(scale, bars(values, _HEIGHT, top), strict=True):
            yield f"{mark.rjust(_NUMBER_COLUMNS)} ┤{row}".rstrip()
        yield " " * (_NUMBER_COLUMNS + 2) + _axis(times_ms, len(values), width)
        return
    shared = [key for key in found[0].labels if all(key in one.labels for one in found)]
    names = [
        shown_name(name, _MAX_LABEL_COLUMNS)
        for name in (
            ", ".join(shared) or "SERIES",
            *(one.name(shared) for one in shown),
        )
    ]
    label = max(map(cell_len, names))
    width = max(columns - label - 2 * (_NUMBER_COLUMNS + 2) - 2, _MIN_CHART_COLUMNS)
    numbers = f"{'MAX'.rjust(_NUMBER_COLUMNS)}  {'LAST'.rjust(_NUMBER_COLUMNS)}"
    drawn = [fitted(one.values(times_ms), width) for one in shown]
    yield f"{fill(names[0], label)}  {numbers}  {_axis(times_ms, len(drawn[0]), width)}"
    for name, one, values in zip(names[1:], shown, drawn, strict=True):
        yield f"{fill(name, label)}  {_numbers(one, write)}  {bars(values, 1, top)[0]}".rstrip()
    if len(found) > len(shown):
        yield f"… {len(found) - len(shown)} more series; --json has all"


def times_of(found: Sequence[Series], step_s: int) -> range:
    """Return the times of all steps that the series have, in milliseconds."""
    known = [time_ms for one in found for time_ms in one.points]
    return range(min(known), max(known) + 1, step_s * 1000) if known else range(0)


def fitted(values: Values, width: int) -> list[float | None]:
    """Return at most `width` values, each the highest of those that it stands for.

    So that a short peak is still seen.
    """
    count = max(1, math.ceil(len(values) / max(1, width)))
    parts = (values[at : at + count] for at in range(0, len(values), count))
    return [
        max((one for one in part if one is not None), default=None) for part in parts
    ]


def bars(values: Values, height: int, top: float) -> list[str]:
    """Return a line of text for each of `height` rows, the highest first.

    A value that is not 0 is seen, however small it is.

    Args:
        values: What to draw, a column each.
        height: Rows of the chart.
        top: The value that fills all rows.
    """
    filled = [_eighths(value, height, top) for value in values]
    return [
        "".join(_EIGHTHS[min(max(one - 8 * row, 0), 8)] for one in filled)
        for row in reversed(range(height))
    ]


def writer_of(traceql: str) -> Callable[[float], str]:
    """Return what writes the values that the stack answers to a metrics query."""
    try:
        root = parse(traceql).root
    except QuerySyntaxError:
        return number  # The stack may be newer, and has understood it.
    while isinstance(root, syntax.Narrowed):
        root = root.metrics
    measure = root.measure if isinstance(root, syntax.Series) else None
    if not isinstance(measure, syntax.Measure) or measure.of is None:
        return number
    # A histogram counts spans, whatever it sorts them by.
    is_count = measure.function == "histogram_over_time"
    is_duration = measure.of.type is syntax.Type.DURATION and not is_count
    return duration if is_duration else number


def duration(seconds: float) -> str:
    """Return a duration with three digits and its unit."""
    if 0 < seconds < _PLAIN_S:
        return format_duration(round(seconds * NS_PER_S))
    return f"{number(seconds)} s"


def _highest(series: Series) -> float:
    return max(series.points.values(), default=0.0)


def _numbers(series: Series, write: Callable[[float], str]) -> str:
    last = list(series.points.values())[-1:] or [0.0]
    return "  ".join(
        write(one).rjust(_NUMBER_COLUMNS) for one in (_highest(series), *last)
    )


def _axis(times_ms: range, drawn: int, width: int) -> str:
    """Return times, each beginning below or above the column that it is of.

    Args:
        times_ms: The times of all steps.
        drawn: How many columns these take.
        width: How many there are.
    """
    if (times_ms[-1] - times_ms[0]) // 1000 >= _DAY_S:
        form = "%m-%d %H:%M"
    else:
        form = "%H:%M" if times_ms.step % _MINUTE_MS == 0 else "%H:%M:%S"
    steps = math.ceil(len(times_ms) / drawn)
    line = ""
    for column in range(0, drawn, _TIMES_APART):
        moment = dt.datetime.fromtimestamp(times_ms[column * steps] // 1000, dt.UTC)
        text = moment.astimezone().strftime(form)
        if line and (len(line) >= column or column + len(text) > width):
            continue
        line = line.ljust(column) + text
    return line


def _series(raw: object) -> Series:
    match raw:
        case {"labels": list(labels), "samples": list(samples)}:
            return Series(
                dict(_label(one) for one in labels),
                # JSON has texts for what is no number, such as a division by 0.
                dict(_point(one) for one in samples if not _is_text(one)),
            )
    raise QueryError("the answer is not a list of series")


def _is_text(sample: object) -> bool:
    return isinstance(sample, dict) and isinstance(sample.get("value"), str)


def _label(raw: object) -> tuple[str, str]:
    match raw:
        case {"key": str(key), "value": {**value}}:
            return key, value_text(next(iter(value.values()), ""))
    raise QueryError("the answer has a label without a name")


def _point(raw: object) -> tuple[int, float]:
    match raw:
        case {"timestampMs": str(time_ms), "value": int() | float() as value}:
            return int(time_ms), float(value)
    raise QueryError("the answer has a sample without a time or value")


def _eighths(value: float | None, height: int, top: float) -> int:
    if value is None or not value > 0 or not top > 0:
        return 0
    share = min(value / top, 1) if math.isfinite(value) else 1
    return max(1, round(share * height * 8))
