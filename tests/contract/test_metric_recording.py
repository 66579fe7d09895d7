"""Charts of the shop's metrics, compared with values computed from the recording's JSON.

The reference uses plain Python and none of the stack's code.
"""

import gzip
import json
from collections import defaultdict

import pytest

from kit.stack.metrics import metrics_api
from kit.stack.shop import METRICS, shop_batches, shop_metrics

MINUTE_NS = 60 * 10**9
STEPS = 8

CHARTS = [
    ("storefront", "http.server.request.duration", "http.route"),
    ("orders", "http.server.duration", "http.status_code"),
    ("payments", "http.server.request.duration", "service.version"),
    ("payments", "jvm.cpu.time", "service.instance.id"),
    ("payments", "otlp.exporter.seen", "type"),
    ("storefront", "nodejs.eventloop.time", "nodejs.eventloop.state"),
    ("payments", "jvm.memory.used", "jvm.memory.type"),
    ("storefront", "v8js.memory.heap.used", "service.name"),
]


def _plain(owner):
    return {
        entry["key"]: str(*entry["value"].values())
        for entry in owner.get("attributes", ())
    }


def _recorded():
    """Return the points of each series, by service and metric name."""
    metrics = defaultdict(lambda: defaultdict(list))
    with gzip.open(METRICS) as file:
        groups = [g for line in file for g in json.loads(line)["resourceMetrics"]]
    for group in groups:
        resource = _plain(group["resource"])
        for scope in group["scopeMetrics"]:
            for metric in scope["metrics"]:
                data = metric.get("gauge") or metric.get("sum") or metric["histogram"]
                for point in data["dataPoints"]:
                    labels = tuple(sorted((resource | _plain(point)).items()))
                    series = metrics[resource["service.name"], metric["name"]]
                    series[labels].append(point)
    return metrics


def _number(point):
    return float(point.get("asInt", point.get("asDouble")))


def _total_at(points, time_ns, value):
    """Interpolate a cumulative series linearly, from zero at its start."""
    before_ns, before = int(points[0]["startTimeUnixNano"]), 0
    if before_ns == int(points[0]["timeUnixNano"]):
        # The specification's "unknown start time": the first value is only a baseline.
        before = value(points[0])
    if time_ns <= before_ns:
        return before
    for point in points:
        at_ns, at = int(point["timeUnixNano"]), value(point)
        if time_ns <= at_ns:
            return before + (at - before) * (time_ns - before_ns) / (at_ns - before_ns)
        before_ns, before = at_ns, at
    return before


def _increase(members, start_ns, value):
    return sum(
        _total_at(points, start_ns + MINUTE_NS, value)
        - _total_at(points, start_ns, value)
        for points in members
    )


def _quantile(ratio, bounds, counts):
    rank = ratio * sum(counts)
    for index, count in enumerate(counts[:-1]):
        if count and rank <= count:
            lower = bounds[index - 1] if index else 0
            return lower + (bounds[index] - lower) * rank / count
        rank -= count
    return bounds[-1]


def _observed(members, start_ns):
    """Return the points whose interval has observations in the step, with their shares."""
    observed = []
    for points in members:
        before_ns, before = int(points[0]["startTimeUnixNano"]), 0
        for point in points:
            at_ns, count = int(point["timeUnixNano"]), int(point["count"])
            common_ns = min(at_ns, start_ns + MINUTE_NS) - max(before_ns, start_ns)
            if count > before and common_ns > 0:
                observed.append((point, common_ns / (at_ns - before_ns)))
            before_ns, before = at_ns, count
    return observed


def _highest(ratio, floors, counts, total, weight):
    """Return the quantile if the values above it use up the whole `total`."""
    excess = total - sum(f * count for f, count in zip(floors, counts, strict=True))
    above = -ratio * sum(counts)
    for floor, count in zip(floors, counts, strict=True):
        above += count
        if above > 1e-9:
            return floor + excess / max(above, weight)
    raise AssertionError


def _percentile(ratio, bounds, counts, total, observed):
    """Interpolate, and limit the result to what the extremes and the sum allow."""
    low = min(point["min"] for point, _ in observed)
    high = max(point["max"] for point, _ in observed)
    weight = min(share for _, share in observed)
    estimate = min(max(_quantile(ratio, bounds, counts), low), high)
    if sum(counts[:-1]) < ratio * sum(counts):
        return estimate
    floors = [low, *(max(bound, low) for bound in bounds)]
    negated = [-high, *(-min(bound, high) for bound in reversed(bounds))]
    lowest = -_highest(1 - ratio, negated, counts[::-1], -total, weight)
    return min(max(estimate, lowest), _highest(ratio, floors, counts, total, weight))


def _expected(kind, members, start_ns):
    """Return the statistics of one step, or {} if there is nothing to compare."""
    if kind == "counter":
        return {"increase": _increase(members, start_ns, _number)}
    if kind != "histogram":
        step = range(start_ns + 1, start_ns + MINUTE_NS + 1)
        samples = defaultdict(list)
        for point in (point for points in members for point in points):
            if int(point["timeUnixNano"]) in step:
                samples[int(point["timeUnixNano"])].append(_number(point))
        return {"sum": sum(samples[max(samples)])} if samples else {}
    count = _increase(members, start_ns, lambda point: int(point["count"]))
    if not count:
        return {"count": 0}
    bounds = members[0][0]["explicitBounds"]
    counts = [
        _increase(members, start_ns, lambda point, i=i: int(point["bucketCounts"][i]))
        for i in range(len(bounds) + 1)
    ]
    total = _increase(members, start_ns, lambda point: point["sum"])
    observed = _observed(members, start_ns)
    return {
        "count": count,
        "avg": total / count,
        **{
            f"p{percent}": _percentile(percent / 100, bounds, counts, total, observed)
            for percent in (50, 95, 99)
        },
    }


def test_shop_charts_match_values_computed_from_the_recording(with_store):
    recorded = _recorded()
    first_ns = min(
        int(points[0]["timeUnixNano"]) for points in recorded[CHARTS[0][:2]].values()
    )
    start_ns = (first_ns // MINUTE_NS - 3) * MINUTE_NS
    times = {"start": start_ns, "end": start_ns + STEPS * MINUTE_NS}

    async def scenario(store):
        accepted = await store.metrics.write_protobuf(b"".join(shop_metrics()))
        assert not accepted.rejected_spans
        api = metrics_api(store)
        return await api.get("", **times), [
            await api.chart(service=service, name=name, groupBy=key, **times)
            for service, name, key in CHARTS
        ]

    listing, charts = with_store(scenario)

    assert {(m["service"], m["name"]): m["dataPoints"] for m in listing["metrics"]} == {
        key: sum(map(len, series.values())) for key, series in recorded.items()
    }
    for (service, name, key), chart in zip(CHARTS, charts, strict=True):
        groups = defaultdict(list)
        for labels, points in recorded[service, name].items():
            groups[dict(labels).get(key)].append(points)
        assert {group["labels"][key] for group in chart["groups"]} == groups.keys()
        for group in chart["groups"]:
            members, compared = groups[group["labels"][key]], 0
            for step in range(STEPS):
                expected = _expected(
                    chart["kind"], members, start_ns + step * MINUTE_NS
                )
                actual = {stat: group["values"][stat][step] or 0 for stat in expected}
                assert actual == pytest.approx(expected), (name, group["labels"], step)
                compared += any(expected.values())
            assert compared
    spans = {
        (span.trace_id.hex(), span.span_id.hex())
        for batch in shop_batches()
        for resource in batch.resource_spans
        for scope in resource.scope_spans
        for span in scope.spans
    }
    exemplars = {
        (exemplar["traceId"], exemplar["spanId"])
        for group in charts[2]["groups"]
        for exemplar in group["exemplars"]
    }
    assert exemplars
    assert exemplars <= spans
