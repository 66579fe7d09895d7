"""Admission, durability and live evaluation of metrics in the embedded store."""

import asyncio
from contextlib import aclosing
from types import SimpleNamespace

import pytest
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

from kit.stack.metrics import (
    CUMULATIVE,
    DELTA,
    T0_S,
    metric_request,
    metrics_api,
    point,
)
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store import DurableStore
from zerostate.stack.store.factory import damaged_files
from zerostate.stack.store.metrics import admission, contract
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.store.segments.write.backup import back_up
from zerostate.stack.store.segments.write.repair import repair
from zerostate.testing import FakeClock


@pytest.fixture
def run(tmp_path):
    """Run a scenario with a store, its API and its clock, which starts at second 130."""

    def run_scenario(scenario):
        async def main():
            clock = FakeClock((T0_S + 130) * 10**9)
            async with aclosing(DurableStore.open(tmp_path)) as store:
                metrics = MetricStore(store.metric_segments, clock)
                api = metrics_api(SimpleNamespace(metrics=metrics))
                await scenario(metrics, api, clock)

        asyncio.run(main())

    return run_scenario


def test_cardinality_limit_rejects_new_series_until_old_ones_are_idle(run, monkeypatch):
    monkeypatch.setattr(admission, "MAX_SERIES_PER_METRIC", 2)

    def users(time_s, names, **options):
        points = [point(None, time_s, 1, {"user": name}) for name in names]
        return metric_request("gauge", points, **options)

    async def scenario(metrics, api, clock):
        first = await metrics.write_protobuf(users(10, "abc"))
        assert (first.span_count, first.rejected_spans) == (2, 1)
        assert "'m' exceeds the limit of 2 active series" in first.rejected_because
        assert (await metrics.write_protobuf(users(20, "ab"))).span_count == 2
        assert (await metrics.write_protobuf(users(20, "c", name="n"))).span_count == 1
        assert "cardinality limit" in (await api.chart())["warnings"][0]
        clock.advance(1800)
        assert (await metrics.write_protobuf(users(30, "cd"))).span_count == 2
        assert not (await api.chart())["warnings"]
        assert metrics.stored_points == 7
        assert metrics.rejected_points == {"cardinality": 1}

    run(scenario)


def test_invalid_points_are_rejected_individually(run):
    invalid = [
        ("summary", point(0, 1)),
        ("gauge", {"asInt": 1}),
        ("gauge", point(0, 1)),
        ("histogram", point(0, 1, explicitBounds=[1], bucketCounts=[1])),
        ("histogram", point(0, 1, explicitBounds=[2, 1], bucketCounts=[1, 1, 1])),
        ("exponentialHistogram", point(0, 1, scale=99)),
        ("exponentialHistogram", point(0, 1, positive={"offset": 2**30})),
    ]
    body = b"".join(metric_request(kind, [entry]) for kind, entry in invalid)

    async def scenario(metrics, api, clock):
        await metrics.write_protobuf(body + metric_request("gauge", [point(0, 1, 0)]))
        assert metrics.stored_points == 1
        assert metrics.rejected_points == {"summary": 1, "invalid": 6}

    run(scenario)


def test_points_that_collide_after_redaction_are_added(run):
    def exponential(scale, offset):
        positive = {"offset": offset, "bucketCounts": [1]}
        return point(0, 60, count=1, scale=scale, positive=positive)

    explicit = point(0, 60, count=1, explicitBounds=[4], bucketCounts=[1, 0])
    body = (
        metric_request("counter", [point(0, 60, 1), point(0, 60, 1)], DELTA)
        + metric_request("histogram", [explicit, explicit], name="h")
        + metric_request(
            "exponentialHistogram", [exponential(1, 3), exponential(0, 2)], name="e"
        )
    )

    async def scenario(metrics, api, clock):
        assert (await metrics.write_protobuf(body)).span_count == 6
        assert await api.values("increase", 1) == [2]
        assert await api.values("count", 1, name="h") == [2]
        assert await api.values("p50", 1, name="e") == [4]

    run(scenario)


@pytest.mark.parametrize("temporality", [DELTA, CUMULATIVE])
@pytest.mark.parametrize("start_s", [0.5, 59, 121])
def test_rate_of_a_script_is_averaged_over_its_minute(run, start_s, temporality):
    async def scenario(metrics, api, clock):
        points = [point(start_s, start_s + 0.000_17, 42)]
        await metrics.write_protobuf(metric_request("counter", points, temporality))
        for _ in "now", "later":
            rates = await api.values("rate")
            assert list(filter(None, rates)) == pytest.approx([0.7])
            clock.advance(3_600)

    run(scenario)


@pytest.mark.parametrize("exports_s", [[2], [1, 2, 3, 4], [60, 60.01, 60.02]], ids=str)
def test_rate_of_a_cron_job_has_no_spike_at_either_end(run, exports_s):
    points = [
        point(start_s, start_s + at_s, 42 * (at_s == exports_s[-1]))
        for start_s in (0, 300, 600)
        for at_s in exports_s
    ]

    async def scenario(metrics, api, clock):
        clock.advance(3_600)
        await metrics.write_protobuf(metric_request("counter", points))
        rates = await api.values("rate", 15)
        assert list(filter(None, rates)) == pytest.approx([0.7] * 3)

    run(scenario)


def test_rate_of_a_process_that_already_ran_covers_only_its_exports(run):
    async def scenario(metrics, api, clock):
        points = [point(-36_000, at_s, 500 + at_s) for at_s in (10, 20, 30)]
        await metrics.write_protobuf(metric_request("counter", points))
        assert await api.values("rate", 1) == pytest.approx([1])

    run(scenario)


def test_chart_names_the_values_of_the_omitted_groups(run):
    async def scenario(metrics, api, clock):
        points = [point(0, 60, 30 - n, {"route": f"/{n}"}) for n in range(30)]
        await metrics.write_protobuf(metric_request("counter", points))
        chart = await api.chart(groupBy="route")
        assert chart["omittedValues"] == [f"/{n}" for n in range(20, 30)]

    run(scenario)


def test_rate_does_not_dip_while_an_instance_has_yet_to_report(run):
    def instance(name, start_s, times_s):
        points = [point(start_s, at, at - start_s) for at in times_s]
        return metric_request("counter", points, resource={"host.name": name})

    async def scenario(metrics, api, clock):
        body = instance("a", 0, [60, 120]) + instance("b", -45, [15, 75])
        await metrics.write_protobuf(body)
        assert await api.values("rate", 2) == pytest.approx([2, 2])
        clock.advance(60)
        assert await api.values("rate", 2) == pytest.approx([2, 1.25])

    run(scenario)


def test_new_series_of_a_long_running_process_counts_from_zero(run):
    points = [point(-9000, at, 10**6, {"status": "200"}) for at in (0, 60, 120)]
    points.append(point(-9000, 120, 3, {"status": "500"}))

    async def scenario(metrics, api, clock):
        await metrics.write_protobuf(metric_request("counter", points))
        chart = await api.chart(2, groupBy="status")
        assert [(g["labels"], g["values"]["increase"]) for g in chart["groups"]] == [
            ({"status": "500"}, [None, 3]),
            ({"status": "200"}, [0, 0]),
        ]

    run(scenario)


def test_chart_reports_its_limits(run, monkeypatch):
    points = [point(None, 30, index, {"id": str(index)}) for index in range(25)]

    async def scenario(metrics, api, clock):
        await metrics.write_protobuf(metric_request("gauge", points))
        chart = await api.chart(groupBy="id")
        assert (chart["groups"][0]["labels"], chart["omittedGroups"]) == (
            {"id": "24"},
            5,
        )
        assert "at least 1s" in (await api.chart(step="0s"))["error"]["message"]
        assert "'name' is required" in (await api.chart(name=""))["error"]["message"]
        monkeypatch.setattr(contract, "MAX_QUERY_VALUES", 24)
        assert "narrow it" in (await api.chart())["error"]["message"]

    run(scenario)


def test_points_survive_sealing_backup_and_repair_and_then_expire(tmp_path):
    data, copy, clock = tmp_path / "data", tmp_path / "copy", FakeClock()
    bounds = StoreBounds(keep_s=1000)

    def histogram(minute):
        fields = {"count": minute, "explicitBounds": [4], "bucketCounts": [minute, 0]}
        return metric_request("histogram", [point(0, 60 * minute, **fields)])

    def opened(path):
        return aclosing(DurableStore.open(path, bounds, clock=clock))

    async def scenario():
        async with opened(data) as store:
            await store.metrics.write_protobuf(histogram(1))
            clock.advance(101)
            await store.tidy()
            await store.metrics.write_protobuf(histogram(2))
            assert store.metric_segments.counters.segments == 1
            assert not back_up(data, copy).damaged
        async with opened(copy) as store:
            assert await metrics_api(store).values("p50", 2) == [2, 2]
        next((copy / "metrics").glob("*.parquet")).write_bytes(b"damaged")
        async with opened(copy) as store:
            assert damaged_files(store)["metrics"] == 1
        for path in (data / "metrics").glob("catalog.db*"):
            path.unlink()
        assert (repair(data, clock)[-1].unit, repair(data, clock)[-1].records) == (
            "data points",
            1,
        )
        async with opened(data) as store:
            assert await metrics_api(store).values("count", 2) == [1, None]
            clock.advance(1001)
            await store.tidy()
            assert (await metrics_api(store).chart())["groups"] == []

    asyncio.run(scenario())


@pytest.mark.parametrize("in_exemplar", [False, True])
def test_deeply_nested_attribute_rejects_only_its_point(run, in_exemplar):
    request = MetricsData.FromString(
        metric_request("gauge", [point(0, 1, 1), point(0, 2, 2)])
    )
    first = request.resource_metrics[0].scope_metrics[0].metrics[0].gauge.data_points[0]
    owner = (
        first.exemplars.add().filtered_attributes if in_exemplar else first.attributes
    )
    value = owner.add(key="deep").value
    for _ in range(40):
        value = value.array_value.values.add()

    async def scenario(metrics, api, clock):
        accepted = await metrics.write_protobuf(request.SerializeToString())
        assert (accepted.span_count, accepted.rejected_spans) == (1, 1)
        assert "nested deeper than 32 levels" in accepted.rejected_because

    run(scenario)


def test_staleness_marker_does_not_hide_a_colliding_point(run):
    marker = point(0, 60, flags=1)
    body = metric_request("counter", [marker, point(0, 60, 3), marker], DELTA)

    async def scenario(metrics, api, clock):
        await metrics.write_protobuf(body)
        assert await api.values("increase", 1) == [3]

    run(scenario)
