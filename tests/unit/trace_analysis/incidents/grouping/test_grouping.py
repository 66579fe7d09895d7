"""Tests of who is blamed, and of which changes and episodes make up one incident."""

import pytest

from kit.stack.incidents import brief, briefs, causes, mechanism, seconds
from kit.stack.recording import MYSQL, Recording, http
from zerostate.stack.otlp import SpanKind

_FAULT_S = range(100, 140)
_REDIS = {"db.system": "redis", "db.statement": "GET k"}


def _blamed(incidents):
    return [(causes(each)[0], mechanism(each)) for each in incidents]


def _slow(is_slow):
    return 0.4 if is_slow else 0.01


def _version(is_new):
    return {"service.version": "2" if is_new else "1"}


@pytest.mark.parametrize(
    ("is_shared", "expected"), [(True, ("mysql", None)), (False, ("web", "deployment"))]
)
def test_deployment_is_not_blamed_for_a_shared_dependency(is_shared, expected):
    spans = Recording()
    for at in range(0, 200, 2):
        spans.query("web GET", at, _slow(at in _FAULT_S), resource=_version(at >= 100))
        spans.query("shop GET", at, _slow(is_shared and at in _FAULT_S))

    [incident] = spans.incidents(200)

    assert _blamed([incident]) == [expected]
    assert ("web" in causes(incident)) != is_shared


@pytest.mark.parametrize(
    ("deployed_s", "expected"),
    [(98, ("web", "deployment")), (70, ("mysql", None)), (0, ("mysql", None))],
)
def test_version_that_served_well_is_not_blamed(deployed_s, expected):
    spans = Recording()
    for at in range(200):
        resource = _version(at >= deployed_s)
        spans.query("web GET", at, _slow(at in _FAULT_S), resource=resource)

    assert _blamed(spans.incidents(200)) == [expected]


def test_version_is_not_blamed_if_the_old_one_suffers_too():
    spans = Recording()
    for at in range(200):
        resource = _version(at >= 100 and at % 4)
        spans.query("web GET", at, _slow(at in _FAULT_S), resource=resource)

    assert _blamed(spans.incidents(200)) == [("mysql", None)]


def _connect(spans, service, at, wait_s, error=None):
    top = spans.add(f"{service} GET", at, wait_s + 0.002, error=error)
    fields = {"kind": SpanKind.CLIENT, "facts": {"db.system": "mysql"}, "error": error}
    spans.add(f"{service} connect", at, wait_s, parent=top, **fields)


@pytest.mark.parametrize(
    ("services", "fault", "expected"),
    [
        (["web"], (0.9, "timeout"), ("web", "pool_exhaustion")),
        (["web"], (0.002, "refused"), ("mysql", None)),
        (["web", "shop"], (0.9, None), ("mysql", None)),
    ],
)
def test_pool_is_not_blamed_for_refused_or_shared_connections(
    services, fault, expected
):
    spans = Recording()
    for at in range(0, 200, 2):
        for service in services:
            _connect(spans, service, at, *(fault if at in _FAULT_S else (0.001,)))

    assert _blamed(spans.incidents(200)) == [expected]


@pytest.mark.parametrize(
    ("pods", "subject"),
    [
        ({0}, "web (instance p0)"),
        ({0, 1}, "web (host n0)"),
        ({0, 1, 2, 3}, "web (zone z0)"),
        ({0, 5}, "web (instances p0 and p5)"),
        (set(range(8)), "mysql"),
    ],
)
def test_fault_is_confined_to_the_smallest_place_that_covers_it(pods, subject):
    spans = Recording()
    for number in range(400):
        at, pod = number / 2, number % 8
        resource = {"k8s.pod.name": f"p{pod}", "k8s.node.name": f"n{pod // 2}"}
        resource["cloud.availability_zone"] = f"z{pod // 4}"
        error = "refused" if pod in pods and 100 <= at < 160 else None
        spans.query("web GET", at, error=error, resource=resource)

    [incident] = spans.incidents(200)

    assert f"{subject} " in incident["summary"]
    assert incident["failedRequests"] == 15 * len(pods)


def _call(spans, top, callee, times_s):
    """Record a call from the start of `top`, given its times in transit and in the callee."""
    at, transit_s, served_s = times_s
    fields = {"kind": SpanKind.CLIENT, "facts": http(200)}
    call = spans.add("web GET", at, transit_s + served_s, parent=top, **fields)
    spans.add(f"{callee} GET", at + transit_s, served_s, parent=call)


def test_slow_transit_belongs_to_the_callee():
    spans = Recording()
    for at in range(0, 200, 2):
        transit_s = _slow(at in _FAULT_S)
        top = spans.add("web GET", at, transit_s + 0.02)
        _call(spans, top, "api", (at, transit_s, 0.01))

    assert _blamed(spans.incidents(200)) == [("api", None)]


def test_two_slow_callees_among_healthy_ones_do_not_blame_their_caller():
    spans = Recording()
    for at in range(0, 200, 2):
        top = spans.add("web GET", at, _slow(at in _FAULT_S) + 0.002)
        for system in ("mysql", "redis", "mongodb", "sqlite"):
            time_s = _slow(at in _FAULT_S and system in ("mysql", "redis"))
            fields = {"kind": SpanKind.CLIENT, "facts": MYSQL | {"db.system": system}}
            spans.add("web call", at, time_s, parent=top, **fields)

    assert sorted(_blamed(spans.incidents(200))) == [("mysql", None), ("redis", None)]


def test_unrelated_faults_at_the_same_time_are_two_incidents():
    spans = Recording()
    for at in range(0, 200, 2):
        spans.query("web GET", at, _slow(at in _FAULT_S))
        spans.query("shop GET", at + 1, _slow(at in _FAULT_S), facts=_REDIS)

    assert [causes(each) for each in spans.incidents(200)] == [["mysql"], ["redis"]]


def test_same_fault_in_two_environments_is_two_incidents():
    spans = Recording()
    for at in range(0, 200, 2):
        for name in ("eu", "us"):
            resource = {"deployment.environment.name": name}
            spans.query("web GET", at, _slow(at in _FAULT_S), resource=resource)

    found = spans.incidents(200)

    assert {(e["environment"], e["affectedRequests"]) for e in found} == {
        ("eu", 20),
        ("us", 20),
    }
    assert len({each["id"] for each in found}) == 2


@pytest.mark.parametrize(
    ("own_s", "expected"),
    [
        (range(110, 200), [["api", "web"]]),
        (range(140, 200), [["api"], ["web"]]),
        (range(110, 300), [["api"], ["web"]]),
    ],
    ids=["together", "later", "longer"],
)
def test_callee_explains_a_caller_that_is_slow_only_meanwhile(own_s, expected):
    spans = Recording()
    for at in range(0, 360, 2):
        served_s = _slow(100 <= at < 200)
        top = spans.add("web GET", at, served_s + _slow(at in own_s))
        _call(spans, top, "api", (at, 0.001, served_s))

    assert [causes(each) for each in spans.incidents(360)] == expected


@pytest.mark.parametrize(
    ("own_s", "call_s", "expected"), [(0.6, 0.2, "web"), (0.2, 0.6, "mysql")]
)
def test_busy_service_explains_a_smaller_delay_of_its_calls(own_s, call_s, expected):
    spans = Recording()
    for at in range(0, 200, 2):
        times_s = (own_s, call_s) if at in _FAULT_S else (0.01, 0.01)
        top = spans.add("web GET", at, sum(times_s))
        fields = {"parent": top, "kind": SpanKind.CLIENT, "facts": MYSQL}
        spans.add("web call", at, times_s[1], **fields)

    [incident] = spans.incidents(200)

    assert (causes(incident)[0], incident["affectedRequests"]) == (expected, 20)


def test_new_dependency_that_slows_requests_is_their_cause():
    spans = Recording().serve("web GET", range(100))
    for at in range(100, 140):
        spans.query("web GET", at, 0.4)

    assert briefs(spans.incidents(141)) == [("mysql", "ongoing", 100, None, 40, 0)]


def test_new_dependency_that_fails_requests_is_their_cause():
    spans = Recording().serve("web GET", range(100))
    for at in range(100, 140):
        spans.query("web GET", at, error="refused")

    assert briefs(spans.incidents(141)) == [("mysql", "ongoing", 100, None, 40, 40)]


def test_delay_that_no_resource_explains_names_the_service_that_suffers():
    spans = Recording()
    for at in range(0, 200, 2):
        time_s = 0.2 if at >= 140 else 0.001
        top = spans.add("web GET", at, 3 * time_s)
        for number, system in enumerate(("mysql", "redis", "sqlite") * (at // 140)):
            fields = {"kind": SpanKind.CLIENT, "facts": MYSQL | {"db.system": system}}
            spans.add("web call", at + number * time_s, time_s, parent=top, **fields)

    [incident] = spans.incidents(200)

    assert brief(incident) == ("web", "ongoing", 140, None, 30, 0)
    assert ": GET took 600 ms instead of 3 ms." in incident["summary"]


def _faults(faults, end_s):
    """Return the incidents of a query that has the given fields for 40 s from each time."""
    spans = Recording()
    for at in range(0, end_s, 2):
        active = (fields for first, fields in faults.items() if 0 <= at - first < 40)
        spans.query("web GET", at, **next(active, {}))
    return spans.incidents(end_s)


_REFUSED, _SLOW = {"error": "refused"}, {"time_s": 0.4}


def test_intermittent_fault_is_one_incident_with_episodes():
    [incident] = _faults(dict.fromkeys((100, 190, 480), _REFUSED), 580)

    assert brief(incident) == ("mysql", "recovered", 100, 518, 60, 60)
    assert [tuple(map(seconds, each.values())) for each in incident["episodes"]] == [
        (100, 138),
        (190, 228),
        (480, 518),
    ]
    assert "mysql was failing intermittently for 7 min" in incident["summary"]


@pytest.mark.parametrize(
    ("faults", "starts_s"),
    [
        ({100: _REFUSED, 460: _REFUSED}, [100, 460]),
        ({100: _REFUSED, 300: {"error": "deadlock"}}, [100, 300]),
        ({100: _REFUSED, 300: _SLOW}, [100, 300]),
        ({100: _SLOW, 300: {"time_s": 1.2}}, [100, 300]),
        ({100: _SLOW, 300: {"time_s": 0.6}}, [100]),
        ({100: {"time_s": 2}, 140: _REFUSED}, [100]),
    ],
    ids=["later", "other error", "other effect", "other size", "alike", "escalation"],
)
def test_faults_of_one_resource_are_one_incident_only_if_alike(faults, starts_s):
    found = briefs(_faults(faults, 560))

    assert [each.start_s for each in found] == starts_s
    assert sum(each.affected for each in found) == 40


def test_faults_of_different_operations_of_one_service_are_two_incidents():
    spans = Recording()
    for at in range(0, 400, 2):
        spans.add("web GET /cart", at, _slow(100 <= at < 140))
        spans.add("web GET /news", at, _slow(300 <= at < 340))

    assert [each.start_s for each in briefs(spans.incidents(400))] == [100, 300]


@pytest.mark.parametrize(("failing_s", "count"), [(1_500, 1), (2_400, 2)])
def test_lasting_slowdown_does_not_absorb_a_much_later_outage(failing_s, count):
    spans = Recording()
    for at in range(0, failing_s + 100, 10):
        error = "refused" if at >= failing_s else None
        spans.query("web GET", at, 5 * _slow(at >= 300), error=error)

    found = spans.incidents(failing_s + 100)

    assert (len(found), found[-1]["failedRequests"]) == (count, 10)


def test_lasting_regression_does_not_absorb_a_later_fault_of_its_service():
    spans = Recording()
    for at in range(0, 400, 2):
        resource = _version(at >= 100)
        spans.add("web GET /cart", at, _slow(at >= 100), resource=resource)
        error = "KeyError" if 300 <= at < 340 else None
        spans.add("web GET /news", at, error=error, resource=resource)

    found = spans.incidents(400)

    assert briefs(found) == [
        ("web", "ongoing", 100, None, 150, 0),
        ("web", "recovered", 300, 338, 20, 20),
    ]
    assert [mechanism(each) for each in found] == ["deployment", None]


def test_second_fault_is_found_during_an_outage_of_an_hour():
    spans = Recording()
    for at in range(0, 4_000, 10):
        spans.query("web GET", at, error="refused" if at >= 300 else None)
        spans.query("web POST", at, _slow(3_600 <= at < 3_800), facts=_REDIS)

    assert briefs(spans.incidents(4_000)) == [
        ("mysql", "ongoing", 300, None, 370, 370),
        ("redis", "recovered", 3_600, 3_790, 20, 0),
    ]


def test_usual_failures_of_another_operation_are_not_part_of_an_outage():
    spans = Recording()
    for at in range(200):
        for name in ("web GET /a", "web GET /b", "web GET /c"):
            spans.query(name, at, error="refused" if at in _FAULT_S else None)
        spans.query("web GET /d", at, error="syntax" if at % 60 == 0 else None)

    assert briefs(spans.incidents(200)) == [("mysql", "recovered", 100, 139, 120, 120)]


def test_slow_transit_to_one_instance_names_it():
    spans = Recording()
    for at in range(200):
        transit_s = _slow(at in _FAULT_S and at % 2)
        top = spans.add("web GET", at, transit_s + 0.02)
        fields = {"kind": SpanKind.CLIENT, "facts": http(200)}
        call = spans.add("web GET", at, transit_s + 0.01, parent=top, **fields)
        spans.add("api GET", at, parent=call, resource={"k8s.pod.name": f"p{at % 2}"})

    [incident] = spans.incidents(200)

    assert "api (instance p1) was slow" in incident["summary"]


def test_callee_does_not_explain_the_deployment_of_its_caller():
    spans = Recording()
    for at in range(0, 200, 2):
        time_s = _slow(at in _FAULT_S)
        top = spans.add("web GET", at, 2 * time_s, resource=_version(at >= 100))
        spans.add("api GET", at, time_s, parent=top)

    found = {mechanism(each): causes(each) for each in spans.incidents(200)}

    assert found == {"deployment": ["web"], None: ["web", "api"]}


def test_slow_callee_explains_a_later_wait_for_connections():
    spans = Recording()
    for at in range(0, 260, 2):
        served_s = _slow(100 <= at < 200)
        _call(spans, spans.add("web POST", at, served_s), "api", (at, 0, served_s))
        _connect(spans, "web", at, _slow(140 <= at < 200))

    assert [causes(each) for each in spans.incidents(260)] == [["api", "web", "mysql"]]


def test_largest_episode_stands_for_an_incident():
    [incident] = _faults({100: _SLOW, 300: {"time_s": 0.6}, 340: {"time_s": 0.6}}, 440)

    assert ": GET waited 600 ms instead of 10 ms" in incident["summary"]


def test_slow_code_and_slow_transit_of_one_service_are_two_incidents():
    spans = Recording()
    for at in range(0, 400, 2):
        times_s = _slow(300 <= at < 340), _slow(at in _FAULT_S)
        _call(spans, spans.add("web GET", at, sum(times_s)), "api", (at, *times_s))

    assert [each[:3] for each in briefs(spans.incidents(400))] == [
        ("api", "recovered", 100),
        ("api", "recovered", 300),
    ]


def test_slowdown_does_not_hide_the_failures_of_a_new_dependency():
    spans = Recording()
    for at in range(300):
        if at >= 200 and at % 2:
            spans.query("web GET", at, facts=_REDIS, error="refused")
        else:
            spans.query("web GET", at, _slow(at >= 100))

    found = briefs(spans.incidents(300))

    assert [(each.cause, each.failed) for each in found] == [
        ("mysql", 0),
        ("redis", 50),
    ]


def test_rare_operation_does_not_keep_a_recovered_incident_open():
    spans = Recording()
    for name, gap_s in (("web GET", 5), ("web POST", 60)):
        for at in range(0, 1_440, gap_s):
            spans.query(name, at, error="refused" if 900 <= at < 1_380 else None)

    found = briefs(spans.incidents(1_440))

    assert found == [("mysql", "recovered", 900, 1_375, 104, 104)]


@pytest.mark.parametrize(
    ("calls_s", "expected"), [(140, ["mysql"]), (100, ["mysql", "web"])]
)
def test_dependency_explains_a_caller_that_slows_down_with_its_calls(calls_s, expected):
    spans = Recording()
    for at in range(0, 260, 2):
        spans.query("shop GET", at, _slow(100 <= at < 200))
        call_s = 2 * _slow(calls_s <= at < 200)
        top = spans.add("web GET", at, call_s + _slow(140 <= at < 200))
        spans.add("web call", at, call_s, parent=top, kind=SpanKind.CLIENT, facts=MYSQL)

    assert [causes(each)[0] for each in spans.incidents(260)] == expected


def test_request_that_two_delays_of_one_service_hit_counts_once():
    spans = Recording()
    for at in range(460):
        transit_s = 1.5 if 200 <= at < 400 else 0.002
        served_s = 1.5 if 290 <= at < 400 else 0.01
        top = spans.add("web GET", at, transit_s + served_s + 0.01)
        _call(spans, top, "api", (at, transit_s, served_s))

    assert [each["affectedRequests"] for each in spans.incidents(460)] == [200]


def test_error_of_the_same_type_on_another_route_is_a_further_incident():
    spans = Recording()
    for at in range(600):
        coupon = "Error: invalid coupon table" if at >= 200 else None
        spans.add("web GET /coupon", at, error=coupon)
        payment = "Error: payment gateway refused" if at >= 450 else None
        spans.add("web GET /checkout", at, error=payment)

    assert [each.start_s for each in briefs(spans.incidents(600))] == [200, 450]


def test_failures_that_have_just_worsened_have_not_recovered():
    spans = Recording()
    for at in range(1_560):
        is_worse = 990 <= at < 1_080 or at >= 1_530
        is_failing = at >= 900 and (at % 7 == 0 or (is_worse and at % 10 != 9))
        spans.add("web GET", at, error="link saturated" if is_failing else None)

    assert [each["status"] for each in spans.incidents(1_570)] == ["ongoing"]
