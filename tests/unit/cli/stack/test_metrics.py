"""``zerostate metrics``."""

import time
from dataclasses import replace

import pytest

import kit.stack.spans as kit
from kit.stack.cli_client import asked
from kit.stack.spans import batch, of_service, span
from zerostate.cli.main import main
from zerostate.cli.stack.metrics import (
    MAX_SHOWN,
    PlottedSeries,
    bars,
    compute,
    downsample,
    draw,
    notes_of,
    value_formatter,
)
from zerostate.cli.text import number
from zerostate.errors import InvalidQueryError


def _minutes(*values):
    return {minute * 60_000: float(item) for minute, item in enumerate(values)}


def _drawn(*series, columns=60):
    return list(draw(series, step_s=60, columns=columns))


def test_single_series_is_drawn_as_chart():
    name, *rows, axis = _drawn(
        PlottedSeries({"__name__": "rate"}, _minutes(8, 4, 0, 1))
    )

    assert name == "rate"
    assert [row.strip() for row in rows] == [
        "8 ┤█",
        "┤█",
        "┤█",
        "┤█",
        "┤██",
        "┤██",
        "┤██",
        "0 ┤██ █",
    ]
    assert axis.split()[0].endswith(":00")
    assert _drawn(PlottedSeries({"p": "0.95"}, _minutes(1)))[0] == "p=0.95"


@pytest.fixture
def in_utc(monkeypatch):
    with monkeypatch.context() as changed:
        changed.setenv("TZ", "UTC")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("in_utc")
@pytest.mark.parametrize(
    ("step_s", "columns", "axis"),
    [
        (60, 60, "00:00 UTC 00:10     00:20     00:30"),
        (60, 29, "00:00 UTC 00:20"),
        (1, 60, "00:00:00 UTC        00:00:20  00:00:30"),
        (3_600, 60, "01-01 00:00 UTC     01-01 20:00"),
    ],
)
def test_axis_labels_align_with_columns(step_s, columns, axis):
    points = {step * step_s * 1_000: 1.0 for step in range(36)}
    *_, first_row, shown = draw(
        [PlottedSeries({}, points)], step_s=step_s, columns=columns
    )

    assert shown == " " * (first_row.index("┤") + 1) + axis


def test_multiple_series_share_one_scale():
    labels = [{"service": "shöp", "name": "a"}, {"service": "銀行", "name": "b"}]
    header, first, second = _drawn(
        PlottedSeries(labels[0], _minutes(8, 4)),
        PlottedSeries(labels[1], _minutes(1, 2)),
    )

    assert header.startswith("service, name      MAX     LAST  ")
    assert first == "shöp, a              8        4  █▄"
    assert second == "銀行, b              2        2  ▁▂"


def test_missing_steps_are_gaps_and_excess_series_are_omitted():
    gap = {0: 1.0, 180_000: 1.0}
    lines = _drawn(*(PlottedSeries({"n": str(n)}, gap) for n in range(MAX_SHOWN + 2)))

    assert lines[1].endswith("█  █")
    assert len(lines) == MAX_SHOWN + 2
    assert lines[-1] == "… 2 more series; use --json to see all"
    assert _drawn() == _drawn(PlottedSeries({}, {})) == ["no data"]


@pytest.mark.parametrize(
    ("traceql", "high", "low"),
    [
        ("{ } | quantile_over_time(duration, .5)", "1.5 s", "20 ms"),
        ("{ } | max_over_time(duration) by (name) | topk(2)", "1.5 s", "20 ms"),
        ("{ } | avg_over_time(span.rows)", "1.5", "0.02"),
        ("{ } | histogram_over_time(duration)", "1.5", "0.02"),
        ("({ } | rate()) / ({ } | rate())", "1.5", "0.02"),
        ("{ } | something_newer(duration)", "1.5", "0.02"),
    ],
)
def test_duration_values_have_units(traceql, high, low):
    series = [
        PlottedSeries({"n": "a"}, _minutes(1.5, 0.02)),
        PlottedSeries({"n": "b"}, _minutes(0)),
    ]
    lines = draw(series, step_s=60, columns=60, write=value_formatter(traceql))

    assert list(lines)[1].startswith(f"a  {high.rjust(7)}  {low.rjust(7)}  █")
    assert value_formatter(traceql)(7_200) == ("2 h" if high.endswith("s") else "7.2k")


def test_unshared_labels_include_their_keys():
    both = {"of": "selection"}
    header, *lines = _drawn(
        PlottedSeries(both | {"name": "a"}, _minutes(1)),
        PlottedSeries(both | {"kind": "b"}, _minutes(2)),
    )

    assert header.split()[0] == "of"
    assert [line.split()[:2] for line in lines] == [
        ["selection,", "name=a"],
        ["selection,", "kind=b"],
    ]


def test_highest_series_are_drawn_when_truncated():
    series = [PlottedSeries({"n": str(n)}, _minutes(n)) for n in range(MAX_SHOWN + 5)]
    _, *lines, _ = _drawn(*series)

    assert sorted(int(line.split()[0]) for line in lines) == list(
        range(5, MAX_SHOWN + 5)
    )


def _computed(traceql):
    start_ms = (time.time_ns() - kit.T0_NS) // kit.MS_NS - 90_000
    spans = [
        of_service(name, span(n, 1, start_ms=start_ms))
        for n, name in enumerate(["shop", "shop", "bank"], start=1)
    ]
    return asked(
        lambda query: compute(query, traceql, since_s=600, step_s=60), batch(*spans)
    )


def test_compute_returns_series():
    series, missing = _computed("{ } | count_over_time() by (resource.service.name)")

    assert missing == ""
    assert {item.name(): sum(item.points.values()) for item in series} == {
        "resource.service.name=shop": 2,
        "resource.service.name=bank": 1,
    }


def test_series_of_sampled_spans_is_an_estimate_and_marked():
    start_ms = (time.time_ns() - kit.T0_NS) // kit.MS_NS - 90_000
    sampled = replace(span(1, 1, "sampled", start_ms=start_ms), trace_state="ot=th:c")
    spans = of_service("shop", sampled, span(2, 1, "whole", start_ms=start_ms))
    traceql = "{ } | count_over_time() by (name)"

    series, _ = asked(
        lambda query: compute(query, traceql, since_s=600, step_s=60), batch(spans)
    )

    _, *rows = _drawn(*series)
    assert [row.split()[:2] for row in rows] == [["sampled", "~4"], ["whole", "1"]]
    assert _drawn(series[0])[1].split()[0] == "~4"
    assert "estimates" in notes_of(series, "")[0]
    assert notes_of(series[1:], "") == []


def test_labels_use_traceql_notation():
    series, _ = _computed("{ } | rate() by (status, span.none)")

    assert [item.name() for item in series] == ["status=unset, span.none=nil"]


def test_invalid_query_raises_stack_error_message():
    with pytest.raises(InvalidQueryError, match="add a function such as"):
        _computed("{ }")


def test_zero_step_is_rejected(capsys):
    assert main(["metrics", "{ } | rate()", "--step", "0s"]) == 2
    assert (
        "--step: must be a whole number of seconds, at least 1s, got '0s'"
        in capsys.readouterr().err
    )


def test_bars_have_eighth_resolution():
    assert bars([0, 1, 2, 3, 4, 5, 6, 7, 8], 1, 8) == [" ▁▂▃▄▅▆▇█"]


def test_bars_span_multiple_rows():
    assert bars([1, 2, 3, 4], 2, 4) == [
        "  ▄█",
        "▄███",
    ]


def test_bars_show_small_values_and_blank_non_positive_ones():
    assert bars([None, 0, -1, 0.001, float("inf")], 1, 100) == ["   ▁█"]
    assert bars([0, 0], 2, 0) == ["  ", "  "]


def test_downsampling_preserves_peaks():
    assert downsample([1, 9, 2, None, None, None, 3], 4) == [9, 2, None, 3]
    assert downsample([1, 2], 4) == [1, 2]
    assert len(downsample([1.0] * 11_000, 60)) <= 60


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (0, "0"),
        (0.01234, "0.0123"),
        (999, "999"),
        (1234, "1.23k"),
        (2.5e6, "2.5M"),
        (3e9, "3G"),
        (float("inf"), "inf"),
    ],
)
def test_number_has_three_significant_digits(value, text):
    assert number(value) == text
