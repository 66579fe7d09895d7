"""Incidents distinguish services of the same name, and spell each service in one way."""

import asyncio
import json

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)

from kit.stack.incidents import causes, watched
from kit.stack.logs import log_request, text_record
from kit.stack.notifier import notifier
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from zerostate.stack.alerts.silences import Silences
from zerostate.trace_analysis.incidents.lifecycle.incident import short_hash
from zerostate.trace_analysis.labels.service_directory import Lifetime, ServiceDirectory

_SHOP = {"service.namespace": "shop"}


def _error_logs():
    records = (
        text_record("cannot save", T0_NS + at * 10**9, severity_number=17)
        for at in range(300, 400, 2)
    )
    request = ExportLogsServiceRequest.FromString(log_request(*records, service="web"))
    attribute = request.resource_logs[0].resource.attributes.add(
        key="service.namespace"
    )
    attribute.value.string_value = "shop"
    return request.SerializeToString()


def _shop():
    return Recording(_SHOP).serve("web GET", range(0, 600, 2))


def test_incident_does_not_hide_the_error_logs_of_a_namesake():
    spans = _shop()
    for at in range(0, 600, 2):
        error = "KeyError" if 300 <= at < 400 else None
        spans.add("web GET", at, error=error, resource={"service.namespace": "blog"})

    found = spans.incidents(600, logs=[_error_logs()])

    assert sorted(causes(each)[0] for each in found) == ["blog/web", "shop/web"]
    for each in found:
        in_namespace = f'namespace = "{causes(each)[0].removesuffix("/web")}"'
        assert in_namespace in each["serviceCondition"]


def test_incident_from_logs_has_the_display_name_and_keeps_its_id():
    async def run():
        async with watched(_shop().batch()) as stack:
            await stack.store.logs.write_protobuf(_error_logs())
            [incident] = await stack.incidents(600)
            stack.restart()
            for name in ("web", "shop/web"):
                assert await stack.incidents(service=name) == [incident]
            return incident

    incident = asyncio.run(run())

    assert "web was logging errors" in incident["summary"]
    assert "shop/web" not in json.dumps(incident)
    assert incident["id"].endswith(short_hash("", "shop/web"))


@pytest.mark.parametrize("label", ["service", "cause"])
@pytest.mark.parametrize(
    ("name", "notified"), [("web", []), ("shop/web", []), ("blog/web", ["web"])]
)
def test_silence_matches_either_spelling(tmp_path, label, name, notified):
    async def run():
        async with notifier(tmp_path) as stack:
            silences = Silences(stack.triage, stack.clock)
            await silences.add({label: name}, 3_600 * 10**9, {}, lambda *_: None)
            await stack.tick()
            await stack.store.write(_shop().batch(end_s=400))
            await stack.store.logs.write_protobuf(_error_logs())
            for seconds in (380, 20, 20):
                await stack.tick(seconds)
            return [each["labels"]["service"] for each in stack.alerts()]

    assert asyncio.run(run()) == notified


def test_plain_name_is_ambiguous_only_while_a_namesake_is_active():
    services = ServiceDirectory(
        [Lifetime("", "web", "blog", 0, 100), Lifetime("", "web", "shop", 0, 9_000)]
    )

    assert services.display_name("shop/web", "", 50) == "shop/web"
    assert services.spellings("web", "", 50) == {"web"}
    assert services.display_name("shop/web", "", 9_000) == "web"
    assert services.spellings("web", "", 9_000) == {"web", "shop/web"}


def test_peer_is_displayed_by_name_and_distinguished_from_a_namesake():
    first, second = (f"12D3KooW{letter * 44}" for letter in "ab")
    services = ServiceDirectory()
    assert services.display_name(f"{first}/laptop", "", 0) == "laptop"
    assert services.display_name("db:5432/shop", "", 0) == "db:5432/shop"

    services = services.with_peers({first: "laptop"}).extended([])
    assert services.display_name(first, "", 0) == "laptop"
    assert services.display_name(second, "", 0) == second
    assert services.display_name(f"{second}/laptop", "", 0) == "laptop@bbbbbbbb"


def test_directory_is_rebuilt_only_if_a_peer_has_a_new_name():
    services = ServiceDirectory().with_peers({"id": "laptop"})

    assert services.with_peers({"id": "laptop"}) is services
    assert services.with_peers({"id": "server"}).peers == {"id": "server"}
