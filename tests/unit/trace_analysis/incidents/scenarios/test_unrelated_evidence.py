"""Tests of evidence that resembles that of a fault, but must not count towards it."""

import asyncio
from math import inf

import pytest

from kit.stack.incidents import watched
from kit.stack.reasons import FAULT, TIMES, call, examine, requests, thrown
from kit.stack.recording import MYSQL, Recording, http
from kit.stack.spans import batch, of_service
from kit.stack.traffic import stored_spans
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.sources import Sources
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.otlp import SpanKind
from zerostate.stack.running import RunningSpans
from zerostate.stack.running.table import SpanReport
from zerostate.stack.store.model.span_records import columns_of
from zerostate.stack.triage.store import TriageStore
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.forest import charges_of
from zerostate.units import NS_PER_S


def _only_call(spans):
    """Return the operation and the row of the only charge for calls."""
    charges = charges_of(columns_of(stored_spans(spans.batch())))
    [row] = charges.rows[charges.has_signal(Signal.CALL)]
    return charges.series[row["series"]].operation, row


@pytest.mark.parametrize(("delay_s", "is_adopted"), [(0.5, True), (2, False)])
def test_request_adopts_only_the_orphans_that_start_during_it(delay_s, is_adopted):
    spans = Recording()
    top = spans.add("web GET", 0, 1)
    task = spans.add(
        "web task", 0, parent=top, kind=SpanKind.INTERNAL, is_exported=False
    )
    call(spans, task, "web UPDATE", delay_s=delay_s, facts=MYSQL)

    operation, _ = _only_call(spans)

    assert (operation == "GET") is is_adopted


def test_time_of_a_step_counts_concurrent_calls_once():
    spans = Recording()
    top = spans.add("web GET", 0, 3)
    for _ in range(4):
        call(spans, top, "web UPDATE", 2, facts=MYSQL)

    _, row = _only_call(spans)

    assert row["step_s"] == pytest.approx(2)


def test_rejected_requests_are_not_called_failed():
    rejected = {"facts": http(401), "events": [thrown("AuthError", "unknown issuer")]}

    found = examine(requests(lambda at: rejected if at >= 300 else {}, range(380)))

    assert found.reasons["exception"].endswith("(80 of 80 rejected requests)")


@pytest.mark.parametrize(
    ("host", "cause"), [("db", "mysql://db:3306"), ("replica", "web")]
)
def test_error_names_no_dependency_that_only_shares_its_port(host, cause):
    spans = Recording()
    facts = MYSQL | {"server.address": "db", "server.port": 3306}
    exception = thrown("OperationalError", f"cannot connect to {host}:3306")
    for at in TIMES:
        if at in FAULT:
            spans.add("web GET", at, error="", events=[exception])
        else:
            spans.query("web GET", at, facts=facts)

    assert examine(spans).cause == cause


def test_joined_table_whose_other_queries_stay_fast_is_not_named():
    spans = Recording()
    sources = ("users JOIN ledger", "ledger JOIN users", "users", "books")
    for at in TIMES:
        source = sources[at % 4]
        time_s = 0.8 if at in FAULT and "ledger" in source else 0.01
        facts = MYSQL | {"db.statement": "SELECT id FROM #".replace("#", source)}
        spans.query("web GET", at, time_s, facts=facts)

    assert "of the table ledger (" in examine(spans).reasons["table"]


def test_path_of_unanswered_requests_omits_the_query_string():
    spans = Recording()
    for at in range(500):
        is_lost = at in range(300, 400, 8)
        target = "/export?user=alice" if is_lost else "/"
        fields = {"time_s": 30, "error": ""} if is_lost else {}
        top = spans.add("proxy GET", at, facts={"http.target": target}, **fields)
        facts = http(504 if is_lost else 200)
        sent = call(spans, top, "proxy GET", facts=facts, delay_s=0, **fields)
        spans.add("web GET /", at, 0.005, parent=sent, is_exported=not is_lost)

    assert "ask for /export (" in examine(spans).reasons["path"]


@pytest.mark.parametrize(("time_s", "count"), [(1.3, 0), (6, 1)])
def test_rare_stalls_matter_only_if_they_add_much_to_the_usual_time(time_s, count):
    spans = Recording()
    for number in range(3_000):
        is_slow = number >= 2_000 and number % 50 == 7
        spans.add("web GET", number / 5, time_s if is_slow else 0.1)

    assert len(spans.incidents(700)) == count


def test_connection_that_was_opened_long_ago_does_not_witness_a_silence():
    spans = Recording().serve("web GET", range(600))
    socket = spans.add("web GET /socket", 100, is_exported=False)

    async def run():
        async with watched(spans.batch()) as stack:
            stack.clock.now_s = 1_500
            running, triage = RunningSpans(stack.clock), TriageStore(None)
            key = socket.trace_id, socket.span_id
            payload = batch(of_service("web", socket)).payload
            times_ns = 1_400 * NS_PER_S, 10 * NS_PER_S, stack.clock.wall_ns()
            running.report(SpanReport(key, payload, "web", *times_ns))
            sources = Sources(
                samples=stack.store.reader.samples,
                analysis=stack.store.reader.analysis,
                triage=triage,
                running=running,
            )
            listing = IncidentListing(
                Evaluator(DerivedData(sources, stack.clock)), triage
            )
            assert await listing.evaluator.catch_up(inf)
            return await listing.incidents((0, 2**62))

    assert asyncio.run(run())["incidents"] == []
