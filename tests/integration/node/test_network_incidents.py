"""Faults of the task network become incidents that name the faulty peer or the chain."""

import asyncio
from math import inf

import pytest
from opentelemetry.exporter.otlp.proto.common.trace_encoder import encode_spans
from starlette.applications import Starlette

from kit.node.faulty_network import FAULT_S, RECOVERY_S, START_S, record_faults
from kit.stack.client import AppClient
from kit.stack.temp_store import temporary_store
from zerostate.stack.api.routes import query_routes
from zerostate.stack.derived.consumer import Consumer
from zerostate.units import NS_PER_S

CAUSES = {
    ("slow", "bob"): "bob",
    ("failing", "carol"): "carol",
    ("vanished", "bob"): "bob",
    ("slow", "hub"): "hub",
    ("stalled", "chain"): "chain-31337",
}

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def recording(tmp_path_factory):
    """Return the faults by kind and target, and the incidents."""
    spans, faults = record_faults(tmp_path_factory.mktemp("network"), list(CAUSES))
    with temporary_store() as store, pytest.MonkeyPatch.context() as patch:
        # On busy cores, the response would have only the incidents found so far.
        patch.setattr(Consumer, "read_wait_s", inf)
        asyncio.run(store.write_protobuf(encode_spans(spans).SerializeToString()))
        client = AppClient(Starlette(routes=query_routes(store.reader)))
        end_s = int(faults[-1].start_s + FAULT_S + RECOVERY_S)
        response = client.get(f"/api/zs/incidents?start={START_S}&end={end_s}")
    assert response.json()["complete"]
    return dict(zip(CAUSES, faults, strict=True)), response.json()["incidents"]


@pytest.mark.parametrize(("kind", "target"), list(CAUSES))
def test_network_fault_is_an_incident_that_names_it(recording, kind, target):
    faults, incidents = recording

    causes = [
        each["causes"][0]["name"]
        for each in incidents
        if abs(int(each["startTimeUnixNano"]) / NS_PER_S - faults[kind, target].start_s)
        < 20
    ]

    assert causes == [CAUSES[kind, target]], [each["summary"] for each in incidents]


def test_recording_has_the_same_spans_in_every_run(tmp_path_factory, monkeypatch):
    for name in ("WARM_UP_S", "FAULT_S", "RECOVERY_S"):
        monkeypatch.setattr(f"kit.node.faulty_network.{name}", 10)

    def record():
        spans, _ = record_faults(tmp_path_factory.mktemp("run"), [("vanished", "bob")])
        return [(e.name, e.context.span_id, e.start_time, e.end_time) for e in spans]

    assert record() == record()


def test_network_has_one_incident_per_fault(recording):
    faults, incidents = recording

    assert len(incidents) == len(faults), [each["summary"] for each in incidents]
