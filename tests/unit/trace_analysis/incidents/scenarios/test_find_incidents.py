"""Tests for the detection, grouping and attribution of faults in a small system."""

import random
from dataclasses import replace

import pytest

from kit.stack.incidents import body_of, brief, causes, incidents_of, mechanism
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from kit.stack.traffic import DATABASE, during, edited, stored_spans, traffic
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.model.span_records import columns_of
from zerostate.trace_analysis.incidents.attribution import attribute


def _incidents(*faults, length_s=220, rate=1):
    return incidents_of(traffic(*faults, length_s=length_s, rate=rate), now_s=length_s)


def _on(instance, fault):
    return lambda at_s, each: fault(at_s, each) if each.instance == instance else each


@pytest.mark.parametrize(
    ("fields", "names", "effect", "kind"),
    [
        ({"query": 400}, [DATABASE], "slow", None),
        ({"query_fails": True}, [DATABASE], "failing", None),
        ({"own": 400}, ["api"], "slow", None),
        ({"is_down": True}, ["api"], "failing", "stopped"),
        ({"connect": 900}, [DATABASE], "slow", None),
        ({"connect": 1_900}, ["api", DATABASE], "slow", "pool_exhaustion"),
        ({"connect": 900, "query": 400}, [DATABASE], "slow", None),
        ({"queries": 20}, ["api", DATABASE], "more_calls", "more_calls"),
        ({"query": 400, "version": "2"}, ["api", DATABASE], "slow", "deployment"),
        (
            {"query": 200, "cache": 200},
            ["api", "redis://cache"],
            "slow",
            "stalled_caller",
        ),
        ({"wait": 9_000}, ["mail", "worker"], "slow", None),
    ],
)
def test_fault_is_one_incident_with_its_cause(fields, names, effect, kind):
    [incident] = _incidents(during(100, 140, **fields))

    found = brief(incident)
    assert (causes(incident), incident["effect"]) == (names, effect)
    assert (mechanism(incident), found.status) == (kind, "recovered")
    assert found.start_s == pytest.approx(100, abs=2)
    assert found.end_s == pytest.approx(140, abs=11)
    assert (found.affected, incident["estimated"]) == (40, False)


def test_incident_has_summary_path_and_examples():
    [incident] = _incidents(during(100, 140, query_fails=True))

    assert f"{DATABASE} was failing for " in incident["summary"]
    assert incident["summary"].startswith("40 of 40 requests failed.")
    assert ": SELECT * FROM books WHERE id = ? failed." in incident["summary"]
    assert [(each["name"], each["operation"]) for each in incident["path"]] == [
        (DATABASE, ""),
        ("api", "GET /books"),
        ("web", "GET"),
    ]
    assert [
        (each["service"], each["entry"], each["failed"], each["requests"])
        for each in incident["operations"]
    ] == [("api", False, 40, 40), ("web", True, 40, 40)]
    failed, healthy = (
        int(incident[name]["traceId"], 16) // 40_503 - 1
        for name in ("example", "healthyExample")
    )
    assert healthy < 100 <= failed < 140
    assert {0, 1} <= set(incident["series"]["values"])


@pytest.mark.parametrize(
    "fault",
    [
        during(100, 101, query=900),
        during(100, 220, version="2"),
        during(100, 220, query=14),
        during(100, 180, is_sent=False),
        during(100, 220, is_sent=False),
        during(0, 220, query_fails=True),
    ],
)
def test_benign_event_is_no_incident(fault):
    assert _incidents(fault) == []


def test_clock_skew_does_not_move_the_cause():
    [incident] = _incidents(during(0, 220, skew=3_000), during(100, 140, query=400))

    assert causes(incident) == [DATABASE]


def test_missing_and_repeated_spans_do_not_move_the_cause():
    rng = random.Random(1)
    spans = edited(
        traffic(during(100, 140, query=400)),
        lambda _, each: each if rng.random() > 0.03 else None,
    )
    copies = edited(spans, lambda _, each: each if rng.random() < 1 / 7 else None)

    [incident] = incidents_of(spans, copies, now_s=300)

    assert causes(incident)[0] == DATABASE


def test_fault_of_one_instance_names_it():
    [incident] = _incidents(_on("b", during(100, 140, query=400)))

    assert "api (instance b) was slow" in incident["summary"]


def test_unrelated_faults_overlap():
    found = _incidents(during(60, 180, query=400), during(120, 140, cache=2_000))

    assert [causes(each)[0] for each in found] == [DATABASE, "redis://cache"]


@pytest.mark.parametrize("is_linked", [False, True])
def test_dead_consumer_is_ongoing(is_linked):
    [incident] = _incidents(
        during(0, 220, is_linked=is_linked), during(100, 220, is_consumed=False)
    )

    assert causes(incident) == ["worker", "mail"]
    assert (mechanism(incident), incident["status"]) == ("stopped", "ongoing")


def test_producer_is_not_silent_while_its_backlog_drains():
    def backlog(at_s, request):
        return replace(request, wait=max(5, round((at_s - 120) * 1000)))

    [incident] = _incidents(backlog)

    assert causes(incident) == ["mail", "worker"]


def _without(spans, lost, first_s):
    def kept(service, each):
        is_lost = service == lost and each.start_ns >= T0_NS + first_s * 10**9
        return None if is_lost else each

    return edited(spans, kept)


def test_service_that_stops_exporting_is_a_notice():
    spans = traffic(during(0, 300, is_consumed=False), rate=1)

    body = body_of(_without(spans, "api", 100), now_s=300)

    assert (body["incidents"], body["state"]) == ([], "current")
    assert body["notice"].startswith("No spans arrive from api, although calls to it")


def test_service_that_exports_again_is_no_notice():
    spans = traffic(during(0, 300, is_consumed=False), rate=1)
    later = traffic(during(0, 300, is_consumed=False), rate=1, first_s=200)

    body = body_of(_without(spans, "api", 100), later, now_s=300)

    assert (body["incidents"], body["notice"]) == ([], "")


def test_rare_endpoints_are_tested_together():
    def routes(at_s, request):
        return replace(request, route=f"GET /{'abcdefghijklmnopqrst'[int(at_s) % 20]}")

    [incident] = _incidents(routes, during(150, 170, query=400))

    assert causes(incident)[0] == DATABASE


def test_operations_with_values_in_their_names_share_a_series():
    def routes(at_s, request):
        return replace(request, route=f"GET /users/u{at_s}")

    [incident] = _incidents(routes, during(250, 290, own=400), length_s=300, rate=2)

    assert (causes(incident)[0], incident["affectedRequests"]) == ("api", 80)
    assert incident["series"]["operation"] == "other operations"


def _pool_of_workers(failures_s):
    """A client waits for a free worker from second 125, and some of its tasks fail."""
    spans = Recording()
    for at_s in range(220):
        sent_s, parent = at_s + (1 if 125 <= at_s < 180 else 0), None
        for number, (kind, service, first_s) in enumerate(
            [
                (SpanKind.SERVER, "client", at_s),
                (SpanKind.PRODUCER if at_s % 2 else SpanKind.CLIENT, "client", sent_s),
                (SpanKind.CONSUMER if at_s % 2 else SpanKind.SERVER, "worker", sent_s),
                (SpanKind.INTERNAL, "worker", sent_s),
            ]
        ):
            parent = spans.add(
                f"{service} {kind.name}",
                first_s,
                sent_s - first_s + (10 + number) / 1000,
                parent=parent,
                kind=kind,
                error="" if at_s in failures_s and number in (0, 3) else None,
            )
    return spans


@pytest.mark.parametrize(("first_failure_s", "failed"), [(310, 3), (10, 0)])
def test_few_failures_during_a_slowdown_count_unless_they_are_usual(
    first_failure_s, failed
):
    spans = Recording()
    failures_s = range(first_failure_s, 450, 50)
    for at_s in range(600):
        time_s = 2 if 300 <= at_s < 450 else 0.01
        error = "" if at_s in failures_s else None
        request = spans.add("web GET /cart", at_s, time_s + 0.002, error=error)
        spans.add(
            "web SELECT",
            at_s,
            time_s,
            parent=request,
            kind=SpanKind.CLIENT,
            facts={"db.system": "mysql"},
        )

    [incident] = spans.incidents(600)

    assert (incident["effect"], incident["failedRequests"]) == ("slow", failed)


def test_idle_consumer_of_a_rare_queue_is_not_stopped():
    [incident] = _incidents(during(1200, 1500, wait=5_000), length_s=1700, rate=0.04)

    assert "The queue mail was backed up" in incident["summary"]
    assert mechanism(incident) is None


def test_short_stop_of_a_consumer_is_not_as_long_as_its_backlog():
    def stop(at_s, request):
        wait_s = 25 - (at_s - 100) / 4 if 100 <= at_s < 195 else 0.005
        return replace(request, wait=round(wait_s * 1000))

    [incident] = _incidents(stop, length_s=260)

    assert "worker was stopped for 25 s: it consumed nothing" in incident["summary"]
    assert "from the queue mail, and then worked off" in incident["summary"]
    assert (causes(incident)[0], mechanism(incident)) == ("worker", "stopped")


def test_lasting_stop_of_a_consumer_stays_open():
    spans = traffic(during(300, 3_000, is_consumed=False), length_s=3_000, rate=0.2)

    [incident] = incidents_of(spans, now_s=3_000)

    found = brief(incident)
    assert (found.cause, found.status) == ("worker", "ongoing")
    assert found.start_s == pytest.approx(300, abs=5)
    assert "worker has been stopped for 4" in incident["summary"]


def test_lasting_loss_of_spans_stays_a_notice():
    spans = traffic(during(0, 3_000, is_consumed=False), length_s=3_000, rate=0.2)

    body = body_of(_without(spans, "api", 300), now_s=3_000)

    assert body["incidents"] == []
    assert body["notice"].startswith("No spans arrive from api")


@pytest.mark.parametrize("seed", range(8))
def test_malformed_traces_are_analysed(seed):
    """Spans have random parents, cycles, shared ids, kinds and negative durations."""
    rng = random.Random(seed)

    def malformed(_, each):
        changes = [
            {"parent_span_id": rng.randrange(14).to_bytes(8)},
            {"span_id": rng.randrange(1, 14).to_bytes(8)},
            {"kind": rng.randrange(7)},
            {"end_ns": rng.choice([0, each.start_ns + 10**12])},
            *[{}] * 8,
        ]
        return replace(each, **rng.choice(changes))

    spans = traffic(during(100, 140, query=400), length_s=seed * 30, rate=1)
    spans = edited(spans, malformed)

    for incident in incidents_of(spans, now_s=2_000):
        assert incident["causes"]
        assert brief(incident).start_s <= brief(incident).end_s
        assert incident["summary"].endswith(".")
    healthy = traffic(length_s=40, rate=1)
    sets = (columns_of(stored_spans(each)) for each in (spans, healthy))
    assert all(each.score > 0 for each in attribute(*sets))
