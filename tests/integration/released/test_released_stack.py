"""The current stack resumes from a release's segments, logs, tokens, alerts and queues."""

import itertools
import json
import re
import time
from datetime import datetime
from functools import cache, partial

import httpx
import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from kit.export.receiver import Receiver
from kit.released import RELEASES, Released

pytestmark = pytest.mark.e2e

TIMEOUT_S = 60

# a1798dc stored nothing but spans, and has no recorded responses.
RECORDED = [path for path in RELEASES if (path / "responses.json.gz").exists()]


@pytest.fixture(params=RECORDED, ids=lambda release: release.name, scope="module")
def release(request):
    return request.param


@pytest.fixture(scope="module")
def client():
    with httpx.Client(trust_env=False, timeout=TIMEOUT_S) as client:
        yield client


@pytest.fixture(scope="module")
def upgraded(release, tmp_path_factory):
    """A running stack on the release's data, shared by tests that do not write."""
    released = Released(release, tmp_path_factory.mktemp("released"))
    with released.stack() as stack:
        yield released, stack


def restrict(actual, recorded):
    """Return `actual` without the JSON keys that were added after the release."""
    match actual, recorded:
        case dict(), dict():
            return {
                key: restrict(value, recorded[key])
                for key, value in actual.items()
                if key in recorded
            }
        case list(), list() if len(actual) == len(recorded):
            return list(map(restrict, actual, recorded))
    return actual


def without_rate(fields):
    """Drop the rate, which depends on the time of the request; see `assert_rates`."""
    return {key: value for key, value in fields.items() if key != "callsPerSecond"}


def assert_rates(body, asked_s, answered_s):
    """Check that each rate is the count divided by the time that the data covered."""
    start_s = max(body["start"], body["dataStart"]) / 10**6
    # The reported end is rounded up to a minute.
    shortest_s = min(asked_s, body["end"] / 10**6 - 60) - start_s
    longest_s = min(answered_s, body["end"] / 10**6) - start_s
    rows = body.get("operations") or body["services"] + body["calls"]
    assert rows
    for row in rows:
        covered_s = row["calls"] / row["callsPerSecond"]
        assert shortest_s * 0.999 <= covered_s <= longest_s * 1.001, row


def corrected(fields):
    """Return a recorded object with the wrong results of its release corrected.

    14f290e9 omitted a call without a server span from the service graph, although the
    client span names its peer: bob's second ``guild_join``, which took 7365.742 µs.
    All releases showed guilds as topics.
    """
    # The changelog has the upgrade step for this field.
    fields.pop("statementKeys", None)
    if isinstance(calls := fields.get("calls"), list):
        fields["calls"] = [
            call
            for call in calls
            if "zerostate/guild" not in call["client"] + call["server"]
        ]
    edge = [fields.get(key) for key in ("client", "server", "calls", "total")]
    if edge == ["bob", "alice", 5, 33764.41]:
        fields |= {"calls": 6, "total": 41130.152}
    return without_rate(fields)


def with_selected_spans(value, select):
    """Replace the queries in a response with the spans that they select, however they are written."""
    match value:
        case list():
            return [with_selected_spans(each, select) for each in value]
        case dict():
            fields = {k: with_selected_spans(v, select) for k, v in value.items()}
            if "calls" in value and "traces" in value:
                queries = value["traces"].items()
                fields["traces"] |= {k: select(q) for k, q in queries if k != "inexact"}
                if "client" in value and "all" in value["traces"]:
                    # The releases selected either span of a call, or both.
                    fields["traces"]["all"] = select(value["traces"]["all"], "trace:id")
            if "service" in value and value.get("condition"):
                fields["condition"] = select(f"{{ {value['condition']} }}")
            return fields
    return value


def selected_spans(stack, client, body, query, by="trace:id, span:id"):
    params = {
        "q": f"({query}) | count_over_time() by ({by})",
        "start": body["start"] * 1000,
        "end": body["end"] * 1000,
    }
    url = f"{stack.ready['ui']}/tempo/api/metrics/query"
    series = client.get(url, params=params).raise_for_status().json()["series"]
    assert series, query
    return sorted(str(each["labels"]) for each in series)


def assert_recorded_responses(released, stack, client):
    responses = json.loads(
        (released.directory / "responses.json").read_text(), object_hook=corrected
    )
    for path, recorded in responses.items():
        end_us = recorded.get("end") if isinstance(recorded, dict) else None
        if end_us and f"end={end_us - 60 * 10**6}" in path:
            # The releases wrongly included the minute that starts at the requested end.
            recorded["end"] -= 60 * 10**6
        asked_s = time.time()
        actual = client.get(stack.ready["ui"] + path).raise_for_status().json()
        comparable = restrict(actual, recorded), recorded
        if comparable[0] != recorded:
            select = cache(partial(selected_spans, stack, client, actual))
            comparable = [with_selected_spans(each, select) for each in comparable]
        assert comparable[0] == comparable[1], path
        if "dataStart" in actual:
            assert_rates(actual, asked_s, time.time())


def test_spans_logs_and_metrics_match_recorded_responses(upgraded, client):
    released, stack = upgraded

    assert list(released.directory.glob("stack/*.parquet"))
    assert list(released.directory.glob("stack/logs/*.parquet"))
    assert_recorded_responses(released, stack, client)


def test_released_routes_are_served(upgraded, client):
    released, stack = upgraded

    def is_served(route):
        server, method, path = route.split()
        status = client.request(method, stack.ready[server] + path).status_code
        return status not in {404, 405} and status < 500

    assert [route for route in released.facts["routes"] if not is_served(route)] == []
    assert not is_served("ui GET /api/nonsense")
    assert not is_served("ui GET /tempo/api/nonsense")


def test_new_and_released_data_survive_kill(released, client):
    trace_id = "ab" * 16
    # Outside the time range of the recorded responses, which therefore stay valid.
    time_s = released.facts["created_unix_s"] + 7200
    ids = {"traceId": trace_id, "spanId": "cd" * 8}
    time_ns = f"{time_s}000000000"
    span = {"name": "new", "startTimeUnixNano": time_ns, "endTimeUnixNano": time_ns}
    record = {"timeUnixNano": time_ns, "body": {"stringValue": "new"}}
    requests = {
        "traces": {"resourceSpans": [{"scopeSpans": [{"spans": [ids | span]}]}]},
        "logs": {"resourceLogs": [{"scopeLogs": [{"logRecords": [ids | record]}]}]},
    }
    with released.stack() as stack:
        for signal, body in requests.items():
            url = f"{stack.ready['otlp_http']}/v1/{signal}"
            client.post(url, json=body).raise_for_status()
        stack.kill()

    with released.stack() as stack:
        assert_recorded_responses(released, stack, client)
        (trace,) = stack.get(f"/api/traces/{trace_id}")["data"]
        assert [span["operationName"] for span in trace["spans"]] == ["new"]
        (log,) = stack.get("/api/zs/logs", traceId=trace_id)["logs"]
        assert log["body"] == record["body"]


def test_tokens_keep_their_permissions(released, client):
    def permissions(token):
        headers = {"Authorization": f"Bearer {token}"}
        read = client.get(stack.ready["ui"] + "/api/services", headers=headers)
        url = stack.ready["otlp_http"] + "/v1/traces"
        return read.is_success, client.post(url, json={}, headers=headers).is_success

    with released.stack(ZEROSTATE_REQUIRE_TOKENS="1") as stack:
        tokens = released.facts["tokens"]
        assert {name: permissions(token) for name, token in tokens.items()} == {
            "reader": (True, False),
            "writer": (False, True),
            "revoked": (False, False),
        }


def test_pending_alert_queue_and_sampling_spool_are_delivered(released, client):
    config = released.directory / "config"
    rules = config / "alerts.yaml"
    with Receiver() as webhook, Receiver() as queued, Receiver() as sampled:
        rules.write_text(re.sub(r"http://\S+", webhook.url, rules.read_text()))
        with released.stack(
            *("--config", config / "pipelines.yaml", "--alerts", rules),
            DECISION_WAIT="1s",
            QUEUED_URL=f"http://127.0.0.1:{queued.port}",
            SAMPLED_URL=f"http://127.0.0.1:{sampled.port}",
        ) as stack:
            for receiver in (queued, sampled):
                assert wait_for_spans(receiver, 3) == ["checkout", "deliver", "search"]

            assert webhook.wait_for_requests(1, TIMEOUT_S)
            (alert,) = json.loads(webhook.requests[0].payload)["alerts"]
            assert alert["status"] == "firing"
            assert alert["labels"]["alertname"] == "DeliveryFailed"
            # The release raised this alert; the current stack did not raise it again.
            started_s = datetime.fromisoformat(alert["startsAt"]).timestamp()
            assert started_s <= released.facts["created_unix_s"] + 1

            exposition = client.get(stack.ready["ui"] + "/metrics").text
            metrics = set(re.findall(r"(?m)^# TYPE (\S+)", exposition))
            assert metrics >= set(released.facts["metrics"])


def wait_for_spans(receiver, count):
    """Return the sorted names of the first `count` or more spans that arrive."""
    names = []
    for index in itertools.count():
        if len(names) >= count or not receiver.wait_for_requests(index + 1, TIMEOUT_S):
            break
        request = ExportTraceServiceRequest.FromString(receiver.requests[index].payload)
        names += [
            span.name
            for resource in request.resource_spans
            for scope in resource.scope_spans
            for span in scope.spans
        ]
    return sorted(names)
