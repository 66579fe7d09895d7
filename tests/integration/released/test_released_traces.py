"""The current stack and library read the traces and the spool of a release."""

import pytest

from kit.processes.namespaces import wait_until
from kit.released import Released
from zerostate import TelemetryConfig, init_tracer
from zerostate.cli.main import main

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def released(release, tmp_path_factory):
    return Released(release, tmp_path_factory.mktemp("released"))


@pytest.fixture(scope="module")
def stack(released):
    with released.stack() as stack:
        yield stack


def search_all(stack):
    """Return the name of every span in search results, by trace id and span id."""
    return {
        trace["traceID"]: {
            span["spanID"]: span["operationName"] for span in trace["spans"]
        }
        for service in stack.get("/api/services")["data"]
        for trace in stack.get("/api/traces", service=service, limit="1500")["data"]
    }


def test_every_trace_is_searchable_and_retrievable(released, stack):
    expected = released.facts["traces"]

    assert expected.items() <= search_all(stack).items()
    for trace_id, spans in expected.items():
        groups = stack.get(f"/api/v3/traces/{trace_id}")["result"]["resourceSpans"]
        names = {
            span["spanId"]: span["name"]
            for group in groups
            for scope in group["scopeSpans"]
            for span in scope["spans"]
        }
        assert names == spans


def test_task_traces_verify(released, stack):
    for task in released.facts["tasks"]:
        arguments = ["trace", "verify", task["trace_id"], "--url", stack.ready["ui"]]
        assert main(arguments) == 0


def test_spooled_spans_are_exported(released, stack):
    config = TelemetryConfig(
        service_name="later",
        otlp_endpoint=stack.ready["otlp_http"],
        spool_dir=released.directory / "spool",
    )
    # A flush does not wait for the spool of an earlier process.
    with init_tracer(config):
        traces = wait_until(
            lambda: stack.get("/api/traces", service="shop-offline")["data"]
        )

    names = {span["operationName"] for trace in traces for span in trace["spans"]}
    assert names == {"search", "checkout", "deliver"}
