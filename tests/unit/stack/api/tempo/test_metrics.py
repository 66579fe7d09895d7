"""Series as Grafana asks for them and draws them."""

import pytest

from kit.stack.spans import T0_NS

T0_S = T0_NS // 10**9
RANGE = {"start": T0_S, "end": T0_S + 120}


def points(series):
    return [
        (int(one["timestampMs"]) // 1000 - T0_S, one["value"])
        for one in series["samples"]
    ]


def labels(series):
    return {one["key"]: one["value"] for one in series["labels"]}


def test_a_range_has_a_point_for_each_step(ask):
    query = "{ resource.service.name = `web` } | count_over_time() by (span.items)"
    answer = ask("/api/metrics/query_range", q=query, step="60s", **RANGE)

    assert answer["metrics"] == {}
    assert "status" not in answer
    assert [(labels(one), points(one)) for one in answer["series"]] == [
        ({"span.items": {"intValue": "1"}}, [(0, 1), (60, 0)]),
        ({"span.items": {"intValue": "2"}}, [(0, 0), (60, 1)]),
    ]


def test_a_series_without_labels_is_named_after_its_function(ask):
    drilldown = "{nestedSetParent<0 && true} | rate()  with(sample=true)"
    [series] = ask("/api/metrics/query_range", q=drilldown, step="60", **RANGE)[
        "series"
    ]

    assert labels(series) == {"__name__": {"stringValue": "rate"}}
    assert points(series) == [(0, 1 / 60), (60, 1 / 60)]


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
def test_an_instant_query_has_one_value(ask, query, expected):
    found = ask("/api/metrics/query", query=query, **RANGE)["series"]

    assert [(labels(one), one["value"]) for one in found] == expected


def test_the_drilldown_compares_failed_spans_with_others(ask):
    query = "{true && true} | compare({status = error}, 10)"
    answer = ask("/api/metrics/query_range", q=query, step="120s", **RANGE)
    found = {
        (group["stringValue"], value["stringValue"]): points(one)
        for one in answer["series"]
        if (group := labels(one)["__meta_type"])
        and (value := labels(one).get("resource.service.name"))
    }

    assert found == {
        ("baseline", "pay"): [(0, 1)],
        ("baseline", "web"): [(0, 2)],
        ("baseline_total", "nil"): [(0, 3)],
        ("selection", "pay"): [(0, 1)],
        ("selection_total", "nil"): [(0, 1)],
    }


@pytest.mark.parametrize(
    ("params", "first", "steps"),
    [
        ({}, -3480, 240),
        ({"since": "1m"}, 60, 240),
        ({"since": "1d"}, -86400, 289),
        ({"start": f"{T0_S - 10}.5", "end": "2027-01-15T08:00:20.5Z"}, -9.5, 300),
        ({"start": T0_NS, "end": T0_NS + 7 * 10**9, "step": "2.5"}, 0, 3),
        ({"start": T0_S - 3, "end": T0_S + 11, "step": "10s"}, -10, 3),
        ({"start": T0_S - 3, "end": T0_S + 7, "step": "10s"}, -3, 1),
    ],
)
def test_ranges_and_steps_have_many_forms(ask, params, first, steps):
    query = "{ } | count_over_time()"
    [series] = ask("/api/metrics/query_range", q=query, **params)["series"]
    samples = series["samples"]

    assert int(samples[0]["timestampMs"]) == (T0_S + first) * 1000
    assert len(samples) == steps


def exemplars(series):
    return [
        (
            int(one["labels"][0]["value"]["stringValue"], 16),
            int(one["timestampMs"]) // 1000 - T0_S,
            one["value"],
        )
        for one in series.get("exemplars", ())
    ]


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("{ name = `order` } | rate()", [[(1, 0, 1 / 60), (2, 60, 1 / 60)]]),
        ("{ } | max_over_time(duration) > 0", [[(1, 0, 0.1), (2, 60, 0.3)]]),
        (
            "{ name = `order` } | count_over_time() by (span.user) | topk(1)",
            [[(1, 0, 1)], [(2, 60, 1)]],
        ),
        (
            "{ name = `order` } | quantile_over_time(duration, .5)",
            [[(1, 0, 0.1), (2, 60, 0.3)]],
        ),
        ("({ } | rate()) / ({ } | rate())", [[]]),
        ("{ } | compare({ status = error }, 1)", None),
    ],
)
def test_a_click_on_a_point_leads_to_a_trace(ask, query, expected):
    found = ask("/api/metrics/query_range", q=query, step="60s", **RANGE)["series"]

    if expected is None:
        assert not any(map(exemplars, found))
    else:
        assert [exemplars(one) for one in found] == expected
    without = ask("/api/metrics/query_range", q=query, exemplars=0, **RANGE)["series"]
    assert not any(map(exemplars, without))


def test_series_beyond_the_most_points_are_told(ask):
    query = {"q": "{ } | rate() by (name)", "step": "60s", **RANGE}
    answer = ask("/api/metrics/query_range", maxSeries=1, **query)

    assert len(answer["series"]) == 1
    assert answer["status"] == "PARTIAL"
    assert answer["message"] == "only 1 of 2 series are here"


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({}, "parameter 'q' is required"),
        ({"q": "{ }"}, "this query selects spans: add a function such as “| rate()”"),
        ({"q": "{ } | rat()"}, "column 7: "),
        ({"step": "0s"}, "parameter 'step' must be longer than 0"),
        ({"step": "-1"}, "parameter 'step' must be a duration"),
        ({"step": "1ms"}, "this makes 3600000 steps; the limit is 11000: "),
        ({"start": T0_S + 9, "end": T0_S}, "'start' must be before 'end'"),
        ({"end": "now"}, "parameter 'end' must be a time"),
    ],
)
def test_what_cannot_be_understood_is_named(ask, params, message):
    given = {"q": "{ } | rate()"} | params if params else {}

    assert message in ask("/api/metrics/query_range", 400, **given)
