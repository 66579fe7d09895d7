"""Readable names in text, and ids as the console exporter prints them."""

from zerostate.cli.query import trace_prefix
from zerostate.cli.stack import services
from zerostate.cli.trace import search
from zerostate.cli.trace.deletion import traceql_of
from zerostate.stack.api.params import parse_span_id, parse_trace
from zerostate.stack.traceql import parse
from zerostate.trace_analysis.incidents.shared.facts import fact
from zerostate.trace_analysis.labels.span_summary import summary_of

_RECORDED, _SHOWN = "GET ^devices/(?P<pk>[^/.]+)/$", "GET /devices/{pk}/"


def test_services_lists_the_readable_and_the_recorded_name():
    operation = services.Operation(service="a", name=_RECORDED, kind="server")

    _, row = services.lines_of([operation])

    assert _SHOWN in row
    assert row.endswith(_RECORDED)


def test_trace_without_root_is_listed_with_its_entry_span():
    times = {"minStartTimeUnixNano": "1", "maxEndTimeUnixNano": "2"}
    title = {"name": _RECORDED, "service": "api"}
    raw = {"traceId": "1", "spanCount": 1, "title": title, **times}

    [row] = search.lines_of([search.TraceSummary.parse(raw)], has_header=False)

    assert row.split()[-3:] == ["api", *_SHOWN.split()]


def test_fact_shows_the_readable_name_and_stores_the_recorded_one():
    rejection = fact("rejection", operation=_RECORDED, error="403")

    assert str(rejection) == f"{_SHOWN} responded with 403"
    assert rejection.values["operation"] == _RECORDED


def test_span_summary_has_the_table_of_a_long_query():
    statement = f"SELECT {'a.name, ' * 900}a.id FROM a WHERE a.id = 1"

    assert summary_of("SELECT", {"db.statement": statement}) == "… FROM a WHERE id = 1"
    assert summary_of(statement, {"db.statement": statement}) == ""


def test_ids_may_start_with_0x():
    digits = "ab" * 16

    assert trace_prefix("0xAB12") == "ab12"
    assert parse_trace("id", f"0x{digits}").hex() == digits
    assert parse_span_id("id", f"0x{digits[:16]}").hex() == digits[:16]
    assert traceql_of(f"0x{digits}") == traceql_of(digits)
    assert parse('{ span:id = "0xab" }').root == parse('{ span:id = "ab" }').root
