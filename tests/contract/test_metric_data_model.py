"""Gaps, shared resources, staleness markers and long export intervals, on both backends."""

import pytest

from kit.stack.metrics import DELTA, T0_S, metric_request, metrics_api, point

DAY_S = 24 * 3600


def charts(with_store, requests, minutes=4, **params):
    """Return the values and the warnings of each named request's chart."""

    async def scenario(store):
        body = b"".join(
            metric_request(*arguments, name=name)
            for name, arguments in requests.items()
        )
        await store.metrics.write_protobuf(body)
        api = metrics_api(store)
        return {
            name: await api.chart(minutes, name=name, **params) for name in requests
        }

    return {
        name: {"warnings": " ".join(chart["warnings"])}
        | (chart["groups"][0]["values"] if chart["groups"] else {})
        for name, chart in with_store(scenario).items()
    }


def steady(start_s, times_s, **attributes):
    """Return the points of a counter that grows by 1 per second."""
    return [point(start_s, at, at - start_s, attributes) for at in times_s]


def test_gaps_and_long_intervals_are_bridged(with_store):
    def returning(gap_s):
        other = steady(-2 * DAY_S, range(-600, 300, 60), queue="a")
        return "counter", other + steady(-2 * DAY_S, [-gap_s, 120, 180, 240], queue="b")

    hourly = (-5400, -1800, 1800)
    got = charts(
        with_store,
        {
            "minutes": returning(480),
            "day": returning(DAY_S),
            "counter": ("counter", steady(-DAY_S, hourly)),
            "delta": ("counter", [point(None, at, 3600) for at in hourly], DELTA),
            "gauge": ("gauge", [point(None, at, at) for at in hourly]),
        },
    )

    assert got["minutes"]["increase"] == pytest.approx([120] * 4)
    assert got["day"]["increase"] == pytest.approx([120] * 4)
    assert got["counter"]["rate"] == got["delta"]["rate"] == pytest.approx([1] * 4)
    assert got["gauge"]["avg"] == [-1800] * 4


def test_chart_starts_when_every_running_process_has_reported(with_store):
    points = steady(-3000, [70, 130, 190, 250]) + steady(-4000, [110, 170, 230, 290])

    got = charts(with_store, {"m": ("counter", points)}, start=T0_S - 7200)

    assert got["m"]["rate"] == pytest.approx([None] * 121 + [2, 2, 2])


def test_staleness_marker_ends_only_its_own_run(with_store):
    def marked(start_s):
        points = [point(start_s, at, 5) for at in (10, 70, 230)]
        return [*points, point(start_s, 80, flags=1)]

    other = [point(-50, at, 1) for at in (20, 90, 140, 200, 235)]
    got = charts(
        with_store,
        {"gauge": ("gauge", marked(None)), "sum": ("updown", marked(0) + other)},
    )

    assert got["gauge"]["sum"] == [5, 5, None, 5]
    assert got["sum"]["sum"] == [6, 1, 1, 6]


def test_processes_that_share_a_series_are_separated_or_reported(with_store):
    def workers(start_s, delay_s, value):
        return [
            point(
                start_s,
                60 * minute - 1 + (worker + minute * (delay_s < 1)) % 3 * delay_s,
                value(worker, minute),
            )
            for minute in range(-4, 6)
            for worker in (1, 2, 3)
        ]

    def level(worker, _minute):
        return 10 * worker

    def total(worker, minute):
        return 60 * (4 - worker) * (minute + 100)

    flushed = steady(0, [60, 60.01, 120, 120.01, 180, 180.01, 240, 240.01])
    got = charts(
        with_store,
        {
            "gauge": ("gauge", workers(None, 0.007, level)),
            "counter": ("counter", workers(-6001, 0.007, total)),
            "staggered gauge": ("gauge", workers(None, 7, level)),
            "staggered counter": ("counter", workers(-6001, 7, total)),
            "one process": ("counter", flushed),
        },
    )

    assert got["gauge"]["sum"] == [60] * 4
    assert got["counter"]["increase"] == pytest.approx([360] * 4, rel=1e-3)
    assert "separated by estimation" in got["counter"]["warnings"]
    assert "one of them at a time" in got["staggered gauge"]["warnings"]
    assert got["staggered counter"].keys() == {"warnings"}
    assert "is omitted" in got["staggered counter"]["warnings"]
    assert got["one process"]["increase"] == pytest.approx([60] * 4)
    assert not got["one process"]["warnings"]


def test_percentiles_do_not_contradict_the_mean(with_store):
    def histogram(count, mean):
        buckets = {"explicitBounds": [0, 5, 10], "bucketCounts": [0, count, 0, 0]}
        return "histogram", [point(0, 60, count=count, sum=count * mean, **buckets)]

    got = charts(
        with_store,
        {
            "low": histogram(1000, 0.02),
            "high": histogram(1000, 4.9),
            "single": histogram(1, 3),
            "uniform": histogram(1000, 2.5),
        },
        minutes=1,
    )

    medians = {name: values["p50"][0] for name, values in got.items()}
    assert medians == pytest.approx(
        {"low": 0.04, "high": 4.8, "single": 3, "uniform": 2.5}
    )
    assert [name for name in got if "too wide" in got[name]["warnings"]] == ["low"]
