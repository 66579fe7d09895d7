"""Tests of the metrics that show saturation, in the forms in which they are exported."""

from math import inf

import pytest

from kit.stack.incidents import mechanism
from kit.stack.reasons import (
    FAULT,
    TIMES,
    call,
    examine,
    failing,
    metric,
    requests,
    slow,
    slowdown,
)
from kit.stack.recording import MYSQL, Recording

_POD = {"k8s.pod.name": "web-1"}
_HOST = {"host.name": "a"}
_CONTAINER = {"container.id": "c1"}
_PID = {"process.pid": "7"}
_WEB = {"service.name": "web"}
_CALL = {"http.request.method": "GET", "url.full": "http://web/"}
_COUNTER = {"kind": "counter"}
_ODD = [at for at in FAULT if at % 2]


def _parts(name, key, values, **options):
    """Return the series of a metric, given the usual and the raised value of each."""
    facts = options.pop("facts", {})
    return [
        metric(name, *each, facts=facts | {key: state}, **options)
        for state, each in values.items()
    ]


def _pool(name, usual, during):
    facts = {"pool.name": name}
    states = {"used": (usual, during), "idle": (10 - usual, 10 - during)}
    return [
        *_parts("db.client.connections.usage", "state", states, facts=facts),
        metric("db.client.connections.max", 10, facts=facts),
    ]


def _in_pod(container, **more):
    return _POD | {"k8s.container.name": container} | more


def _reasons(*metrics, language="python"):
    resource = _POD | _HOST | _CONTAINER | {"telemetry.sdk.language": language}
    return examine(slowdown(resource), metrics=metrics).reasons


def _scraped(name, usual, during=None, **labels):
    """Return a counter of cAdvisor, as the Collector's Prometheus receiver exports it."""
    return metric(
        f"container_cpu_cfs_{name}_total",
        *(usual, during),
        resource={"service.name": "kubelet", "service.instance.id": "node-1:10250"},
        facts={"namespace": "shop", "pod": "web-1", "container": "app"} | labels,
        **_COUNTER,
    )


def _limit(name, value, container="app"):
    """Return a limit of the cluster receiver, which has its own schedule and attributes."""
    resource = _in_pod(container) | _CONTAINER | {"k8s.node.name": "a"}
    return metric(name, value, resource=resource, times_s=range(9, 200, 30))


_SATURATED = {
    "The CPU limit throttled web (throttled time 40 %, instead of 1.0 %)": [
        metric(
            "container.cpu.throttling_data.throttled_time",
            *(1e7, 4e8),
            unit="ns",
            resource=_CONTAINER,
            **_COUNTER,
        )
    ],
    "The CPU limit throttled web (throttled periods 80 %, instead of 2 %)": [
        _scraped("throttled_periods", 0.2, 8),
        _scraped("periods", 10),
        _scraped("throttled_periods", 0, container="proxy"),
        _scraped("periods", 10, container="proxy"),
    ],
    "Garbage collection stalled web (time in collections 60 %, instead of 3 %)": [
        metric("jvm.gc.duration", 0.03, 0.6, kind="histogram", unit="s"),
        # Collections explain the CPU usage.
        metric("jvm.cpu.recent_utilization", 0.2, 0.9),
    ],
    "Garbage collection stalled web (time in collections 30 %, instead of 0.1 %)": [
        metric("process.runtime.go.gc.pause_total_ns", 1e6, 3e8, **_COUNTER)
    ],
    "The container of web restarted (container.restarts rose by 4)": [
        metric("container.restarts", 0, 0.1, resource=_CONTAINER, **_COUNTER)
    ],
    # The cluster receiver reports the id of the current container.
    "The container of web restarted (k8s.container.restarts rose by 1)": [
        metric(
            "k8s.container.restarts",
            count,
            resource=_in_pod("app", **{"container.id": f"c{count}"}),
            times_s=times_s,
        )
        for count, times_s in ((3, range(5, 110, 10)), (4, range(115, 200, 10)))
    ],
    "A disk of host a was saturated (used space 100 %, instead of 90 %)": _parts(
        "system.filesystem.usage",
        "state",
        {"used": (85, 95), "reserved": (5, 5), "free": (10, 0)},
        resource=_HOST,
    ),
    "The connection pool of web was exhausted"
    " (connections in use 100 %, instead of 30 %)": [
        *_pool("main", 3, 10),
        *_pool("reports", 1, 1),
    ],
    "web was bound by its CPU (usage 0.98 cores, instead of 0.12 cores)": _parts(
        "process.cpu.time",
        "type",
        {"user": (0.1, 0.9), "system": (0.02, 0.08)},
        unit="s",
        **_COUNTER,
    ),
    "web was bound by its CPU (utilisation 95 %, instead of 10 %)": [
        metric("jvm.cpu.time", 0.2, 1.9, unit="s", **_COUNTER),
        metric("jvm.cpu.count", 2),
    ],
    "The event loop of web was blocked (delay 700 ms, instead of 20 ms)": [
        metric("nodejs.eventloop.delay.p99", 0.02, 0.7, unit="s")
    ],
    "The CPU of host a was saturated (utilisation 95 %, instead of 25 %)": _parts(
        "system.cpu.time",
        "state",
        {"user": (1, 3.8), "idle": (2.5, 0.1), "wait": (0.5, 0.1)},
        resource=_HOST,
        **_COUNTER,
    ),
    "The memory of web filled up (usage 900 MB, instead of 100 MB)": [
        metric("k8s.pod.memory.working_set", 1e8, 9e8, unit="By", resource=_POD)
    ],
    "Threads piled up in web (blocked threads 8, instead of 0)": _parts(
        "jvm.thread.count", "jvm.thread.state", {"blocked": (0, 8), "waiting": (9, 9)}
    ),
    "Threads piled up in web (count 200, instead of 20)": [
        metric("jvm.thread.count", 20, 200)
    ],
    "web was bound by its CPU (share of the limit 100 %, instead of 20 %)": [
        metric("container.cpu.usage", 0.1, 0.5, resource=_in_pod("app")),
        _limit("k8s.container.cpu_limit", 0.5),
        _limit("k8s.container.cpu_limit", 4, "proxy"),
    ],
    "The memory of web filled up (share of the limit 98 %, instead of 60 %)": [
        metric("container.memory.working_set", 3e8, 4.9e8, resource=_in_pod("app")),
        _limit("k8s.container.memory_limit", 5e8),
    ],
    # Micrometer has its own names and units.
    "Garbage collection stalled web (time in collections 80 %, instead of 1.0 %)": [
        metric("jvm.gc.pause", 10, 800, kind="histogram", unit="milliseconds")
    ],
    "The connection pool of web was exhausted"
    " (connections in use 100 %, instead of 10 %)": [
        *_parts("hikaricp.connections.active", "pool", {"a": (1, 10), "b": (1, 1)}),
        *_parts("hikaricp.connections.max", "pool", {"a": (10, 10), "b": (5, 5)}),
    ],
    "Threads piled up in web (blocked threads 30, instead of 0)": _parts(
        "jvm.threads.states", "state", {"blocked": (0, 30), "waiting": (9, 9)}
    ),
}

_UNSATURATED = [
    # Below the limit, always high, a spike, and only after the fault.
    metric("process.cpu.utilization", 0.1, 0.6),
    metric("jvm.cpu.recent_utilization", 0.85, 0.95),
    metric("nodejs.eventloop.utilization", 0.1, 1, fault_s=[111], times_s=TIMES[1::5]),
    metric("nodejs.eventloop.delay.p99", 0.01, 1, fault_s=range(141, 200)),
    metric("k8s.container.restarts", 3, resource=_in_pod("app")),
    # Without a known meaning or a usable value.
    metric("orders.pending", 1, 900),
    metric("process.memory.usage", 1e8, inf),
    # Of another service, pod or host.
    metric("process.cpu.utilization", 0.1, 1, resource={"service.name": "mail"}),
    metric("k8s.pod.cpu.usage", 0.1, 1, resource={"k8s.pod.name": "mail-1"}),
    metric("system.cpu.utilization", 0.1, 1, resource={"host.name": "b"}),
    _scraped("throttled_seconds", 0.01, 0.5, pod="mail-1"),
    # Concurrent collections, and short pauses without a unit.
    metric(
        "jvm.gc.duration",
        *(0.03, 0.6),
        kind="histogram",
        facts={"jvm.gc.name": "ZGC Major Cycles"},
    ),
    metric("process.runtime.go.gc.pause_total_ns", 1e5, 9e5, **_COUNTER),
    # Older receivers report a missing limit as 0.
    metric("container.cpu.usage", 0.1, 0.5, resource=_in_pod("app")),
    _limit("k8s.container.cpu_limit", 0),
    # Workers that add up to a core.
    *(
        metric(
            "process.cpu.time",
            0.1,
            0.5,
            resource=_WEB | _in_pod("app") | {"process.pid": pid},
            **_COUNTER,
        )
        for pid in "12"
    ),
    # Two of many cores, and two containers at half their limits.
    metric("jvm.cpu.time", 0.2, 1.9, **_COUNTER),
    metric("jvm.cpu.count", 16),
    *(
        metric("k8s.container.cpu_limit_utilization", 0.1, 0.5, resource=_in_pod(name))
        for name in ("app", "proxy")
    ),
]


@pytest.mark.parametrize("text", _SATURATED)
def test_saturated_resource_is_a_reason(text):
    assert list(_reasons(*_SATURATED[text]).values()) == [text]


def test_metrics_that_show_no_saturation_are_no_reason():
    assert _reasons(*_UNSATURATED) == {}


@pytest.mark.parametrize(
    ("resource", "times_s"), [(_WEB, range(5, 200, 10)), (_POD, range(-25, 200, 60))]
)
def test_query_returns_the_metric(resource, times_s):
    options = {"resource": resource, "times_s": times_s, "fault_s": range(100, 160)}
    cpu = metric("k8s.pod.cpu_limit_utilization", 0.1, 0.9, **options)

    assert examine(slowdown(_POD), metrics=[cpu]).peak("cpu") == 0.9


def test_throttling_of_a_scraped_container_joins_its_pod():
    metrics = [
        _scraped("throttled_seconds", 0.01, 0.5),
        _scraped("throttled_seconds", 0.01, 0.5, container=""),
        _scraped("throttled_seconds", 0.9, pod="mail-1"),
    ]

    found = examine(slowdown(_POD), metrics=metrics)

    assert found.reasons == {
        "cpu_throttling": "The CPU limit throttled web"
        " (throttled time 50 %, instead of 1.0 %)"
    }
    assert found.peak("cpu_throttling") == pytest.approx(0.5)


@pytest.mark.parametrize(
    ("language", "count"),
    [("python", 1), ("nodejs", 1), ("java", 0), ("go", 0), ("", 0)],
)
@pytest.mark.parametrize(
    "usage",
    [
        metric("process.cpu.time", 0.1, 1, **_COUNTER),
        metric("k8s.pod.cpu.usage", 0.1, 1, resource=_POD),
    ],
    ids=["process", "pod"],
)
def test_one_core_is_a_limit_only_for_a_runtime_that_cannot_use_more(
    usage, language, count
):
    assert len(_reasons(usage, language=language)) == count


@pytest.mark.parametrize(("cores", "count"), [(1, 0), (4, 1)])
def test_pod_can_use_one_core_per_worker(cores, count):
    spans = requests(
        lambda at: {"resource": {"process.pid": at % 4}} | slow(at in FAULT),
        resource=_POD | {"telemetry.sdk.language": "python"},
    )
    usage = metric("k8s.pod.cpu.usage", 0.1, cores, resource=_POD)

    assert len(examine(spans, metrics=[usage]).reasons) == count


@pytest.mark.parametrize(("cores", "count"), [(1, 1), (8, 0)])
def test_cpu_time_of_a_go_process_is_compared_with_its_processor_limit(cores, count):
    usage = metric("process.cpu.time", 0.1, 0.95, **_COUNTER)
    limit = metric("go.processor.limit", cores)

    assert len(_reasons(usage, limit, language="go")) == count


@pytest.mark.parametrize(("host", "count"), [("a", 1), ("b", 0)])
@pytest.mark.parametrize("owner", [_PID, _WEB])
def test_process_without_an_instance_is_identified_with_its_host(owner, host, count):
    resource = owner | {"host.name": host}
    cpu = metric("process.cpu.utilization", 0.1, 0.9, resource=resource)

    assert len(examine(slowdown(_PID | _HOST), metrics=[cpu]).reasons) == count


def test_pod_of_the_same_name_in_another_environment_is_no_reason():
    key = "deployment.environment.name"
    resource = _POD | {key: "staging"}
    cpu = metric("k8s.pod.cpu_limit_utilization", 0.1, 1, resource=resource)

    assert examine(slowdown(_POD | {key: "production"}), metrics=[cpu]).reasons == {}


@pytest.mark.parametrize(
    ("busy", "is_reason"), [("b", True), ("a", False), ("ab", False)]
)
def test_saturation_must_distinguish_the_affected_instance(busy, is_reason):
    spans = requests(
        lambda at: {"resource": {"k8s.pod.name": "ab"[at % 2]}} | slow(at in _ODD)
    )
    metrics = [
        metric(
            "process.cpu.utilization",
            *(0.1, 0.9 if pod in busy else 0.1),
            resource=_WEB | {"k8s.pod.name": pod},
        )
        for pod in "ab"
    ]

    assert ("cpu" in examine(spans, metrics=metrics).reasons) is is_reason


@pytest.mark.parametrize(("usual", "count"), [(0.1, 1), (0.85, 0)])
def test_new_instance_is_compared_with_its_predecessor(usual, count):
    spans = requests(
        lambda at: {"resource": {"k8s.pod.name": "ab"[at >= 100]}} | slow(at in FAULT)
    )
    metrics = [
        metric(
            "process.cpu.utilization",
            value,
            resource=_WEB | {"k8s.pod.name": pod},
            times_s=range(first_s, first_s + 100, 10),
        )
        for pod, value, first_s in (("a", usual, 5), ("b", 0.9, 105))
    ]

    assert len(examine(spans, metrics=metrics).reasons) == count


def test_saturated_instance_that_stopped_responding_is_named():
    spans = Recording()
    for at in TIMES:
        is_hung = at in _ODD
        fields = {"time_s": 5, "error": "timeout"} if is_hung else {"time_s": 0.02}
        top = spans.add("app GET", at, **fields)
        client = call(spans, top, "app GET", facts=_CALL, **fields)
        if not is_hung:
            resource = {"k8s.pod.name": f"web-{at % 2}"}
            spans.add("web GET", at + 0.002, parent=client, resource=resource)
    threads = metric("process.thread.count", 20, 200, resource=_WEB | _POD)

    assert examine(spans, metrics=[threads]).reasons == {
        "threads": "Threads piled up in web instance web-1 (count 200, instead of 20)"
    }


def test_busy_cpu_is_no_reason_for_immediate_failures():
    spans = requests(lambda at: failing(at in FAULT))

    found = examine(spans, metrics=[metric("process.cpu.utilization", 0.1, 0.9)])

    assert found.reasons == {}


def _slow_queries():
    spans = Recording()
    for at in TIMES:
        facts = MYSQL | {"server.address": "db"}
        spans.query("web GET", at, facts=facts, **slow(at in FAULT))
    return spans


def test_slow_database_is_explained_by_its_host_and_not_by_its_callers():
    metrics = [
        metric("system.disk.io_time", 0.1, 1, resource={"host.name": "db"}, **_COUNTER),
        *_pool("main", 2, 10),
    ]

    assert examine(_slow_queries(), metrics=metrics).reasons == {
        "disk": "A disk of host db was saturated (busy time 100 %, instead of 10 %)"
    }


def test_stalled_caller_is_blamed_for_its_slow_queries():
    delay = metric("nodejs.eventloop.delay.p99", 0.02, 0.7)

    found = examine(_slow_queries(), metrics=[delay])

    assert (found.cause, mechanism(found.incident)) == ("web", "saturation")
    assert list(found.reasons) == ["event_loop"]


@pytest.mark.parametrize(
    ("usage", "limit"),
    [
        ("container.cpu.usage", "k8s.container.cpu.limit.current"),
        ("container.memory.working_set", "k8s.container.memory.limit.current"),
        ("db.client.connection.count", "db.client.connection.limit"),
    ],
)
def test_limit_is_read_under_its_current_name(usage, limit):
    used = metric(usage, 2, 10, resource=_in_pod("app"))

    [text] = _reasons(used, metric(limit, 10, resource=_in_pod("app"))).values()

    assert "100 %, instead of 20 %" in text
