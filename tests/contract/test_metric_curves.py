"""Contract tests for `MetricStore.curves`, which returns single series without steps."""

import pytest

from kit.stack.metrics import DELTA, metric_request, point, time_ns


def _request(kind, name, rows, resource=None, **options):
    points = [point(*row) for row in rows]
    return metric_request(kind, points, name=name, resource=resource, **options)


async def _curves(store, name, services=("shop",)):
    """Return each series from 0 to 240 s, with its values by second."""
    start_ns = int(time_ns(0))
    curves = await store.metrics.curves(services, name, start_ns, int(time_ns(240)))
    return [
        (series, dict(zip((times - start_ns) / 10**9, values, strict=True)))
        for series, times, values in curves
    ]


def test_curves_are_levels_or_rates_per_second(with_store):
    histogram = [point(0, 60, count=9, sum=6), point(0, 120, count=10, sum=36)]
    requests = [
        _request("gauge", "gauge", [(None, at, at) for at in (120, -60, 60, 300)]),
        _request("gauge", "not finite", [(None, 60, "NaN"), (None, 120, 1)]),
        _request("updown", "level", [(0, 60, 5), (0, 120, 2)]),
        _request("counter", "new", [(0, 60, 60), (0, 120, 180)]),
        _request("counter", "old", [(-900, 60, 10**6), (-900, 120, 10**6 + 60)]),
        _request("counter", "restart", [(0, 60, 600), (150, 180, 30)]),
        _request("counter", "delta", [(0, 60, 6), (90, 120, 6)], temporality=DELTA),
        _request("counter", "late start", [(59.999, 60, 2), (59.999, 120, 8)]),
        _request("counter", "instant", [(59.999, 60, 2)], temporality=DELTA),
        _request("counter", "one point", [(-900, 60, 5)]),
        metric_request("histogram", histogram, name="histogram"),
    ]
    expected = {
        "gauge": [{60: 60, 120: 120}],
        "not finite": [{120: 1}],
        "level": [{60: 5, 120: 2}],
        "new": [{60: 1, 120: 2}],
        "old": [{120: 1}],
        "restart": [{60: 10, 180: 1}],
        "delta": [{60: 0.1, 120: 0.2}],
        "late start": [{120: 0.1}],
        "instant": [],
        "one point": [],
        "histogram": [{60: 0.1, 120: 0.5}],
        "unknown": [],
    }

    async def scenario(store):
        await store.metrics.write_protobuf(b"".join(requests))
        for name, curves in expected.items():
            found = [values for _, values in await _curves(store, name)]
            assert found == [pytest.approx(each) for each in curves], name

    with_store(scenario)


def test_curves_keep_the_series_of_the_given_services_apart(with_store):
    requests = [
        _request(
            "gauge",
            "m",
            [(None, 60, value, {"state": state})],
            {"service.name": service, "k8s.pod.name": pod},
        )
        for service, pod, state, value in (
            ("shop", "a", "used", 1),
            ("shop", "a", "idle", 2),
            ("shop", "b", "used", 3),
            ("mail", "c", "used", 4),
            ("blog", "d", "used", 5),
        )
    ]

    async def scenario(store):
        await store.metrics.write_protobuf(b"".join(requests))
        return await _curves(store, "m", ("shop", "mail"))

    assert sorted(
        (values[60], series.resource["k8s.pod.name"], series.attributes["state"])
        for series, values in with_store(scenario)
    ) == [(1, "a", "used"), (2, "a", "idle"), (3, "b", "used"), (4, "c", "used")]
