"""``zerostate metrics``."""

import time

import pytest

import kit.stack.spans as kit
from kit.stack.asked import asked
from kit.stack.spans import batch, of_service, span
from zerostate.cli.main import main
from zerostate.cli.stack.metrics import (
    MAX_SHOWN,
    Series,
    bars,
    compute,
    draw,
    fitted,
    value_formatter,
)
from zerostate.cli.text import number
from zerostate.errors import InvalidQueryError


def _minutes(*values):
    return {minute * 60_000: float(one) for minute, one in enumerate(values)}


def _drawn(*series, columns=60):
    return list(draw(series, step_s=60, columns=columns))


def test_a_single_series_is_a_chart_with_a_scale():
    name, *rows, axis = _drawn(Series({"__name__": "rate"}, _minutes(8, 4, 0, 1)))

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
    assert axis.strip().endswith(":00")
    assert _drawn(Series({"p": "0.95"}, _minutes(1)))[0] == "p=0.95"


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
        (60, 60, "00:00     00:10     00:20     00:30"),
        (60, 29, "00:00     00:20"),
        (1, 60, "00:00:00  00:00:10  00:00:20  00:00:30"),
        (3_600, 60, "01-01 00:00         01-01 20:00"),
    ],
)
def test_each_time_begins_at_its_column(step_s, columns, axis):
    points = {step * step_s * 1_000: 1.0 for step in range(36)}
    *_, first_row, shown = draw([Series({}, points)], step_s=step_s, columns=columns)

    assert shown == " " * (first_row.index("┤") + 1) + axis


def test_several_series_are_a_line_each_on_one_scale():
    labels = [{"service": "shöp", "name": "a"}, {"service": "銀行", "name": "b"}]
    header, first, second = _drawn(
        Series(labels[0], _minutes(8, 4)), Series(labels[1], _minutes(1, 2))
    )

    assert header.startswith("service, name      MAX     LAST  ")
    assert first == "shöp, a              8        4  █▄"
    assert second == "銀行, b              2        2  ▁▂"


def test_steps_without_a_value_are_gaps_and_many_series_are_cut():
    gap = {0: 1.0, 180_000: 1.0}
    lines = _drawn(*(Series({"n": str(n)}, gap) for n in range(MAX_SHOWN + 2)))

    assert lines[1].endswith("█  █")
    assert len(lines) == MAX_SHOWN + 2
    assert lines[-1] == "… 2 more series; --json has all"
    assert _drawn() == _drawn(Series({}, {})) == ["no data"]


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
def test_durations_are_written_with_their_unit(traceql, high, low):
    series = [Series({"n": "a"}, _minutes(1.5, 0.02)), Series({"n": "b"}, _minutes(0))]
    lines = draw(series, step_s=60, columns=60, write=value_formatter(traceql))

    assert list(lines)[1].startswith(f"a  {high.rjust(7)}  {low.rjust(7)}  █")
    assert value_formatter(traceql)(7_200) == (
        "7.2k s" if high.endswith("s") else "7.2k"
    )


def test_labels_that_not_all_have_are_named():
    both = {"of": "selection"}
    header, *lines = _drawn(
        Series(both | {"name": "a"}, _minutes(1)),
        Series(both | {"kind": "b"}, _minutes(2)),
    )

    assert header.split()[0] == "of"
    assert [line.split()[:2] for line in lines] == [
        ["selection,", "name=a"],
        ["selection,", "kind=b"],
    ]


def test_of_many_series_the_highest_are_shown():
    series = [Series({"n": str(n)}, _minutes(n)) for n in range(MAX_SHOWN + 5)]
    _, *lines, _ = _drawn(*series)

    assert sorted(int(line.split()[0]) for line in lines) == list(
        range(5, MAX_SHOWN + 5)
    )


def _computed(traceql):
    begun_ms = (time.time_ns() - kit.T0_NS) // kit.MS_NS - 90_000
    spans = [
        of_service(name, span(n, 1, start_ms=begun_ms))
        for n, name in enumerate(["shop", "shop", "bank"], start=1)
    ]
    return asked(
        lambda query: compute(query, traceql, since_s=600, step_s=60), batch(*spans)
    )


def test_series_come_from_the_stack():
    series, missing = _computed("{ } | count_over_time() by (resource.service.name)")

    assert missing == ""
    assert {one.name(): sum(one.points.values()) for one in series} == {
        "resource.service.name=shop": 2,
        "resource.service.name=bank": 1,
    }


def test_labels_are_written_as_in_traceql():
    series, _ = _computed("{ } | rate() by (status, span.none)")

    assert [one.name() for one in series] == ["status=unset, span.none=nil"]


def test_a_query_that_cannot_be_read_is_refused_with_the_stacks_words():
    with pytest.raises(InvalidQueryError, match="add a function such as"):
        _computed("{ }")


def test_a_step_that_is_no_time_is_refused(capsys):
    assert main(["metrics", "{ } | rate()", "--step", "0s"]) == 2
    assert "--step: '0s' is not a duration" in capsys.readouterr().err


def test_a_row_shows_values_in_eighths():
    assert bars([0, 1, 2, 3, 4, 5, 6, 7, 8], 1, 8) == [" ▁▂▃▄▅▆▇█"]


def test_higher_values_fill_more_rows():
    assert bars([1, 2, 3, 4], 2, 4) == [
        "  ▄█",
        "▄███",
    ]


def test_what_is_there_is_seen_and_what_is_not_is_blank():
    assert bars([None, 0, -1, 0.001, float("inf")], 1, 100) == ["   ▁█"]
    assert bars([0, 0], 2, 0) == ["  ", "  "]


def test_a_long_curve_keeps_its_peaks():
    assert fitted([1, 9, 2, None, None, None, 3], 4) == [9, 2, None, 3]
    assert fitted([1, 2], 4) == [1, 2]
    assert len(fitted([1.0] * 11_000, 60)) <= 60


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
def test_a_number_has_three_digits(value, text):
    assert number(value) == text
