"""Tests of reasons that resemble an outcome, a secret or a usual state, and the reverse."""

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)

from kit.stack.reasons import (
    FAULT,
    INFO,
    TIMES,
    examine,
    examine_all,
    failing,
    logged,
    metric,
    requests,
    slow,
    slowdown,
)
from kit.stack.recording import Recording
from zerostate.stack.comparison import evidence
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.incidents.measure.saturation import host_of

_ODD = [at for at in FAULT if at % 2]


def _reasons(key, value, effect=slow):
    spans = requests(
        lambda at: {"facts": {key: value if at % 2 else "b"}} | effect(at in _ODD)
    )
    return examine(spans).reasons


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("stripe.secret_key", "a"),
        ("app.private_key", "a"),
        ("db.passwd", "a"),
        ("app.query", "page=1&api_key=a"),
        ("app.upstream", "postgres://me:a@db/x"),
        ("app.responseTime", "a"),
    ],
)
def test_secret_or_timing_is_not_named(key, value):
    assert _reasons(key, value) == {}


@pytest.mark.parametrize("key", ["app.flag.cart", "app.runtime", "browser.name"])
def test_key_that_contains_the_word_for_an_outcome_is_named(key):
    assert f"{key} = a" in _reasons(key, "a", failing)["attribute"]


@pytest.mark.parametrize("key", ["server.address", "server.port", "http.host"])
@pytest.mark.parametrize("kind", [SpanKind.CLIENT, SpanKind.INTERNAL, SpanKind.SERVER])
def test_address_is_named_only_if_it_is_that_of_a_request(key, kind):
    spans = Recording()
    for at in TIMES:
        top = spans.add("web GET", at, **slow(at in _ODD))
        facts = {key: "a" if at % 2 else "b"}
        spans.add("web step", at, 0.001, parent=top, kind=kind, facts=facts)

    assert ("attribute" in examine(spans).reasons) is (kind is SpanKind.SERVER)


def test_address_of_the_blamed_instance_is_not_named():
    def fields(at):
        own = {"resource": {"service.instance.id": "ab"[at % 2]}}
        return own | {"facts": {"server.port": 8_000 + at % 2}} | slow(at in _ODD)

    assert list(examine(requests(fields)).reasons) == ["instance"]


def test_port_of_a_new_process_is_not_named_although_its_sockets_use_the_key():
    spans = Recording()
    for at in TIMES:
        port = 9_001 + (at >= FAULT[0])
        fields = {"resource": {"process.pid": port}, **failing(at in FAULT)}
        top = spans.add("web GET", at, facts={"net.host.port": port}, **fields)
        if at % 10 == 0:
            fields = {"resource": fields["resource"], "kind": SpanKind.INTERNAL}
            facts = {"net.host.port": 40_000 + at}
            spans.add("web tcp.connect", at, 0.001, parent=top, facts=facts, **fields)

    assert examine(spans).reasons == {}


def test_outcome_of_failures_is_no_surge():
    spans = Recording()
    for at in TIMES:
        facts = {"order.result": "failed" if at in FAULT else "ok"}
        for number in range(5 if at in FAULT else 1):
            spans.add("web GET", at + number / 100, facts=facts, **failing(at in FAULT))

    assert examine(spans).reasons == {}


@pytest.mark.parametrize("max_records", [2_000, 50])
def test_flag_whose_evaluations_are_log_records_is_named(max_records, monkeypatch):
    monkeypatch.setattr(evidence, "MAX_RECORDS", max_records)
    spans, logs = Recording(), []
    for at in TIMES:
        span = spans.add("web GET", at, **slow(at in _ODD))
        variant = "on" if at % 2 else "off"
        facts = {"feature_flag.key": "rank", "feature_flag.result.variant": variant}
        request = ExportLogsServiceRequest.FromString(
            logged("feature_flag.evaluation", [at], severity=INFO, facts=facts)
        )
        [record] = request.resource_logs[0].scope_logs[0].log_records
        record.trace_id, record.span_id = span.trace_id, span.span_id
        logs.append(request.SerializeToString())

    found = examine(spans, logs=logs)

    assert found.reasons["flag"].startswith("The affected requests have the flag rank")
    assert [at for at in found.records("flag") if at in FAULT] == _ODD


@pytest.mark.parametrize(
    ("usual", "during", "is_named"),
    [(0.992, 1, True), (0.992, 0.993, False), (1, 1, False)],
)
def test_disk_that_was_nearly_full_is_named_if_it_runs_out(usual, during, is_named):
    host = {"host.name": "a"}
    used = metric("system.filesystem.utilization", usual, during, resource=host)

    assert ("disk" in examine(slowdown(host), metrics=[used]).reasons) == is_named


@pytest.mark.parametrize(
    ("production", "staging", "is_named"), [(0.85, 0.1, False), (0.1, 0.85, True)]
)
def test_new_instance_is_compared_within_its_environment(production, staging, is_named):
    key = "deployment.environment.name"
    spans = requests(
        lambda at: {"resource": {"k8s.pod.name": "ab"[at >= 100]}} | slow(at in FAULT),
        resource={key: "prod"},
    )
    metrics = [
        metric(
            "process.cpu.utilization",
            value,
            resource={"service.name": "web", "k8s.pod.name": pod, key: environment},
            times_s=range(first_s, first_s + 100, 10),
        )
        for pod, environment, value, first_s in (
            ("a", "prod", production, 5),
            ("b", "prod", 0.9, 105),
            ("c", "staging", staging, 5),
            ("d", "staging", staging, 5),
        )
    ]

    assert ("cpu" in examine(spans, metrics=metrics).reasons) == is_named


def test_query_of_a_logged_exception_finds_a_service_with_a_namespace():
    spans = Recording({"service.namespace": "shop"}).serve("web GET", TIMES)
    resource = {"service.name": "web", "service.namespace": "shop"}
    facts = {"exception.type": "OSError", "exception.message": "full"}
    logs = logged("cannot save", FAULT, severity=17, resource=resource, facts=facts)

    [found] = examine_all(spans, logs=[logs])

    assert found.records("exception") == list(FAULT)


def test_host_of_an_address_may_be_an_ipv6_literal():
    assert host_of("mysql://[fd00::1]:3306/shop") == "fd00::1"


@pytest.mark.parametrize(("healthy_s", "is_named"), [((), True), ((102, 110), False)])
def test_value_that_no_healthy_request_has_may_cover_fewer(healthy_s, is_named):
    def fields(at):
        is_on = at in _ODD or at in healthy_s
        is_slow = at in _ODD or (at in FAULT and at % 8 == 0)
        return {"facts": {"plan": "pro" if is_on else "free"}} | slow(is_slow)

    assert ("attribute" in examine(requests(fields)).reasons) == is_named


def test_instance_that_started_just_before_the_fault_is_compared_with_older_ones():
    spans = requests(
        lambda at: {"resource": {"k8s.pod.name": "ab"[at >= 90]}} | slow(at in FAULT)
    )
    metrics = [
        metric(
            "process.cpu.utilization",
            value,
            resource={"service.name": "web", "k8s.pod.name": pod},
            times_s=times_s,
        )
        for pod, value, times_s in (
            ("a", 0.1, range(5, 90, 10)),
            ("b", 0.9, range(95, 200, 10)),
        )
    ]

    assert "90 %, instead of 10 %" in examine(spans, metrics=metrics).reasons["cpu"]
