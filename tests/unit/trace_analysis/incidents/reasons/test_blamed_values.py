"""Tests of the reasons for versions, instances and the causes that resources share."""

import pytest

from kit.stack.incidents import mechanism
from kit.stack.reasons import (
    FAULT,
    TIMES,
    call,
    examine,
    examine_all,
    failing,
    metric,
    requests,
    slow,
)
from kit.stack.recording import MYSQL, Recording

_ODD = [at for at in FAULT if at % 2]
_REDIS = {"db.system": "redis", "db.statement": "GET item"}
_CALL = {"http.request.method": "GET", "url.full": "http://api/"}
_UNRESOLVED = "getaddrinfo ENOTFOUND"


@pytest.mark.parametrize(
    ("key", "kind"),
    [
        ("k8s.pod.name", "instance"),
        ("host.name", "host"),
        ("cloud.availability_zone", "zone"),
    ],
)
def test_place_that_served_the_slow_requests_is_a_reason(key, kind):
    found = examine(
        requests(lambda at: {"resource": {key: "ab"[at % 2]}} | slow(at in _ODD))
    )

    assert found.reasons == {
        kind: f"The affected requests were served by {kind} b"
        " (20 of 20 slow requests, and 0 of 19 others)"
    }
    assert found.traces(kind) == _ODD


def test_deployment_is_a_reason_whose_query_includes_the_fastest_request():
    def fields(at):
        resource = {"service.version": "2" if at >= 100 else "1"}
        return {"resource": resource} | slow(at >= 100, 33.000002)

    found = examine(requests(fields))

    assert found.reasons == {
        "version": "The affected requests were served by version 2"
        " (100 of 100 slow requests, and 0 of 100 earlier ones)"
    }
    assert found.traces("version") == list(range(100, 200))


@pytest.mark.parametrize("key", ["service.namespace", "deployment.environment"])
def test_query_omits_another_service_of_the_same_name(key):
    spans = Recording()
    for at in TIMES:
        pod = {"k8s.pod.name": "ab"[at % 2]}
        spans.add("web GET", at, resource=pod | {key: "x"}, **slow(at in _ODD))
        spans.add("web GET", at, 0.8, resource=pod | {key: "y"})

    assert examine(spans).traces("instance") == _ODD


def _on_hosts(host_of, is_slow, key="host.name"):
    spans = Recording()
    for service in ("api", "web"):
        for at in TIMES:
            resource = {key: host_of(service, at)}
            spans.add(f"{service} GET", at, resource=resource, **slow(is_slow(at)))
    return spans


@pytest.mark.parametrize(
    ("key", "kind"), [("host.name", "host"), ("cloud.availability_zone", "zone")]
)
def test_place_on_which_several_services_suffer_is_one_incident(key, kind):
    found = examine(_on_hosts(lambda _, at: "ab"[at % 2], _ODD.__contains__, key))

    assert (found.cause, found.incident["causes"][0]["kind"]) == ("b", kind)
    assert found.reasons == {
        kind: f"The affected requests were served by {kind} b"
        " (40 of 40 slow requests, and 0 of 38 others)"
    }
    assert found.traces(kind) == sorted(_ODD * 2)


@pytest.mark.parametrize(
    ("hosts", "load", "is_blamed"),
    [("ab", 0.97, True), ("ab", 0.5, False), ("a", 0.97, False)],
)
def test_host_without_replicas_is_blamed_if_saturated_and_not_the_only_one(
    hosts, load, is_blamed
):
    spans = _on_hosts(lambda *_: "a", FAULT.__contains__)
    spans.serve("mail GET", TIMES, resource={"host.name": hosts[-1]})
    cpu = metric("system.cpu.utilization", 0.3, load, resource={"host.name": "a"})

    found = examine_all(spans, metrics=[cpu])

    assert {each.cause for each in found} == ({"a"} if is_blamed else {"api", "web"})


@pytest.mark.parametrize(
    ("slow_hosts", "cause"), [("b", "b"), ("ab", "web"), ("", "web")]
)
def test_neighbour_that_is_too_slight_for_an_alarm_proves_a_host(slow_hosts, cause):
    spans = Recording()
    for at in TIMES:
        host = "ab"[at % 2]
        resource = {"host.name": host, "k8s.pod.name": f"web-{host}"}
        spans.add("web GET", at, resource=resource, **slow(at in _ODD))
        time_s = 0.04 if at in FAULT and host in slow_hosts else 0.01
        spans.add("api GET", at, time_s, resource={"host.name": host})

    found = examine(spans)

    assert found.cause == cause
    assert "attribute" not in found.reasons


def test_host_of_one_service_is_not_shared_because_a_call_was_unanswered():
    spans = Recording()
    for caller in ("app", "web"):
        for at in TIMES:
            top = spans.add(f"{caller} GET", at, 0.03)
            failure = failing(at in _ODD, "reset")
            client = call(spans, top, f"{caller} GET", 0.02, facts=_CALL, **failure)
            if (caller, at) != ("app", _ODD[0]):
                resource = {"host.name": "ab"[at % 2]}
                spans.add("api GET", at + 0.002, parent=client, resource=resource)

    assert examine(spans).cause == "api"


def _calling(addresses, **failure):
    """Return a recording of two services whose calls to their addresses fail."""
    spans = Recording()
    for service, address in zip(("api", "web"), addresses, strict=True):
        for at in TIMES:
            facts = {"http.request.method": "GET", "url.full": f"http://{address}/"}
            fields = failure if at in FAULT else {}
            facts |= fields.get("facts", {})
            spans.query(f"{service} GET", at, facts=facts, error=fields.get("error"))
    return spans


@pytest.mark.parametrize(
    "failure",
    [
        {"error": _UNRESOLVED},
        {"error": f"{_UNRESOLVED}\n    at lookup"},
        {"error": "", "facts": {"error.type": "java.net.UnknownHostException"}},
    ],
)
def test_unresolved_names_of_several_hosts_are_one_incident(failure):
    found = examine(_calling(("pay", "tax"), **failure))

    assert found.cause == "name resolution"
    assert found.reasons == {
        "name_resolution": "Name resolution failed for 2 addresses (in 80 requests of api, web)"
    }
    assert found.traces("name_resolution") == sorted([*FAULT] * 2)


@pytest.mark.parametrize(
    ("addresses", "error"),
    [
        (("pay", "pay"), _UNRESOLVED),
        (("pay:8080", "pay:9090"), _UNRESOLVED),
        (("pay", "tax"), "connection refused"),
    ],
)
def test_one_unresolved_host_or_another_error_is_not_name_resolution(addresses, error):
    found = examine_all(_calling(addresses, error=error))

    assert found
    assert "name_resolution" not in [mechanism(each.incident) for each in found]


def _cached(is_miss, is_lookup=lambda _: True):
    spans = Recording()
    for at in range(-100, 200):
        time_s = 0.8 if at in FAULT else 0.01
        top = spans.add("web GET", at, 0.005 + time_s * is_miss(at))
        if is_lookup(at):
            call(spans, top, "web GET", 0.001, facts=_REDIS)
        if is_miss(at):
            call(spans, top, "web SELECT", time_s, delay_s=0.003, facts=MYSQL)
    return spans


def test_cache_is_blamed_if_its_readers_now_query_the_database():
    found = examine(_cached(lambda at: at in FAULT or at % 5 == 0))

    assert found.cause == "redis"
    assert found.reasons == {
        "cache_misses": "Lookups in redis miss, and their requests query mysql"
        " (40 of 40 GET requests, instead of 28 of 140)"
    }
    assert found.traces("cache_misses") == list(FAULT)


@pytest.mark.parametrize(
    "spans",
    [
        _cached(lambda _: True),
        _cached(lambda at: at in FAULT or at % 5 == 0, lambda at: at % 2),
    ],
    ids=["always queries", "seldom reads the cache"],
)
def test_cache_is_not_blamed_for_a_slow_database(spans):
    found = examine(spans)

    assert (found.cause, found.reasons) == ("mysql", {})


def test_cache_is_not_blamed_for_a_new_loop_of_queries():
    spans = Recording()
    for at in range(-100, 200):
        queries = 40 if at in FAULT else int(at % 5 == 0)
        top = spans.add("web GET", at, 0.005 + 0.01 * queries)
        call(spans, top, "web GET", 0.001, facts=_REDIS)
        for number in range(queries):
            delay_s = 0.003 + 0.01 * number
            call(spans, top, "web SELECT", 0.009, delay_s=delay_s, facts=MYSQL)

    found = examine(spans)

    assert (found.cause, found.reasons) == ("web", {})


def test_neighbour_that_was_always_slower_on_a_host_does_not_prove_it():
    spans = Recording()
    for at in TIMES:
        for host in "abc":
            resource = {"host.name": host, "k8s.pod.name": f"web-{host}"}
            fault = slow(host == "b" and at in FAULT)
            spans.add("web GET", at, resource=resource, **fault)
            time_s = 0.04 if host == "b" else 0.01
            spans.add("api GET", at, time_s, resource={"host.name": host})

    assert examine(spans).cause == "web"


def test_neighbour_that_is_seldom_slow_on_a_host_does_not_prove_it():
    spans = Recording()
    for at in TIMES:
        for host in "ab":
            resource = {"host.name": host, "k8s.pod.name": f"web-{host}"}
            is_there = host == "b" and at in FAULT
            spans.add("web GET", at, resource=resource, **slow(is_there))
            time_s = 0.04 if is_there and at % 3 == 0 else 0.01
            spans.add("api GET", at, time_s, resource={"host.name": host})

    assert examine(spans).cause == "web"
