"""Tests of the log records that came with a fault, or just before it."""

import json

import pytest

from kit.stack.reasons import (
    FAULT,
    INFO,
    TIMES,
    examine,
    failing,
    logged,
    requests,
    slow,
    slowdown,
)
from kit.stack.recording import Recording
from zerostate.stack.comparison import log_changes

_POD = {"k8s.pod.name": "web-1", "k8s.node.name": "node-1"}


@pytest.mark.parametrize(
    ("body", "severity", "text"),
    [
        ("queue full after # items", 13, "queue full after 100 items"),
        ('{"level": "warn", "msg": "queue full", "n": #}', 0, "queue full"),
        ('level=warn msg="queue full" err="no room"', 0, "queue full: no room"),
        (json.dumps({"msg": "file d'attente saturée"}), 13, "file d'attente saturée"),
        (json.dumps({"msg": "cannot open \udce9"}), 13, "cannot open ?"),
    ],
)
def test_new_warning_is_a_reason(body, severity, text):
    logs = (
        logged(body, FAULT, severity=severity),
        logged("served", TIMES, severity=INFO),
    )

    found = examine(slowdown(), logs=logs)

    assert found.reasons == {"log": f'web logged "{text}" (40 records, and 0 before)'}
    assert found.records("log") == list(FAULT)


def test_records_that_are_unrelated_are_no_reason():
    logs = (
        logged("usual", range(-500, 200)),
        logged("no warning", FAULT, severity=INFO),
        logged("rare", FAULT[:2]),
        logged("another service", FAULT, resource={"service.name": "mail"}),
    )

    assert examine(slowdown(), logs=logs).reasons == {}


def test_warning_that_is_as_old_as_the_telemetry_is_no_reason():
    times_s = range(45, 200)

    found = examine(slowdown(times_s=times_s), logs=[logged("queue full", times_s)])

    assert found.reasons == {}


def test_warning_of_another_environment_is_no_reason():
    spans = slowdown({"deployment.environment.name": "production"})
    resource = {"service.name": "web", "deployment.environment.name": "staging"}

    assert not examine(spans, logs=[logged("full", FAULT, resource=resource)]).reasons


def test_query_finds_the_records_of_a_service_with_a_qualified_name():
    spans = slowdown({"service.namespace": "shop"})
    spans.serve("web GET", TIMES, resource={"service.namespace": "blog"})
    resource = {"service.name": "web", "service.namespace": "shop"}

    found = examine(spans, logs=[logged("queue full", FAULT, resource=resource)])

    assert found.reasons["log"].startswith('shop/web logged "queue full"')
    assert found.records("log") == list(FAULT)


def test_count_of_more_records_than_are_read_is_a_lower_bound(monkeypatch):
    monkeypatch.setattr(log_changes, "MAX_RECORDS", 20)

    found = examine(slowdown(), logs=[logged("queue full", FAULT)])

    assert found.reasons["log"].endswith("(at least 20 records, and 0 before)")


@pytest.mark.parametrize(("parity", "is_reason"), [(1, True), (0, False)])
def test_informational_record_is_a_reason_if_affected_requests_write_it(
    parity, is_reason
):
    spans = Recording()
    traces = {
        at: spans.add("web GET", at, **slow(at in FAULT and at % 2)).trace_id
        for at in TIMES
    }
    logs = logged("rebuilding index", FAULT[parity::2], severity=INFO, traces=traces)

    found = examine(spans, logs=[logs])

    text = (
        'web logged "rebuilding index"'
        " (20 records, 20 of them in affected traces, and 0 before)"
    )
    assert found.reasons == ({"log": text} if is_reason else {})


def test_record_that_repeats_the_error_is_no_reason():
    spans = requests(lambda at: failing(at in FAULT, "no stock"))

    assert examine(spans, logs=[logged("order failed: no stock", FAULT)]).reasons == {}


def _event(name, **options):
    resource = {"k8s.object.name": name, "k8s.node.name": "node-1"}
    facts = {"k8s.event.reason": "Evicted"}
    return logged("low on memory", [105], resource=resource, facts=facts, **options)


@pytest.mark.parametrize("name", ["web-1", "node-1"])
def test_kubernetes_warning_about_the_pod_or_its_node_is_a_reason(name):
    found = examine(slowdown(_POD), logs=[_event(name)])

    assert found.reasons == {
        "log": 'Kubernetes reported "low on memory" (1 record, and 0 before)'
    }
    assert found.records("log") == [105]


def test_kubernetes_event_of_another_pod_or_without_a_warning_is_no_reason():
    logs = _event("mail-1"), _event("web-1", severity=INFO)

    assert examine(slowdown(_POD), logs=logs).reasons == {}
