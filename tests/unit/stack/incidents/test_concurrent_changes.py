"""The metrics that changed with an incident."""

import asyncio

import pytest

from kit.stack.incidents import watched
from kit.stack.metrics import T0_S, metric_request, point
from kit.stack.reasons import FAULT, metric, slowdown
from kit.stack.temp_store import async_temporary_store
from zerostate.stack.incidents.concurrent_changes import concurrent_changes, periods_of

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

    [change] = changes["metrics"]
    assert (change["before"], change["during"], len(change["values"])) == (1, 9, count)
    assert (changes["services"], changes["complete"]) == (["api"], True)


@pytest.mark.parametrize(
    ("kind", "other", "expected"),
    [
        ("updown", "threads", [({"state": "blocked"}, 0, 40)]),
        ("updown", "another metric", []),
        ("gauge", "threads", []),
    ],
)
def test_part_of_a_sum_is_zero_while_exports_omit_it(kind, other, expected):
    old = metric(other, 10, kind=kind, facts={"state": "runnable"})
    new = metric(
        "threads", 40, kind=kind, facts={"state": "blocked"}, times_s=FAULT[5::10]
    )

    async def run():
        async with watched(slowdown().batch()) as stack:
            await stack.store.metrics.write_protobuf(old + new)
            [incident] = await stack.incidents(1_000)
            return await stack.listing.changes(incident["id"])

    changes = asyncio.run(run())["metrics"]

    assert [(e["attributes"], e["before"], e["during"]) for e in changes] == expected
