"""Tests for the reading of single client spans."""

import pytest

from zerostate.trace_analysis.reading.calls import call_of
from zerostate.trace_analysis.reading.shape import Shape
from zerostate.trace_analysis.reading.span_kind import Kind


@pytest.mark.parametrize(
    ("url", "template"),
    [
        ("http://ann:se@cret@bank/rates", "GET bank/rates"),
        ("http://bank?owner=ann@example.com", "GET bank?owner=?"),
    ],
)
def test_template_has_the_host_and_no_credentials(url, template):
    attributes = {"http.method": "GET", "http.url": url}

    assert call_of("GET", attributes, is_client=True).template == template


@pytest.mark.parametrize(
    ("name", "is_blocking"),
    [("orders receive", True), ("PollJobs", True), ("GetWatchList", False)],
)
def test_unknown_call_blocks_by_its_first_or_last_word(name, is_blocking):
    assert call_of(name, {}, is_client=True).is_blocking == is_blocking


def test_pool_check_is_a_call_but_no_statement_or_wait_for_a_connection():
    attributes = {"db.system": "postgresql", "db.name": "app", "db.statement": ""}

    shape = Shape.of("app", Kind.CLIENT, attributes, scope="io.opentelemetry.jdbc")

    assert shape.peer
    assert shape.may_poll
    assert not shape.is_query
    assert not shape.is_connection
