"""Merging of data points that have the same series and time."""

import pytest

from kit.stack.metrics import metric_request, point
from zerostate.stack.pipelines.exporters.merging import merge_points
from zerostate.stack.pipelines.log_batch import MetricBatch


def merge(kind, *fields):
    body = metric_request(kind, [point(0, 1, **each) for each in fields])
    batch, _ = MetricBatch.decode(body)
    merged, lost = merge_points(batch)
    assert MetricBatch(batch.entries).encode() == MetricBatch.decode(body)[0].encode()
    return [entry.message for entry in merged.entries], lost


@pytest.mark.parametrize(
    ("values", "field", "expected"),
    [
        ([{"asInt": 2}, {"asInt": 3}], "as_int", 5),
        ([{"asInt": 2}, {"asDouble": 0.5}], "as_double", 2.5),
        ([{"asInt": 2**62}] * 2, "as_double", 2.0**63),
        ([{"flags": 1}, {"asInt": 3}, {"flags": 1}], "as_int", 3),
    ],
)
def test_sums_are_added(values, field, expected):
    [total], lost = merge("counter", *values)

    assert (getattr(total, field), total.flags, lost) == (expected, 0, 0)


def test_distinct_series_and_times_stay_apart():
    points = [point(0, 1, 1, {"a": "x"}), point(0, 1, 1, {"a": "y"})]
    body = metric_request("counter", [*points, point(0, 2, 1, {"a": "x"})])
    batch, _ = MetricBatch.decode(body)

    assert merge_points(batch) == (batch, 0)


@pytest.mark.parametrize("other", [{"resource": {"host.name": "b"}}, {"name": "other"}])
def test_points_of_distinct_resources_and_metrics_stay_apart(other):
    first = metric_request("counter", [point(0, 1, 1)])
    second = metric_request("counter", [point(0, 1, 2)], **other)
    batch, _ = MetricBatch.decode(first + second)

    assert merge_points(batch) == (batch, 0)


def test_histograms_are_added():
    common = {"explicitBounds": [100]}
    [total], _ = merge(
        "histogram",
        common | {"count": 0, "bucketCounts": [0, 0]},
        common | {"count": 1, "sum": 900, "min": 900, "bucketCounts": [0, 1]},
        common | {"count": 2, "sum": 50, "min": 20, "max": 30, "bucketCounts": [2, 0]},
    )

    assert (total.count, total.sum, total.min) == (3, 950, 20)
    assert total.bucket_counts == [2, 1]
    assert not total.HasField("max")


def test_exponential_histograms_are_added_at_the_lower_scale():
    fine = {"offset": -1, "bucketCounts": [1, 2, 4, 8]}
    [total], _ = merge(
        "exponentialHistogram",
        {"count": 15, "scale": 1, "positive": fine},
        {"count": 17, "zeroCount": 1, "positive": {"bucketCounts": [16]}},
    )

    assert (total.count, total.scale, total.zero_count) == (32, 0, 1)
    assert (total.positive.offset, total.positive.bucket_counts) == (-1, [1, 22, 8])


def test_distant_exponential_buckets_are_downscaled():
    sides = [{"offset": offset, "bucketCounts": [1]} for offset in (0, 2**20)]
    [total], _ = merge(
        "exponentialHistogram",
        *({"count": 1, "scale": 20, "positive": side} for side in sides),
    )

    assert (total.scale, len(total.positive.bucket_counts)) == (11, 2**11 + 1)


def test_summaries_lose_their_quantiles():
    summary = {"count": 1, "sum": 2, "quantileValues": [{"quantile": 1, "value": 2}]}
    [total], _ = merge("summary", summary, summary)

    assert (total.count, total.sum, len(total.quantile_values)) == (2, 4, 0)


def test_points_that_cannot_be_added_are_counted():
    [first], lost = merge("gauge", {"asInt": 1}, {"asInt": 2})
    assert (first.as_int, lost) == (1, 1)

    [first], lost = merge(
        "histogram",
        *({"count": 1, "explicitBounds": [n], "bucketCounts": [1, 0]} for n in (1, 2)),
    )
    assert (first.count, lost) == (1, 1)


def test_retry_in_the_same_batch_is_not_added_to_its_original():
    export = metric_request("counter", [point(0, 1, asInt=2)] * 2)
    other_process = metric_request("counter", [point(0, 1, asInt=3)])

    merged, lost = merge_points(MetricBatch.decode(export * 2 + other_process)[0])

    assert ([entry.message.as_int for entry in merged.entries], lost) == ([7], 0)
