"""Tests that the query of a reason selects the metrics or log records that it quotes."""

import json

import pytest

from kit.stack.reasons import (
    FAULT,
    INFO,
    TIMES,
    examine,
    logged,
    metric,
    requests,
    slowdown,
    thrown,
)
from zerostate.trace_analysis.incidents.measure.selectors import attribute_filter

_ENVIRONMENT = "deployment.environment.name"
_POD = {"k8s.pod.name": "web-1"}
_WEB = {"service.name": "web", "service.namespace": "shop", _ENVIRONMENT: "production"}
_PROCESS = _WEB | _POD | {"host.name": "a", "process.pid": "7"}
_NEIGHBOURS = [{"service.namespace": "blog"}, {_ENVIRONMENT: "staging"}]
_ERROR = 17


def _examine(**signals):
    resource = {k: v for k, v in _PROCESS.items() if k != "service.name"}
    return examine(slowdown(resource), **signals)


def _states(name, key, values, **options):
    return [
        metric(name, *each, facts={key: state}, resource=_PROCESS, **options)
        for state, each in values.items()
    ]


@pytest.mark.parametrize("other", [*_NEIGHBOURS, {"k8s.pod.name": "web-2"}])
def test_chart_omits_the_series_of_other_processes(other):
    metrics = [
        metric("process.cpu.utilization", 0.1, 0.9, resource=_PROCESS),
        metric("process.cpu.utilization", 1, resource=_PROCESS | other),
    ]

    assert _examine(metrics=metrics).peak("cpu") == 0.9


def test_chart_omits_the_other_containers_of_a_pod():
    name, key = "k8s.container.cpu_limit_utilization", "k8s.container.name"
    metrics = [
        metric(name, 0.1, 0.9, resource=_POD | {key: "app"}),
        metric(name, 1, resource=_POD | {key: "proxy"}),
    ]

    assert _examine(metrics=metrics).peak("cpu") == 0.9


def test_chart_omits_the_states_that_do_not_count():
    states = {"blocked": (0, 8), "waiting": (9, 9)}
    metrics = _states("jvm.thread.count", "jvm.thread.state", states)

    assert _examine(metrics=metrics).peak("threads") == 8


def test_chart_of_a_ratio_has_the_numerator_of_the_exhausted_pool():
    name = "db.client.connection"
    metrics = []
    for pool, used, size in (("main", (3, 10), 10), ("reports", (20, 20), 50)):
        options = {"facts": {"pool.name": pool}, "resource": _PROCESS}
        metrics += (
            metric(f"{name}.count", *used, **options),
            metric(f"{name}.max", size, **options),
        )

    assert _examine(metrics=metrics).peak("connection_pool") == 10


def test_chart_of_a_share_has_a_line_for_each_part():
    states = {"user": (1, 3.8), "idle": (3, 0.2)}
    metrics = _states("system.cpu.time", "state", states, kind="counter")

    found = _examine(metrics=metrics)

    assert found.peaks("host_cpu") == pytest.approx({"user": 3.8, "idle": 3})


def test_chart_adds_the_series_that_the_evidence_adds():
    states = {"heap": (1e8, 6e8), "stack": (1e7, 3e8)}

    found = _examine(metrics=_states("go.memory.used", "type", states))

    assert "usage 900 MB" in found.reasons["memory"]
    assert found.peak("memory") == 9e8


def test_chart_does_not_dilute_a_rate_that_lasted_less_than_a_minute():
    name = "container.cpu.throttling_data.throttled_time"
    throttled = metric(name, 0.01, 0.4, kind="counter", resource=_POD)

    assert _examine(metrics=[throttled]).peak("cpu_throttling") == pytest.approx(0.4)


def test_chart_of_a_histogram_has_its_sum_per_step():
    name = "jvm.gc.duration"

    found = _examine(metrics=[metric(name, 0.03, 0.6, kind="histogram", resource=_WEB)])

    step_s = found.responses["garbage_collection"]["stepNanos"] / 1e9
    assert found.peak("garbage_collection") / step_s == pytest.approx(0.6)


def test_chart_of_restarts_covers_each_container_id():
    container = _POD | {"k8s.container.name": "app"}
    metrics = [
        metric(
            "k8s.container.restarts",
            count,
            resource=container | {"container.id": f"c{count}"},
            times_s=times_s,
        )
        for count, times_s in ((3, range(5, 110, 10)), (4, range(115, 200, 10)))
    ]

    assert set(_examine(metrics=metrics).lines("restarts")[""]) == {3, 4}


def test_log_search_omits_the_records_of_another_environment():
    logs = (
        logged("queue full", FAULT, resource=_PROCESS),
        logged("queue full", TIMES, resource=_PROCESS | {_ENVIRONMENT: "staging"}),
    )

    found = _examine(logs=logs)

    assert "(40 records, and 0 before)" in found.reasons["log"]
    assert found.records("log") == list(FAULT)


def test_log_search_omits_the_records_of_another_namespace():
    spans = slowdown({"service.namespace": "shop"})
    spans.serve("web GET", TIMES, resource={"service.namespace": "blog"})
    logs = (
        logged("queue full", FAULT, resource=_WEB),
        logged("queue full", TIMES, resource=_WEB | _NEIGHBOURS[0]),
    )

    assert examine(spans, logs=logs).records("log") == list(FAULT)


def test_log_search_has_each_instance_and_only_the_severity_that_was_counted():
    logs = (
        logged("queue full", FAULT[::2], resource=_PROCESS),
        logged("queue full", FAULT[1::2], resource=_WEB | {"k8s.pod.name": "web-2"}),
        logged("queue full", FAULT, resource=_PROCESS, severity=INFO),
    )

    found = _examine(logs=logs)

    assert "(40 records, and 0 before)" in found.reasons["log"]
    assert found.records("log") == list(FAULT)


def test_log_search_omits_the_events_of_other_pods():
    logs = [
        logged(
            "low on memory",
            [at],
            resource={"k8s.object.name": pod},
            facts={"k8s.event.reason": "Evicted"},
        )
        for pod, at in (("web-1", 105), ("mail-1", 106))
    ]

    assert _examine(logs=logs).records("log") == [105]


def test_search_for_logged_errors_has_their_namespace_environment_and_severity():
    resource = {k: v for k, v in _WEB.items() if k != "service.name"}
    spans = requests(lambda _: {}, range(600), resource=resource)
    facts, fault = thrown("KeyError", "sku").attributes, range(400, 460)
    logs = [
        logged("cannot price", fault, severity=_ERROR, resource=_WEB, facts=facts),
        logged("cannot price", fault, severity=INFO, resource=_WEB),
        logged("served", range(600), severity=INFO, resource=_WEB),
        *(
            logged("cannot price", [410], severity=_ERROR, resource=_WEB | other)
            for other in _NEIGHBOURS
        ),
    ]

    assert examine(spans, logs=logs).records("exception") == list(fault)


@pytest.mark.parametrize(("value", "count"), [("v", 32), ("v" * 1_500, 2)])
def test_attribute_filter_keeps_the_first_attributes_that_the_routes_accept(
    value, count
):
    text = attribute_filter({f"k{at}": value for at in range(50)})

    assert list(json.loads(text)) == [f"k{at}" for at in range(count)]
