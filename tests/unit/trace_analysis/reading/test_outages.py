"""An outage is an incident however its failures are recorded, and callers who leave are none."""

import pytest

from kit.stack.incidents import causes
from kit.stack.recording import MYSQL, Recording, http
from zerostate.stack.otlp import Event, SpanKind

_STARTED = Event(0, "started", (("target", "tower_http::trace::on_request"),))


def _slug(number):
    return "".join(chr(ord("g") + int(digit)) for digit in str(number))


@pytest.mark.parametrize("status", [500, None])
@pytest.mark.parametrize("pages", [1, 40, 1_000])
def test_outage_without_routes_is_one_incident(status, pages):
    spans = Recording()
    for at_s in range(600):
        own = 200 if at_s < 500 else status
        events = [_STARTED, Event(0, "finished", (("status", own),) if own else ())]
        facts = {"method": "GET", "uri": f"/blog/{_slug(at_s % pages)}"}
        spans.add(
            "api request", at_s, kind=SpanKind.INTERNAL, facts=facts, events=events
        )

    [incident] = spans.incidents(now_s=615)

    assert (causes(incident)[0], incident["failedRequests"]) == ("api", 100)


def test_withdrawn_requests_are_no_incident():
    spans = Recording()
    for at_s in range(600):
        is_withdrawn = at_s >= 400 and at_s % 2
        spans.query(
            "api GET /a", at_s, error="context canceled" if is_withdrawn else None
        )

    assert spans.incidents(now_s=615) == []


def test_cancellation_of_every_request_is_an_incident():
    spans = Recording()
    for at_s in range(600):
        spans.query(
            "api GET /a", at_s, error="context canceled" if at_s >= 400 else None
        )

    [incident] = spans.incidents(now_s=615)

    assert (causes(incident)[0], incident["failedRequests"]) == ("api", 200)


def test_status_message_names_the_database_that_refuses_connections():
    spans = Recording()
    database = MYSQL | {"server.address": "db", "server.port": 3306}
    for at_s in range(500):
        spans.query("api GET /a", at_s, facts=database)
    spans.query("api GET /a", 500, facts=database, error="bad connection")
    error = "dial tcp db:3306: connection refused"
    spans.serve("api GET /a", range(501, 600), facts=http(500), error=error)

    [incident] = spans.incidents(now_s=615)

    assert (causes(incident)[0], incident["failedRequests"]) == ("mysql://db:3306", 100)
