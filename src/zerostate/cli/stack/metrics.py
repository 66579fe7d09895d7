"""``zerostate metrics``: terminal charts of TraceQL metrics queries."""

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
from zerostate.cli.text import display_name, fill, local_time, number, value_text
from zerostate.errors import QueryError, QuerySyntaxError
from zerostate.stack.traceql import parse, syntax
from zerostate.units import NS_PER_S, format_duration

MAX_SHOWN: Final = 40
"""Maximum number of series to plot. ``--json`` includes all."""

_HEIGHT: Final = 8
"""Height of a single-series chart, in rows."""

_MAX_POINTS: Final = 60
"""Maximum number of points at the default step, chosen to fit 80 columns."""

_MAX_LABEL_COLUMNS: Final = 32
_MIN_CHART_COLUMNS: Final = 10
_NUMBER_COLUMNS: Final = 7
_ROUND_STEPS_S: Final = (
    1,
    2,
    5,
    10,
    15,
    30,
    60,
    120,
    300,
    600,
    900,
    1_800,
    3_600,
    7_200,
)
_DAY_S: Final = 86_400
_MINUTE_MS: Final = 60_000
_TICK_COLUMNS: Final = 10
"""Columns between time axis labels; long labels take two intervals."""

Values = Sequence[float | None]
"""One value per step, or None for no data."""

_ESTIMATE_NOTE: Final = "~ marks estimates from sampled spans; add with(extrapolate=false) to count stored spans"

_EIGHTHS: Final = " ▁▂▃▄▅▆▇█"


@dataclass(frozen=True, slots=True)
class PlottedSeries:
    labels: Mapping[str, str]
    points: Mapping[int, float]
    """Values by Unix time in milliseconds."""
    is_estimate: bool = False

    @property
    def marker(self) -> str:
        return "~" if self.is_estimate else ""

    def name(self, shared: Collection[str] = ()) -> str:
        """Return the series' legend, omitting the keys of the `shared` labels."""
        return ", ".join(
            value if key in shared else f"{key}={value}"
            for key, value in self.labels.items()
        )

    def values(self, times_ms: Sequence[int]) -> list[float | None]:
        return [self.points.get(time_ms) for time_ms in times_ms]


async def show_metrics(
    traceql: str, *, url: str, since: str, step: str, as_json: bool
) -> int:
    """Run a metrics query, print the result, and return the exit code.

    Raises:
        ConfigError: `since` or `step` is not a valid duration.
        InvalidQueryError: The stack rejected the query.
        QueryError: The stack is unreachable.
    """
    since_s = seconds_of("--since", since)
    step_s = seconds_of("--step", step) if step else default_step_s(since_s)
    async with open_query(url) as query:
        results, warning = await compute(query, traceql, since_s=since_s, step_s=step_s)
    if as_json:
        series = [
            {"labels": result.labels, "points": list(result.points.items())}
            | ({"estimated": True} if result.is_estimate else {})
            for result in results
        ]
        print_json({"series": series, "step_s": step_s, "missing": warning})
        return EXIT_OK
    columns = shutil.get_terminal_size().columns
    lines = draw(
        results, step_s=step_s, columns=columns, write=value_formatter(traceql)
    )
    print_text(lines)
    if notes := notes_of(results, warning):
        print_notes(notes)
    return EXIT_OK


def notes_of(results: Sequence[PlottedSeries], warning: str) -> list[str]:
    has_estimates = any(each.is_estimate for each in results)
    return list(filter(None, [warning, _ESTIMATE_NOTE if has_estimates else ""]))


def default_step_s(since_s: int) -> int:
    """Return the smallest round step that yields at most `_MAX_POINTS` points."""
    shortest_s = max(1, math.ceil(since_s / _MAX_POINTS))
    return next(
        (step_s for step_s in _ROUND_STEPS_S if step_s >= shortest_s), shortest_s
    )


async def compute(
    query: QueryClient, traceql: str, *, since_s: int, step_s: int
) -> tuple[list[PlottedSeries], str]:
    """Run a range query up to now; return the series and any partial-result warning."""
    params = {
        "q": traceql,
        "since": f"{since_s}s",
        "step": f"{step_s}s",
        "estimate": "true",
    }
    response = await query.request("/tempo/api/metrics/query_range", params)
    match response:
        case {"series": list(series), **rest}:
            return [_series(raw) for raw in series], str(rest.get("message", ""))
    raise QueryError("invalid response from the stack: expected a list of series")


def draw(
    results: Sequence[PlottedSeries],
    *,
    step_s: int,
    columns: int,
    write: Callable[[float], str] = number,
) -> Iterator[str]:
    """Yield a bar chart for a single series, or one sparkline per series.

    All series share a scale from 0 to the highest value. `write` formats values.
    """
    times_ms = step_times_ms(results, step_s)
    if not times_ms:
        yield "no data"
        return
    plotted = results
    if len(results) > MAX_SHOWN:
        plotted = heapq.nlargest(MAX_SHOWN, results, key=_highest)
    samples = [value for series in plotted for value in series.points.values()]
    top = max(samples)
    if len(results) == 1:
        width = max(columns - _NUMBER_COLUMNS - 2, _MIN_CHART_COLUMNS)
        values = downsample(results[0].values(times_ms), width)
        yield display_name(results[0].name(("__name__",)), columns)
        scale = [results[0].marker + write(top), *[""] * (_HEIGHT - 2), "0"]
        for mark, row in zip(scale, bars(values, _HEIGHT, top), strict=True):
            yield f"{mark.rjust(_NUMBER_COLUMNS)} ┤{row}".rstrip()
        yield " " * (_NUMBER_COLUMNS + 2) + _axis(times_ms, len(values), width)
        return
    shared = [
        key
        for key in results[0].labels
        if all(key in series.labels for series in results)
    ]
    names = [
        display_name(name, _MAX_LABEL_COLUMNS)
        for name in (
            ", ".join(shared) or "SERIES",
            *(series.name(shared) for series in plotted),
        )
    ]
    label = max(map(cell_len, names))
    width = max(columns - label - 2 * (_NUMBER_COLUMNS + 2) - 2, _MIN_CHART_COLUMNS)
    numbers = f"{'MAX'.rjust(_NUMBER_COLUMNS)}  {'LAST'.rjust(_NUMBER_COLUMNS)}"
    drawn = [downsample(series.values(times_ms), width) for series in plotted]
    yield f"{fill(names[0], label)}  {numbers}  {_axis(times_ms, len(drawn[0]), width)}"
    for name, series, values in zip(names[1:], plotted, drawn, strict=True):
        yield f"{fill(name, label)}  {_numbers(series, write)}  {bars(values, 1, top)[0]}".rstrip()
    if len(results) > len(plotted):
        yield f"… {len(results) - len(plotted)} more series; use --json to see all"


def step_times_ms(results: Sequence[PlottedSeries], step_s: int) -> range:
    """Return the timestamps of all steps from the first sample to the last."""
    timestamps = [time_ms for series in results for time_ms in series.points]
    return (
        range(min(timestamps), max(timestamps) + 1, step_s * 1000)
        if timestamps
        else range(0)
    )


def downsample(values: Values, width: int) -> list[float | None]:
    """Downsample to at most `width` values, taking maxima so that short peaks stay visible."""
    count = max(1, math.ceil(len(values) / max(1, width)))
    buckets = (values[start : start + count] for start in range(0, len(values), count))
    return [
        max((value for value in bucket if value is not None), default=None)
        for bucket in buckets
    ]


def bars(values: Values, height: int, top: float) -> list[str]:
    """Render `values` as `height` rows of bars, top row first, with `top` as full scale.

    Any positive value is drawn at least one eighth of a row high.
    """
    filled = [_eighths(value, height, top) for value in values]
    return [
        "".join(_EIGHTHS[min(max(eighths - 8 * row, 0), 8)] for eighths in filled)
        for row in reversed(range(height))
    ]


def value_formatter(traceql: str) -> Callable[[float], str]:
    """Return the formatter for a metrics query's values: durations or plain numbers."""
    try:
        root = parse(traceql).root
    except QuerySyntaxError:
        return number  # A newer stack may support syntax that this parser does not.
    while isinstance(root, syntax.MetricsFilter):
        root = root.metrics
    measure = root.measure if isinstance(root, syntax.SeriesExpression) else None
    if not isinstance(measure, syntax.MetricsFunction) or measure.of is None:
        return number
    # A histogram's values are counts, even if its buckets are durations.
    is_count = measure.function == "histogram_over_time"
    is_duration = measure.of.type is syntax.Type.DURATION and not is_count
    return duration if is_duration else number


def duration(seconds: float) -> str:
    if math.isfinite(seconds):
        return format_duration(round(seconds * NS_PER_S))
    return number(seconds)


def _highest(series: PlottedSeries) -> float:
    return max(series.points.values(), default=0.0)


def _numbers(series: PlottedSeries, write: Callable[[float], str]) -> str:
    last = list(series.points.values())[-1:] or [0.0]
    return "  ".join(
        (series.marker + write(value)).rjust(_NUMBER_COLUMNS)
        for value in (_highest(series), *last)
    )


def _axis(times_ms: range, drawn: int, width: int) -> str:
    """Render a time axis for `drawn` chart columns, with labels that fit within `width`."""
    if (times_ms[-1] - times_ms[0]) // 1000 >= _DAY_S:
        form = "%m-%d %H:%M"
    else:
        form = "%H:%M" if times_ms.step % _MINUTE_MS == 0 else "%H:%M:%S"
    steps = math.ceil(len(times_ms) / drawn)
    line = ""
    for column in range(0, drawn, _TICK_COLUMNS):
        moment = dt.datetime.fromtimestamp(times_ms[column * steps] // 1000, dt.UTC)
        text = local_time(moment).strftime(form if line else f"{form} %Z")
        if line and (len(line) >= column or column + len(text) > width):
            continue
        line = line.ljust(column) + text
    return line


def _series(raw: object) -> PlottedSeries:
    match raw:
        case {"labels": list(labels), "samples": list(samples), **rest}:
            return PlottedSeries(
                dict(_label(item) for item in labels),
                # NaN and infinity are encoded as JSON strings.
                dict(_point(item) for item in samples if not _is_text(item)),
                rest.get("estimated") is True,
            )
    raise QueryError("invalid response from the stack: expected a list of series")


def _is_text(sample: object) -> bool:
    return isinstance(sample, dict) and isinstance(sample.get("value"), str)


def _label(raw: object) -> tuple[str, str]:
    match raw:
        case {"key": str(key), "value": {**value}}:
            return key, value_text(next(iter(value.values()), ""))
    raise QueryError("invalid response from the stack: label without a name")


def _point(raw: object) -> tuple[int, float]:
    match raw:
        case {"timestampMs": str(time_ms), "value": int() | float() as value}:
            return int(time_ms), float(value)
    raise QueryError("invalid response from the stack: sample without a time or value")


def _eighths(value: float | None, height: int, top: float) -> int:
    if value is None or not value > 0 or not top > 0:
        return 0
    share = min(value / top, 1) if math.isfinite(value) else 1
    return max(1, round(share * height * 8))
