"""Tests of the findings, logs and metrics that are linked to an incident."""

import asyncio

import httpx
import pytest
from starlette.applications import Starlette

from kit.stack.incidents import Clock
from kit.stack.logs import log_request, text_record
from kit.stack.metrics import T0_S, metric_request, point
from kit.stack.spans import T0_NS
from kit.stack.traffic import during, traffic
from zerostate.stack.api.routes import query_routes
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.incidents.concurrent_changes import periods_of
from zerostate.stack.incidents.explained_findings import explaining_incident
from zerostate.stack.store.factory import open_store

_S = 10**9
_FAULT = range(100, 130)
_WARN = 13


def _gauge(name, value_at, states=("",)):
    offset_s = T0_NS // _S - T0_S
    points = [
        point(None, offset_s + at, value_at(at, state), {"pool": "p", "state": state})
        for at in range(5, 200, 10)
        for state in states
    ]
    return metric_request("gauge", points, name=name, resource={"service.name": "api"})


def _logs(text, times, service="api", **fields):
    records = (text_record(text.format(at), T0_NS + at * _S, **fields) for at in times)
    return log_request(*records, service=service)


async def _responses(path):
    store = open_store(None, path, StoreBounds())
    routes = query_routes(
        store.reader, Clock(1_000), logs=store.logs, metrics=store.metrics
    )
    transport = httpx.ASGITransport(Starlette(routes=routes))
    times = {"start": T0_NS, "end": T0_NS + 200 * _S}
    try:
        faults = during(0, 200, queries=12), during(100, 130, cache=2_500)
        await store.write(traffic(*faults, length_s=200, rate=0.5))
        for body in (
            _logs("served request {}", range(200)),
            _logs("retrying in {} ms", _FAULT[::5], severity_number=_WARN),
            _logs("slow disk {}", range(0, 200, 7), severity_number=_WARN),
            _logs("cached book {}", (at for at in range(200) if at not in _FAULT)),
            _logs("unrelated", _FAULT, "worker", severity_number=_WARN),
        ):
            await store.logs.write_protobuf(body)
        for body in (
            # The sum of both states is constant.
            _gauge(
                "connections",
                lambda at, state: 4 * ((at in _FAULT) == (state == "used")) + 1,
                ("used", "idle"),
            ),
            _gauge("noisy", lambda at, _: 1 + at * 7 % 30),
            _gauge("system.disk.io", lambda at, _: 1 + 8 * (at in _FAULT)),
        ):
            await store.metrics.write_protobuf(body)
        async with httpx.AsyncClient(transport=transport, base_url="http://s") as http:

            async def get(path, **params):
                return (await http.get(f"/api/zs/{path}", params=params)).json()

            [incident] = (await get("incidents", **times))["incidents"]
            return (
                await get(f"incidents/{incident['id']}"),
                await get(f"incidents/{incident['id']}/changes"),
                await get("findings", incidents="true", **times),
            )
    finally:
        await store.aclose()


@pytest.fixture(scope="module")
def responses(tmp_path_factory):
    return asyncio.run(_responses(tmp_path_factory.mktemp("evidence")))


def test_changes_list_new_warnings_and_missing_records_of_the_caller(responses):
    changes = responses[1]
    assert changes["services"] == ["api"]
    warning, missing = changes["logs"]
    assert warning["example"].startswith("retrying in ")
    assert warning["warning"]
    assert warning["during"] == pytest.approx(0.2, rel=0.3)
    assert missing["words"] == ["cached", "book"]
    assert missing["before"] == pytest.approx(1, rel=0.3)


def test_changes_list_the_series_of_a_metric_whose_total_is_constant(responses):
    incident, changes, _ = responses
    [metric] = changes["metrics"]
    assert metric["name"] == "connections"
    assert (metric["attributes"], metric["before"], metric["during"]) in (
        ({"state": "used"}, 1, 5),
        ({"state": "idle"}, 5, 1),
    )
    assert len(metric["values"]) == len(incident["series"]["values"])


def test_incident_explains_its_slow_query_but_not_a_standing_problem(responses):
    incident, _, ranking = responses
    explained = {each["kind"]: each.get("incidentId") for each in ranking["findings"]}
    assert explained == {"slow_query": incident["id"], "n_plus_one_query": None}


def _incident(start_s, end_s, mechanism=None):
    return {
        "id": str(start_s),
        "startTimeUnixNano": str(start_s * _S),
        "endTimeUnixNano": end_s and str(end_s * _S),
        "effect": "slow",
        "mechanism": mechanism and {"kind": mechanism},
        "operations": [{"service": "api", "operation": "GET /", "affected": 50}],
        "series": {"startTimeUnixNano": "0", "stepNano": "1", "values": [1]},
    }


@pytest.mark.parametrize(
    ("kind", "times_s", "fields", "expected"),
    [
        ("slow_query", [210, 215], {}, "200"),
        ("slow_query", [110, 120], {}, "100"),
        ("slow_query", [10, 210], {}, None),
        ("slow_query", [210], {"operation": "GET /other"}, None),
        ("n_plus_one_query", [210], {}, "100"),
        ("latency_regression", [900], {}, "100"),
        ("slow_attribute", [900], {"affected": 5_000}, None),
    ],
)
def test_explaining_incident_needs_time_operation_and_mechanism(
    kind, times_s, fields, expected
):
    finding = {"kind": kind, "service": "api", "operation": "GET /", "affected": 50}
    finding |= {"timesUnixNano": [str(at * _S) for at in times_s], **fields}
    incidents = [_incident(100, None, "deployment"), _incident(200, 230)]
    assert explaining_incident(finding, incidents) == expected


def test_baseline_omits_earlier_incidents_and_stays_within_an_ongoing_one():
    incident = _incident(500, 530)
    others = [_incident(100, None), _incident(200, 260), incident]
    periods = periods_of(incident, others, 900 * _S)
    assert periods.before == (100 * _S, 500 * _S)
    assert periods.baseline_ns(0) == 340 * _S
    assert periods.baseline_ns(230 * _S) == 240 * _S
    assert not periods.is_baseline(190 * _S, 210 * _S)
