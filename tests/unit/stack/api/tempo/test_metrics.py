"""Tests for the TraceQL metrics endpoints."""

import sys
import time
from dataclasses import replace

import pytest

from kit.stack.spans import T0_NS, batch, of_service, span
from kit.stack.temp_store import query_client
from zerostate.stack.api.tempo.params import parse_metrics
from zerostate.stack.store.context import cancellation
from zerostate.stack.store.segments import query_timeout

T0_S = T0_NS // 10**9
RANGE = {"start": T0_S, "end": T0_S + 120}


@pytest.fixture
def queries_take(monkeypatch):
    """Return a function that fixes the time between setting a deadline and checking it."""

    def fix(elapsed_s):
        # In the future, so that code that reads the real clock never finds a deadline passed.
        start_s = time.monotonic() + 3600
        for name, module in list(sys.modules.items()):
            if name.startswith("zerostate.stack.store") and hasattr(
                module, "monotonic"
            ):
                monkeypatch.setattr(module, "monotonic", lambda: start_s)
        for module in (cancellation, query_timeout):
            monkeypatch.setattr(module, "monotonic", lambda: start_s + elapsed_s)

    return fix


def points(series):
    return [
        (int(item["timestampMs"]) // 1000 - T0_S, item["value"])
        for item in series["samples"]
    ]


def labels(series):
    return {item["key"]: item["value"] for item in series["labels"]}


def test_range_query_has_one_sample_at_end_of_each_step(tempo_get):
    query = "{ resource.service.name = `web` } | count_over_time() by (span.items)"
    body = tempo_get("/api/metrics/query_range", q=query, step="60s", **RANGE)

    assert body["metrics"] == {}
    assert "status" not in body
    assert [(labels(item), points(item)) for item in body["series"]] == [
        ({"span.items": {"intValue": "1"}}, [(60, 1), (120, 0)]),
        ({"span.items": {"intValue": "2"}}, [(60, 0), (120, 1)]),
    ]


@pytest.mark.parametrize(
    ("hint", "expected"),
    [
        ("", False),
        ("with(extrapolate=false)", False),
        ("with(sample=true, extrapolate=true)", True),
    ],
)
def test_extrapolate_hint_is_parsed(hint, expected):
    assert parse_metrics({"q": f"{{ }} | rate() {hint}"})[1] is expected


def sampled_series(path, query, **params):
    """Return the series of a sampled span and an unsampled one."""
    sampled = replace(span(1, 1, "sampled"), trace_state="ot=th:c")
    client = query_client(batch(of_service("web", sampled, span(2, 1, "whole"))))
    params |= RANGE | {"q": query, "step": "120s"}
    return client.get(f"/tempo/api/metrics/{path}", params=params).json()["series"]


@pytest.mark.parametrize("path", ["query", "query_range"])
@pytest.mark.parametrize(
    ("hint", "params", "expected"),
    [
        ("", {}, (1, None)),
        ("", {"estimate": "true"}, (4, True)),
        ("with(extrapolate=false)", {"estimate": "true"}, (1, None)),
        ("with(extrapolate=true)", {}, (4, None)),
    ],
)
def test_estimates_are_marked_for_clients_that_ask(path, hint, params, expected):
    query = f"{{ }} | count_over_time() by (name) {hint}"

    series = sampled_series(path, query, **params)

    values = (each.get("value") or each["samples"][0]["value"] for each in series)
    markers = (each.get("estimated") for each in series)
    assert list(zip(values, markers, strict=True)) == [expected, (1, None)]


def test_estimates_of_a_comparison_are_marked():
    query = "{ } | compare({ status = error })"

    series = sampled_series("query", query, estimate="true")

    assert {each["estimated"] for each in series} == {True}


def test_unlabelled_series_is_named_after_function(tempo_get):
    drilldown = "{nestedSetParent<0 && true} | rate()  with(sample=true)"
    [series] = tempo_get("/api/metrics/query_range", q=drilldown, step="60", **RANGE)[
        "series"
    ]

    assert labels(series) == {"__name__": {"stringValue": "rate"}}
    assert points(series) == [(60, 1 / 60), (120, 1 / 60)]


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        (
            "{ name = `order` } | quantile_over_time(duration, 0, 1)",
            [({"p": {"doubleValue": 0}}, 0.1), ({"p": {"doubleValue": 1}}, 0.3)],
        ),
        (
            "{ name = `order` } | max_over_time(duration) by (span.gift)",
            [
                ({"span.gift": {"boolValue": False}}, 0.1),
                ({"span.gift": {"boolValue": True}}, 0.3),
            ],
        ),
        (
            "{ name = `charge` } | count_over_time() by (span.user)",
            [({"span.user": {"stringValue": "nil"}}, 2)],
        ),
        ("{ name = `none` } | rate()", []),
    ],
)
def test_instant_query_has_one_value_per_series(tempo_get, query, expected):
    results = tempo_get("/api/metrics/query", query=query, **RANGE)["series"]

    assert [(labels(item), item["value"]) for item in results] == expected


def test_drilldown_compare_query(tempo_get):
    query = "{true && true} | compare({status = error}, 10)"
    body = tempo_get("/api/metrics/query_range", q=query, step="120s", **RANGE)
    results = {
        (group["stringValue"], value["stringValue"]): points(item)
        for item in body["series"]
        if (group := labels(item)["__meta_type"])
        and (value := labels(item).get("resource.service.name"))
    }

    assert results == {
        ("baseline", "pay"): [(120, 1)],
        ("baseline", "web"): [(120, 2)],
        ("baseline_total", "nil"): [(120, 3)],
        ("selection", "pay"): [(120, 1)],
        ("selection_total", "nil"): [(120, 1)],
    }
    roots = {
        (name, labels(item)[name]["stringValue"])
        for item in body["series"]
        for name in ("rootName", "rootServiceName")
        if name in labels(item)
        and labels(item)["__meta_type"]["stringValue"] == "selection"
    }
    assert roots == {("rootName", "order"), ("rootServiceName", "web")}


@pytest.mark.parametrize(
    ("params", "first", "steps"),
    [
        ({}, -3465, 240),
        ({"since": "1m"}, 60.25, 240),
        ({"since": "1d"}, -86100, 289),
        ({"start": f"{T0_S - 10}.5", "end": "2027-01-15T08:00:20.5Z"}, -9.4, 300),
        ({"start": T0_NS, "end": T0_NS + 7 * 10**9, "step": "2.5"}, 2.5, 3),
        ({"start": T0_S - 3, "end": T0_S + 11, "step": "10s"}, 0, 3),
        ({"start": T0_S - 3, "end": T0_S + 7, "step": "10s"}, 7, 1),
        ({"start": T0_S - 3, "end": T0_S + 7, "step": "1h"}, 7, 1),
    ],
)
def test_time_range_and_step_formats(tempo_get, params, first, steps):
    query = "{ } | count_over_time()"
    [series] = tempo_get("/api/metrics/query_range", q=query, **params)["series"]
    samples = series["samples"]

    assert int(samples[0]["timestampMs"]) == T0_S * 1000 + first * 1000
    assert len(samples) == steps


def exemplars(series):
    return [
        (
            int(item["labels"][0]["value"]["stringValue"], 16),
            int(item["timestampMs"]) // 1000 - T0_S,
            item["value"],
        )
        for item in series.get("exemplars", ())
    ]


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("{ name = `order` } | rate()", [[(1, 60, 1 / 60), (2, 120, 1 / 60)]]),
        ("{ } | max_over_time(duration) > 0", [[(1, 60, 0.1), (2, 120, 0.3)]]),
        (
            "{ name = `order` } | count_over_time() by (span.user) | topk(1)",
            [[(1, 60, 1)], [(2, 120, 1)]],
        ),
        (
            "{ name = `order` } | quantile_over_time(duration, .5)",
            [[(1, 60, 0.1), (2, 120, 0.3)]],
        ),
        ("({ } | rate()) / ({ } | rate())", [[]]),
        ("{ } | compare({ status = error }, 1)", None),
    ],
)
def test_exemplars_link_points_to_traces(tempo_get, queries_take, query, expected):
    queries_take(0.249)
    results = tempo_get("/api/metrics/query_range", q=query, step="60s", **RANGE)[
        "series"
    ]

    if expected is None:
        assert not any(map(exemplars, results))
    else:
        assert [exemplars(item) for item in results] == expected
    without = tempo_get("/api/metrics/query_range", q=query, exemplars=0, **RANGE)[
        "series"
    ]
    assert not any(map(exemplars, without))


def test_slow_exemplar_search_is_abandoned_after_250_ms(tempo_get, queries_take):
    queries_take(0.251)
    query = "{ name = `order` } | count_over_time()"
    body = tempo_get("/api/metrics/query_range", q=query, step="60s", **RANGE)

    [series] = body["series"]
    assert points(series) == [(60, 1), (120, 1)]
    assert not exemplars(series)
    assert "status" not in body


def test_truncated_series_are_marked_partial(tempo_get):
    query = {"q": "{ } | rate() by (name)", "step": "60s", **RANGE}
    body = tempo_get("/api/metrics/query_range", maxSeries=1, **query)

    assert len(body["series"]) == 1
    assert body["status"] == "PARTIAL"
    assert body["message"] == "result truncated to 1 of 2 series"


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({}, "parameter 'q' is required"),
        ({"q": "{ }"}, "not a metrics query; add a function such as '| rate()'"),
        ({"q": "{ } | rat()"}, "column 7: "),
        ({"step": "0s"}, "parameter 'step' must be greater than 0"),
        ({"step": "-1"}, "parameter 'step' must be a duration"),
        ({"step": "1ms"}, "query has 3600000 steps; the limit is 11000: "),
        ({"start": T0_S + 9, "end": T0_S}, "'start' must be before 'end'"),
        ({"end": "now"}, "parameter 'end' must be a time"),
    ],
)
def test_invalid_metrics_parameter_is_rejected(tempo_get, params, message):
    all_params = {"q": "{ } | rate()"} | params if params else {}

    assert message in tempo_get("/api/metrics/query_range", 400, **all_params)
