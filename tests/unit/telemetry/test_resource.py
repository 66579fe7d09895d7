"""Resource attributes of the process."""

import json
import os
import socket
import sys
from uuid import UUID

import pytest

import zerostate
from kit.systems import IS_WINE, needs_fork
from zerostate.telemetry import TelemetryConfig, init_tracer
from zerostate.telemetry.export import DestinationConfig, FileTarget
from zerostate.telemetry.settings.effective import resolve
from zerostate.telemetry.settings.resource import (
    refresh_after_fork,
    resource_attributes,
)


def resource_for(environ=None, **fields):
    config = TelemetryConfig(service_name="shop", **fields)
    return resource_attributes(resolve(config, {}), environ or {})


def test_default_resource_attributes():
    attributes = resource_for(service_version="1.2")

    assert UUID(attributes.pop("service.instance.id")).version == 4
    assert attributes == {
        "host.name": socket.gethostname(),
        "process.pid": os.getpid(),
        "service.name": "shop",
        "service.version": "1.2",
        "telemetry.sdk.language": "python",
        "telemetry.sdk.name": "zerostate",
        "telemetry.sdk.version": zerostate.__version__,
    }


def test_environment_overrides_detected_attributes():
    environ = {"OTEL_RESOURCE_ATTRIBUTES": "host.name=node%2D7,process.pid=1"}

    attributes = resource_for(environ)
    assert (attributes["host.name"], attributes["process.pid"]) == ("node-7", "1")
    assert resource_for(environ, resource_attributes={"host.name": "own"})[
        "host.name"
    ] == ("own")


@pytest.mark.skipif(
    IS_WINE and sys.version_info >= (3, 12), reason="os.getppid crashes Wine 8"
)
def test_configured_detectors_are_run(monkeypatch):
    monkeypatch.setenv("OTEL_EXPERIMENTAL_RESOURCE_DETECTORS", "process")

    attributes = resource_for(os.environ)

    assert attributes["process.runtime.name"] == sys.implementation.name
    assert (attributes["service.name"], attributes["telemetry.sdk.name"]) == (
        "shop",
        "zerostate",
    )


@needs_fork
def test_instance_id_is_stable_and_changes_after_fork():
    parent = resource_for()
    assert resource_for() == parent
    chosen = resource_for(resource_attributes={"service.instance.id": "shop-1"})

    child = os.fork()
    if child == 0:
        other = refresh_after_fork(parent)["service.instance.id"]
        is_right = (
            other not in {parent["service.instance.id"], None}
            and other == resource_for()["service.instance.id"]
            and refresh_after_fork(chosen)["service.instance.id"] == "shop-1"
        )
        os._exit(0 if is_right else 1)
    assert os.waitpid(child, 0)[1] == 0


@pytest.mark.parametrize("given", [{}, {"process.pid": "container-1"}])
@needs_fork
def test_forked_child_reports_its_own_pid(tmp_path, given):
    path = tmp_path / "spans.jsonl"
    to_file = DestinationConfig(name="file", target=FileTarget(path=str(path)))
    config = TelemetryConfig(
        service_name="shop", destinations=(to_file,), resource_attributes=given
    )
    with init_tracer(config) as telemetry:
        child = os.fork()
        if child == 0:
            telemetry.get_tracer("t").start_span("in the child").end()
            pid = telemetry.provider.resource.attributes["process.pid"]
            is_right = telemetry.shutdown() and pid == given.get(
                "process.pid", os.getpid()
            )
            os._exit(0 if is_right else 1)
        assert os.waitpid(child, 0)[1] == 0

    (resource,) = json.loads(path.read_text())["resourceSpans"]
    attributes = {
        pair["key"]: pair["value"] for pair in resource["resource"]["attributes"]
    }
    assert attributes["process.pid"] == (
        {"stringValue": "container-1"} if given else {"intValue": str(child)}
    )
