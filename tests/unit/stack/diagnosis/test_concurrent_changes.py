"""The metrics that changed with an incident whose series is coarse or empty."""

import asyncio

import pytest

from kit.stack.metrics import T0_S, metric_request, point
from kit.stack.temp_store import async_temporary_store
from zerostate.stack.diagnosis.concurrent_changes import concurrent_changes, periods_of

_S = 10**9
_START_S = 12 * 3600


@pytest.mark.parametrize(
    ("first_s", "step_s", "count"),
    [(T0_S, 1800, 120), (0, 0, 0)],
    ids=["days", "empty"],
)
def test_changed_metric_is_found(first_s, step_s, count):
    series = {
        "service": "",
        "startTimeUnixNano": str(first_s * _S),
        "stepNano": str(step_s * _S),
        "values": [1] * count,
    }
    incident = {
        "startTimeUnixNano": str((T0_S + _START_S) * _S),
        "endTimeUnixNano": None,
        "environment": "",
        "effect": "failing",
        "causes": [{"name": "api", "kind": "service"}],
        "series": series,
    }
    points = [
        point(None, at, 9 if at > _START_S else 1) for at in range(5, 2 * _START_S, 60)
    ]

    async def run():
        async with async_temporary_store() as store:
            body = metric_request("gauge", points, resource={"service.name": "api"})
            await store.metrics.write_protobuf(body)
            stores, now_ns = (store.logs, store.metrics), (T0_S + 5 * _START_S) * _S
            periods = periods_of(incident, [], now_ns)
            return await concurrent_changes(incident, periods, (), stores)

    changes = asyncio.run(run())

    [metric] = changes["metrics"]
    assert (metric["before"], metric["during"], len(metric["values"])) == (1, 9, count)
    assert (changes["services"], changes["complete"]) == (["api"], True)
