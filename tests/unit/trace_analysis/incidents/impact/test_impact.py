"""Tests of faults that show only in the sum of a service's many, rarely called routes."""

from random import Random

import numpy as np
import pytest

from kit.stack.incidents import mechanism, seconds
from kit.stack.reasons import call, examine, examine_all
from kit.stack.recording import MYSQL, Recording
from kit.stack.spans import T0_NS
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.charges import CHARGE, Series, Signal
from zerostate.trace_analysis.incidents.measure.tracks import Effect


def _select(table):
    columns = ", ".join(f'"{table}"."column{n}"' for n in range(100))
    return f'SELECT {columns} FROM "{table}" WHERE id = %s'


def _serve(spans, at, queries, *, own_s=0.02, route=None, **fields):
    """Record a request to one of ten routes. `queries` has the time of each table."""
    name = f"web GET /{route or 'abcdefghij'[at % 10]}"
    top = spans.add(name, at, own_s + sum(queries.values()), **fields)
    for table, time_s in queries.items():
        facts = {"db.system": "postgresql", "db.statement": _select(table)}
        call = {"parent": top, "kind": SpanKind.CLIENT, "facts": facts}
        spans.add("web SELECT", at, time_s, **call, **fields)
        at += time_s


def test_few_long_waits_outweigh_the_many_short_ones_after_them():
    spans = Recording()
    for at in (*range(300), *range(390, 480)):
        _serve(spans, at, {"users": 0.004})
    for at in range(300, 306):
        _serve(spans, at, {"users": 0.004, "ledger": 360 - at})
    for at in range(360, 390):
        _serve(spans, at, {"users": 0.3}, own_s=0.4)

    found = examine(spans)

    assert found.cause == "postgresql"
    assert seconds(found.incident["startTimeUnixNano"]) == 300
    assert "for 2 calls, mostly SELECT … FROM ledger WHERE" in found.incident["summary"]


def test_table_of_several_statements_is_named_with_its_share_of_the_time():
    spans = Recording()
    for at in range(300):
        joined = f'{"xyz"[at % 3]}" JOIN "ledger'
        time_s = 0.7 if 200 <= at < 260 else 0.004
        top = spans.add("web GET", at, time_s + 0.11)
        for table, times_s in (("users", (at, 0.1)), (joined, (at + 0.1, time_s))):
            facts = {"db.system": "mysql", "db.statement": f'SELECT id FROM "{table}"'}
            spans.add(
                "web SELECT", *times_s, parent=top, kind=SpanKind.CLIENT, facts=facts
            )

    found = examine(spans)

    assert found.reasons["table"] == (
        "Requests waited for queries of the table ledger"
        " (at least 87 % of the 48 s that 60 slow requests spent in the database)"
    )
    assert found.traces("table") == list(range(200, 260))


def test_no_statement_or_table_gets_the_time_of_all_queries():
    spans = Recording()
    for at in range(260):
        _serve(spans, at, dict.fromkeys("vwxyz", 0.1 if at >= 200 else 0.004))

    found = examine(spans)

    assert "waited 500 ms instead of 20 ms for 5 calls." in found.incident["summary"]
    assert found.reasons == {}


@pytest.mark.parametrize(("released_s", "kind"), [(300, "deployment"), (270, None)])
def test_release_is_judged_by_all_routes_together(released_s, kind):
    spans = Recording()
    for at in range(360):
        resource = {"service.version": "2" if at >= released_s else "1"}
        error = "Error: " + "wrapped, " * 25 + "disk full" if at >= 300 else None
        _serve(spans, at, {"users": 0.004}, resource=resource, error=error)

    incident = examine(spans).incident

    assert mechanism(incident) == kind
    assert incident["summary"].startswith("60 of 60 requests failed.")
    assert "disk full." in incident["summary"]


def test_route_that_occupies_its_service_is_blamed_instead_of_the_database():
    spans = Recording()
    for at in range(400):
        factor = 25 if at >= 300 else 1
        _serve(spans, at, {"users": 0.024 * factor}, own_s=0.016 * factor)
    for at in range(300, 400, 4):
        _serve(spans, at, {}, own_s=12, route="export")

    found = examine(spans)

    assert found.cause == "web"
    assert found.reasons["route"] == (
        "More requests to GET /export kept web busy"
        " (25 requests took 75 % of its time, instead of 0 %)"
    )
    assert found.traces("route") == list(range(300, 400, 4))


@pytest.mark.parametrize(
    ("query_s", "own_s"), [((0.05, 2), (0.016, 0.08)), ((0.024, 0.6), (0.016, 0.4))]
)
def test_load_of_one_route_explains_the_slow_queries_of_the_others(query_s, own_s):
    spans = Recording()
    for at in range(400):
        _serve(spans, at, {"users": query_s[at >= 300]}, own_s=own_s[at >= 300])
    for at in range(300, 400, 4):
        _serve(spans, at, {}, own_s=40, route="export")

    found = examine(spans)

    assert (found.cause, mechanism(found.incident)) == ("web", "more_load")


@pytest.mark.parametrize(
    ("is_linked", "resumed_s", "count"),
    [(True, 700, 1), (False, 700, 2), (True, 1_100, 2)],
)
def test_fault_explains_a_silence_only_if_it_is_linked_and_lasts_as_long(
    is_linked, resumed_s, count
):
    spans = Recording().serve("admin GET", range(1_200))
    for at in range(1_200):
        spans.query("blog GET", at, error="boom" if 600 <= at < 700 else None)
        if not 600 <= at < resumed_s:
            (spans.query if is_linked else spans.add)("checkout POST", at)

    assert len(spans.incidents(1_200)) == count


def test_later_fault_with_more_impact_stands_for_the_incident():
    spans = Recording()
    for at in range(0, 2_000, 2):
        spans.add("web GET /search", at, 0.3 if at >= 400 else 0.05)
        spans.add("web POST /pay", at, 20 if at >= 1_900 else 0.05)

    assert "POST /pay spent 20 s" in spans.incidents(2_030)[-1]["summary"]


def test_loop_of_queries_is_named_although_its_own_code_takes_longer():
    spans = Recording()
    for at in range(260):
        count = 30 if at >= 200 else 1
        queries = {f"table{n}": 0.005 for n in range(count)}
        _serve(spans, at, queries, own_s=0.01 * count, route="a")

    assert "made 30 calls instead of 1" in examine(spans).incident["summary"]


def test_side_effect_of_a_lock_is_not_blamed_on_a_recent_release():
    spans = Recording()
    for at in range(420):
        fields = {"resource": {"service.version": "2" if at >= 260 else "1"}}
        _serve(spans, at, {}, route="a", **fields)
        if 300 <= at < 330:
            _serve(spans, at, {"ledger": 360 - at}, own_s=0.3, route="b", **fields)
        elif not 260 <= at < 360:
            _serve(spans, at, {"ledger": 0.004}, route="b", **fields)

    assert examine(spans).cause == "postgresql"


def test_one_slow_request_minutes_later_does_not_prolong_an_incident():
    spans = Recording().serve(
        "web GET", [*range(200), *range(240, 450, 10), *range(451, 500)]
    )
    spans.serve("web GET", [*range(200, 240), 450], 1)

    assert seconds(examine(spans).incident["endTimeUnixNano"]) == 240


def _call(spans, parent, names, time_s, delay_s=0.002, *, error=None):
    """Record a call of one service to another, and return its server span."""
    caller, callee = names.split()
    facts = {"http.request.method": "GET", "url.full": f"http://{callee}/"}
    sent = call(
        spans, parent, f"{caller} GET", time_s + delay_s, facts=facts, error=error
    )
    return spans.add(
        f"{callee} GET",
        (sent.start_ns - T0_NS) / 1e9,
        time_s,
        parent=sent,
        is_exported=not error,
    )


def test_service_whose_packets_are_delayed_with_jitter_is_blamed_for_its_calls():
    spans, random = Recording(), Random(1)
    for at in range(400):
        inbound_s, outbound_s = (
            random.uniform(0.03, 0.27) if at >= 250 else 0.002 for _ in "ab"
        )
        top = spans.add("web GET", at, 0.02 + inbound_s + outbound_s)
        _call(spans, top, "web catalog", 0.004)
        served = _call(spans, top, "web advice", 0.01 + outbound_s, inbound_s)
        _call(spans, served, "advice catalog", 0.004, outbound_s)

    assert examine(spans).cause == "advice"


def test_slightly_slow_database_does_not_explain_a_crash():
    spans = Recording()
    for at in range(400):
        time_s, error = (
            0.2 if 300 <= at < 330 else 0.004,
            "refused" if 330 <= at < 370 else None,
        )
        top = spans.add("web GET", at, time_s + 0.02, error=error)
        served = _call(spans, top, "web api", time_s + 0.01, error=error)
        call(spans, served, "api query", time_s, facts=MYSQL, is_exported=not error)

    assert [each.cause for each in examine_all(spans)] == ["mysql", "api"]


def test_lost_time_counts_the_requests_that_sampling_dropped():
    rows = np.zeros(3, CHARGE)
    rows["span"] = 1, 2, 3
    rows["time_s"] = 0.5, 1.5, 2.5
    rows["weight"] = 1, 8, 2
    series = Series("", "web", "GET /", Signal.OWN, "web", "web")
    symptom = Symptom(0, series, Effect.SLOW, rows[1:], baseline=rows[:1])

    assert Loss([symptom, symptom]).lost_s == 8 * 1 + 2 * 2
