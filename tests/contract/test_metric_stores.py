"""Contract tests for metric backends: the cases that the shop's recording lacks."""

import pytest

from kit.stack.metrics import (
    DELTA,
    T0_S,
    metric_request,
    metrics_api,
    point,
    time_ns,
)
from zerostate.errors import OtlpDecodeError


def test_rates_are_correct_across_temporality_resets_and_instances(with_store):
    def counter(name, rows, instance="a", **options):
        points = [point(*row) for row in rows]
        resource = {"service.instance.id": instance}
        return metric_request(
            "counter", points, name=name, resource=resource, **options
        )

    requests = [
        counter("mixed", [(0, 60, 60), (0, 120, 180), (0, 180, 180), (0, 240, 240)]),
        counter("mixed", [(0, 60, 6), (180, 240, 12)], "b", temporality=DELTA),
        # A retry that was batched differently.
        counter("mixed", [(180, 240, 12)], "b", temporality=DELTA),
        # The second life overtakes the first, so only the start time shows the restart.
        counter("restart", [(0, 60, 60), (120, 180, 600), (120, 240, 660)]),
        counter("no start", [(None, 60, 500), (None, 120, 560), (None, 180, 30)]),
        counter("old", [(-9000, 60, 10**6), (-9000, 120, 10**6 + 60)]),
        counter("forked", [(0, 60, 60), (30, 90, 6), (0, 120, 120), (30, 150, 12)]),
    ]
    expected = {
        "mixed": [66, 120, 0, 72],
        "restart": [60, None, 600, 60],
        "no start": [None, 60, 30, None],
        "old": [None, 60, None, None],
        "forked": [63, 66, 3, None],
    }

    async def scenario(store):
        await store.metrics.write_protobuf(b"".join(requests))
        api = metrics_api(store)
        for name, increases in expected.items():
            assert await api.values("increase", name=name) == pytest.approx(increases)
        # The last step is only half covered.
        rates = await api.values("rate", name="forked")
        assert rates == pytest.approx([1.05, 1.1, 0.1, None])

    with_store(scenario)


def test_histograms_merge_across_scales_and_bucket_layouts(with_store):
    def exponential(start_s, time_s, scale, offset, counts, **fields):
        positive = {"offset": offset, "bucketCounts": counts}
        fields = {"count": sum(counts), "scale": scale, "positive": positive} | fields
        return point(start_s, time_s, **fields)

    def explicit(start_s, time_s, bounds, counts, **fields):
        fields |= {"explicitBounds": bounds, "bucketCounts": counts}
        return point(start_s, time_s, count=sum(counts), **fields)

    exemplars = [
        {"timeUnixNano": time_ns(5), "asDouble": value, "traceId": trace_id * 16}
        for value, trace_id in ((3, "aa"), (9, "bb"), (99, "00"))
    ]
    negative = {"negative": {"offset": 1, "bucketCounts": [6]}, "zeroCount": 2}
    requests = [
        # 10 observations in (2, 4], then 10 in (8, 16] after a downscale.
        metric_request(
            "exponentialHistogram",
            [
                exponential(0, 60, 1, 2, [5, 5], sum=30, exemplars=exemplars),
                exponential(0, 120, 0, 1, [10, 0, 10], sum=150),
            ],
        ),
        metric_request(
            "exponentialHistogram",
            [exponential(120, 180, 0, 0, [2], count=10, **negative)],
            DELTA,
        ),
        metric_request(
            "histogram",
            [explicit(180, 240, [10], [4, 0]), explicit(180, 240, [5, 20], [0, 0, 1])],
            DELTA,
        ),
    ]

    async def scenario(store):
        await store.metrics.write_protobuf(b"".join(requests))
        return await metrics_api(store).chart()

    [group] = with_store(scenario)["groups"]

    assert group["values"]["count"] == [10, 10, 10, 5]
    assert group["values"]["avg"] == [3, 12, None, None]
    first, second = group["values"]["count"][:2]
    assert group["values"]["sum"][:2] == [3 * first, 12 * second]
    assert group["values"]["p50"] == pytest.approx([3, 12, -4 + 2 * 5 / 6, 6.25])
    assert group["values"]["p99"] == pytest.approx([3.98, 15.92, 1.95, 20])
    assert group["lowerBounds"] == {"p90": [3], "p95": [3], "p99": [3]}
    assert [(e["value"], e["traceId"], e["spanId"]) for e in group["exemplars"]] == [
        (9, "bb" * 16, "")
    ]


def test_level_that_restarts_during_its_last_export_is_counted_once(with_store):
    rows = [(0, 50, 100), (0, 110.5, 100), (110, 140, 10), (110, 200, 20)]

    async def scenario(store):
        request = metric_request("updown", [point(*row) for row in rows])
        await store.metrics.write_protobuf(request)
        return await metrics_api(store).values("sum")

    assert with_store(scenario) == [100, 100, 10, 20]


def test_levels_add_staggered_instances_but_not_replaced_ones(with_store):
    def instance(name, rows, **resource):
        points = [point(0, *row) for row in rows]
        resource = {"service.instance.id": name, "service.namespace": "eu", **resource}
        return metric_request("updown", points, resource=resource)

    stale = metric_request("updown", [point(0, 200, 1e9, flags=1)])
    requests = [
        instance("steady", [(50, 1), (110, 2), (170, 3), (230, 4)]),
        instance("old", [(10, 100), (70, 100)]),
        instance("new", [(130, 10), (190, 20)], **{"deployment.environment": "prod"}),
        instance("other", [(30, 5000)], **{"service.namespace": "us"}),
    ]

    async def scenario(store):
        await store.metrics.write_protobuf(b"".join(requests) + stale)
        api = metrics_api(store)
        assert await api.values("sum", service="eu/shop") == [101, 102, 13, 24]
        assert await api.values("sum", service="eu/shop", step="4m") == [24]
        assert await api.values("max", step="4m") == [5000]
        assert await api.values("avg", environment="prod") == [None, None, 10, 20]
        only = '{"service.instance.id": "steady"}'
        assert await api.values("sum", attributes=only) == [1, 2, 3, 4]
        listing = await api.get("", start=T0_S, end=T0_S + 240)
        assert listing["services"] == ["eu/shop", "us/shop"]
        assert listing["environments"] == ["prod"]

    with_store(scenario)


def test_empty_store_and_unusual_names_yield_no_groups(with_store):
    name = "it's \\ {x} %s ?"

    async def scenario(store):
        api = metrics_api(store)
        assert (await api.get(""))["metrics"] == []
        assert (await api.chart())["groups"] == []
        with pytest.raises(OtlpDecodeError):
            await store.metrics.write_protobuf(b"\x0a\x7f")
        request = metric_request(
            "gauge", [point(None, 30, 7, {"status": "500"})], name=name
        )
        await store.metrics.write_protobuf(request)
        assert (await api.chart(name="it's"))["groups"] == []
        assert await api.values("avg", 1, name=name) == [7]
        assert await api.values("avg", 1, name=name, attributes='{"status":500}') == [7]

    with_store(scenario)
