"""``/api/zs/compare``, and ``zerostate compare``, which shows it."""

import time

import pytest

import kit.stack.spans as kit
from kit.stack.asked import asked
from kit.stack.spans import batch, of_service, span
from zerostate.cli.main import main
from zerostate.cli.stack.comparison import compare, table
from zerostate.errors import InvalidQueryError

_HEADS = ("SELECTED", "OTHERS")
_HOUR_MS = 3_600_000


def _traffic(*, ago_ms=60_000, first=1, version="2", failing=20, duration_ms=1):
    """Return 60 spans of a version; those that fail are on one host, of three."""
    begun_ms = (time.time_ns() - kit.T0_NS) // kit.MS_NS - ago_ms
    spans = []
    for number in range(60):
        error = number < failing
        attributes = [
            ("host", "c" if error else "ab"[number % 2]),
            ("request", f"{first}-{number}"),
        ]
        if error:
            attributes.append(("error.type", "timeout"))
        spans.append(
            span(
                first + number,
                1,
                start_ms=begun_ms,
                duration_ms=duration_ms,
                attributes=tuple(attributes),
                error=error,
            )
        )
    return batch(of_service("shop", *spans, resource=(("service.version", version),)))


def _compared(selection, *stored, others="", ago_s=0):
    return asked(
        lambda query: compare(
            query, selection, others=others, since_s=3_600, ago_s=ago_s
        ),
        *stored,
    )


def test_the_cause_is_told_first_and_what_restates_the_selection_last():
    answer = _compared("{ status = error }", _traffic())

    assert (answer["selection"], answer["baseline"]) == ({"spans": 20}, {"spans": 40})
    first, *rest = answer["attributes"]
    assert first["attribute"] == "span.host"
    assert first["values"][0] == {
        "value": "c",
        "selection": {"spans": 20, "share": 1.0},
        "baseline": {"spans": 0, "share": 0.0},
    }
    assert {one["attribute"] for one in rest} == {"status", "span.error.type"}
    assert all(one["restatesSelection"] for one in rest)

    counts, head, row, *_, same = table(answer, _HEADS)
    assert counts == "20 spans, compared with 40 others"
    assert head.split() == ["EXPLAINS", "ATTRIBUTE", "VALUE", *_HEADS]
    assert row.split()[1:] == ["span.host", "c", "100.0%", "0.0%"]
    assert same.startswith("Says the same as the selection: ")


def test_now_is_compared_with_before():
    before = _traffic(ago_ms=24 * _HOUR_MS + 60_000, first=100, version="1")
    answer = _compared("{ }", _traffic(), before, ago_s=24 * 3600)

    [found] = answer["attributes"]
    assert found["attribute"] == "resource.service.version"
    assert {one["value"] for one in found["values"]} == {"1", "2"}


def test_what_became_of_each_operation_is_told():
    day_ms = 24 * _HOUR_MS
    before = _traffic(ago_ms=day_ms + 60_000, first=100, failing=6, duration_ms=50)
    now = _traffic(failing=0, duration_ms=100)
    answer = _compared("{ }", now, before, ago_s=day_ms // 1000)

    [operation] = answer["operations"]
    now, then = operation["selection"], operation["baseline"]
    assert (now["calls"], now["errors"], now["p95"]) == (60, 0, 100_000)
    assert (then["calls"], then["errorRatio"], then["p95"]) == (60, 0.1, 50_000)
    *_, head, row = table(answer, _HEADS)
    assert head.split() == [
        "SERVICE",
        "OPERATION",
        "KIND",
        "CALLS/S",
        "ERRORS",
        "95",
        "%",
    ]
    assert row.endswith("0.0167 → 0.0167  10.0% → 0.0%  50 ms → 100 ms")


def test_two_conditions_are_compared():
    old = _traffic(first=100, version="1", failing=0)
    other = _traffic(first=200, version="0")
    answer = _compared(
        '{ resource.service.version = "2" } // new',
        *(_traffic(), old, other),
        others='{ resource.service.version = "1" } // old',
    )

    assert (answer["selection"], answer["baseline"]) == ({"spans": 60}, {"spans": 60})
    found = {one["attribute"]: one["restatesSelection"] for one in answer["attributes"]}
    assert found["resource.service.version"]
    assert not found["span.host"]


def test_few_spans_are_told_to_be_too_few():
    answer = _compared("{ status = error }", _traffic(failing=2))

    counts, told, *_ = table(answer, _HEADS)
    assert counts == "2 spans, compared with 58 others"
    assert "too few" in told


@pytest.mark.parametrize(
    ("selection", "told"),
    [
        ("{ } | rate()", "must select spans"),
        ("{ } >> { }", "one condition in braces"),
        ("{ status = eror }", "column"),
        ("{ traceDuration > 1s }", "looks at single spans"),
        ("{ childCount > 1 || status = error }", "looks at single spans"),
    ],
)
def test_what_cannot_be_compared_is_refused(selection, told):
    with pytest.raises(InvalidQueryError, match=told):
        _compared(selection)


@pytest.mark.parametrize(
    ("params", "told"),
    [
        ({}, "'selection', or 'baselineStart' and 'baselineEnd', is required"),
        ({"selection": "{ }", "baselineStart": "1"}, "add its condition to 'q'"),
        ({"baselineStart": "2", "baselineEnd": "1"}, "must be before 'baselineEnd'"),
    ],
)
def test_parameters_that_do_not_fit_are_refused(params, told):
    with pytest.raises(InvalidQueryError, match=told):
        asked(lambda query: query.ask("/api/zs/compare", params))


def test_options_that_do_not_go_together_are_refused(capsys):
    assert main(["compare", "{ }", "--with", "{ }", "--ago", "1d"]) == 2
    assert "--with, --ago: only one" in capsys.readouterr().err
