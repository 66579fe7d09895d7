"""The OpenAPI description matches a running stack; test_references.py checks staleness."""

import json
import re
import time

import httpx
import pytest
from jsonschema import validate
from starlette.responses import JSONResponse

from architecture.repository import ROOT, package_files
from kit.processes.namespaces import wait_until
from kit.processes.stack import StackProcess
from kit.stack.client import AppClient
from kit.stack.response_schemas import check_schema
from zerostate.stack.access.local_token import find_local_token

SPEC = json.loads((ROOT / "docs" / "reference" / "openapi.json").read_text())
TRACE, LINKED, SPAN = "ab" * 16, "cd" * 16, "01" * 8
VALUES = {"trace_id": TRACE, "span_id": SPAN, "service": "bank", "step": "1m"}
VALUES["selection"] = '{ resource.service.version = "1" }'
VALUES["group"] = "users"
NEED_OTHER_DATA = tuple(
    f"/api/zs/{name}"
    for name in (
        "alerts/history",
        "incidents/{incident_id}/affected",
        "jobs",
        "logs/context",
        "logs/services",
        "metrics",
        "network",
        "queues",
        "schedules",
        "tasks",
        "traces/{trace_id}/conversation",
        "traces/{trace_id}/mentions",
        "traces/{trace_id}/messages",
        "traces/{trace_id}/spans/{span_id}/profile",
        "traces/{trace_id}/values",
    )
)
"""Routes whose responses are validated only in their own tests, by `AppClient`."""
RULES = """
groups:
  - name: tests
    rules:
      - alert: Failures
        expr: ({ status = error } | count_over_time()) > 0
"""


def resource(service, **span):
    now_ns = time.time_ns() - 120 * 10**9
    times = {"startTimeUnixNano": str(now_ns), "endTimeUnixNano": str(now_ns + 10**9)}
    name = {"key": "service.name", "value": {"stringValue": service}}
    return {
        "resource": {"attributes": [name]},
        "scopeSpans": [{"spans": [{"traceId": TRACE, "name": "op", **times, **span}]}],
    }


def bad_deployment():
    """Yield a request per second, for a minute of each of a fast and a slow version."""
    first_ns = time.time_ns() - 300 * 10**9
    for number in range(120):
        version, start_ns = number // 60, first_ns + number * 10**9
        request = resource(
            "bank",
            traceId=f"{number + 1:032x}",
            spanId=SPAN,
            name="GET /rates",
            kind=2,
            startTimeUnixNano=str(start_ns),
            endTimeUnixNano=str(start_ns + 10**7 + version * 10**9),
        )
        value = {"stringValue": str(version)}
        request["resource"]["attributes"] += [
            {"key": "service.version", "value": value}
        ]
        yield request


def memory_use():
    """Return an export of a gauge that rises with the bad deployment."""
    first_ns = time.time_ns() - 420 * 10**9
    points = [
        {
            "timeUnixNano": first_ns + second * 10**9,
            "asInt": 900 if second > 180 else 10,
        }
        for second in range(0, 240, 5)
    ]
    metrics = [{"name": "process.memory.usage", "gauge": {"dataPoints": points}}]
    group = {"resource": resource("bank")["resource"]}
    return {"resourceMetrics": [group | {"scopeMetrics": [{"metrics": metrics}]}]}


def check(response, expected):
    check_schema(response)
    if schema := expected.get("content", {}).get("application/json", {}).get("schema"):
        validate(response.json(), schema | {"components": SPEC["components"]})


def test_every_native_route_in_the_source_is_documented():
    # The generator lists the routes that the running stack adds to its application.
    paths = {
        path
        for file in package_files()
        for path in re.findall(r'Route\(\s*"(/api/zs/[^"]+)"', file.read_text())
    }

    assert paths
    assert paths <= SPEC["paths"].keys()


def test_every_native_route_has_a_response_schema():
    without_schema = [
        media_type
        for path, methods in SPEC["paths"].items()
        for operation in methods.values()
        for media_type, body in operation["responses"]["200"]["content"].items()
        if path.startswith("/api/zs/") and "schema" not in body
    ]

    assert without_schema == ["text/csv"]


@pytest.mark.parametrize(
    ("body", "problem"),
    [
        ({"sampledSpans": 1}, "lacks .*mean"),
        ({"sampledSpans": 1, "mean": None, "median": 1}, "undocumented .*median"),
        ({"sampledSpans": 1.5, "mean": None}, "sampledSpans 1.5 is not integer"),
        ({"sampledSpans": 1, "mean": "1"}, "mean '1' is not number"),
    ],
)
def test_response_that_differs_from_its_schema_fails_a_test(body, problem):
    client = AppClient(JSONResponse(body))

    with pytest.raises(AssertionError, match=problem):
        client.get("/api/zs/self-time")


@pytest.mark.slow
def test_native_responses_match_their_schemas(tmp_path):
    links = [{"traceId": LINKED, "spanId": SPAN}]
    spans = [
        resource("web", spanId=SPAN, kind=3, links=links),
        resource(
            "bank", spanId="02" * 8, parentSpanId=SPAN, kind=2, status={"code": 2}
        ),
        # A slow query, so that there is a finding.
        resource(
            "bank",
            spanId="03" * 8,
            parentSpanId="02" * 8,
            kind=3,
            attributes=[
                {"key": "db.system.name", "value": {"stringValue": "postgresql"}},
                {"key": "db.query.text", "value": {"stringValue": "SELECT a FROM b"}},
            ],
        ),
    ]
    sparse = resource("bank", traceId="12" * 16, spanId=SPAN, kind=2)
    staging = {"key": "deployment.environment.name", "value": {"stringValue": "s"}}
    for each in (sparse, *spans[1:]):
        each["resource"]["attributes"].append(staging)
    spans += [sparse, *bad_deployment()]
    rules = tmp_path / "alerts.yaml"
    rules.write_text(RULES)
    with (
        StackProcess(tmp_path / "data", "--alerts", str(rules)) as stack,
        httpx.Client(base_url=stack.ready["ui"], timeout=60) as client,
    ):
        secret = find_local_token(stack.ready["ui"]).secret
        client.headers["Authorization"] = f"Bearer {secret}"
        client.post("/api/zs/import", json={"resourceSpans": spans}).raise_for_status()
        metrics_url = stack.ready["otlp_http"] + "/v1/metrics"
        client.post(metrics_url, json=memory_use()).raise_for_status()
        backtest = SPEC["paths"]["/api/zs/alerts/check"]["post"]["responses"]["200"]
        yaml = {"Content-Type": "application/yaml"}
        check(
            client.post("/api/zs/alerts/check", content=RULES, headers=yaml), backtest
        )
        for path, body in (
            ("/api/zs/delete/preview/traces", {"query": "{}"}),
            ("/api/zs/delete/preview/logs", {"words": "a"}),
            ("/api/zs/delete", {"traces": ["ef" * 16]}),
        ):
            response = client.post(path, json=body).raise_for_status()
            check(response, SPEC["paths"][path]["post"]["responses"]["200"])
        silence = {"labels": '{"service": "bank"}', "duration": "1h"}
        client.post("/api/zs/triage/silences/add", params=silence).raise_for_status()
        ids = {"message_id": "m", "queue_id": "q", "deletion_id": response.json()["id"]}
        ids["incident_id"] = client.get("/api/zs/incidents").json()["incidents"][0][
            "id"
        ]
        # An incident is opened only after a later round has confirmed it.
        history = f"/api/zs/incidents/{ids['incident_id']}/transitions"
        wait_until(lambda: client.get(history).json()["transitions"])
        ids["group_id"] = client.get("/api/zs/errors").json()["groups"][0]["id"]
        statuses = set()
        for path, item in SPEC["paths"].items():
            if not path.startswith("/api/zs/") or "get" not in item:
                continue
            names = {parameter["name"] for parameter in item["get"]["parameters"]}
            params = {
                name: VALUES[name] for name in names & {"service", "step", "selection"}
            }
            if "incident" in names:
                params["incident"] = ids["incident_id"]
            is_for_imports = path.startswith(("/api/zs/ui", "/api/zs/example/"))
            port = stack.ready["otlp_http" if is_for_imports else "ui"]
            response = client.get(port + path.format(**ids, **VALUES), params=params)
            responses = item["get"]["responses"]
            check(response, responses["200" if response.is_success else "default"])
            statuses.add(response.status_code)
            if not path.startswith(NEED_OTHER_DATA):
                assert response.is_success, path
                empty = {key for key, value in response.json().items() if value == []}
                assert empty <= {
                    "aliases",
                    "attributes",
                    "clocks",
                    "destinations",
                    "logs",
                    "notifications",
                    "spans",
                    "unsearched",
                }, path

    assert statuses == {200, 400, 404}
