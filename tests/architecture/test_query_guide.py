"""Correctness and completeness of the TraceQL reference, and of the queries in other pages."""

import re

import pytest

from architecture.markdown import blocks
from architecture.repository import ROOT, documents
from zerostate.stack.api.jaeger.v1 import MAX_SEARCH_TRACES
from zerostate.stack.api.tempo.attributes import MAX_VALUES
from zerostate.stack.api.tempo.metrics import MAX_POINTS
from zerostate.stack.api.tempo.params import MAX_STEPS
from zerostate.stack.traceql import parse, parser
from zerostate.stack.traceql.fields import CONSTANTS, INTRINSICS
from zerostate.stack.traceql.syntax import Scope
from zerostate.stack.traceql.tokens import MAX_QUERY_CHARS

REFERENCE = ROOT / "docs" / "reference" / "traceql.md"
TEXT = REFERENCE.read_text()
QUERIES = [
    line
    for path in documents()
    for block in blocks(path)
    if block.language == "traceql"
    for line in block.text.splitlines()
]

FUNCTIONS = (
    *(*parser._AGGREGATES, "by", "coalesce", "select"),
    *(*parser._COUNTING, *parser._AGGREGATING, "compare", "topk", "bottomk"),
)


@pytest.mark.parametrize("query", QUERIES)
def test_example_query_parses(query):
    parse(query)


def test_examples_use_every_function():
    used = " ".join(QUERIES)

    assert [name for name in FUNCTIONS if not re.search(rf"\b{name} ?\(", used)] == []


def test_guide_lists_all_intrinsics_constants_and_scopes():
    prose = re.sub(r"(`{2,}).*?\1", "", TEXT, flags=re.DOTALL)
    documented = set(re.findall(r"`([^`\n]+)`", prose))
    scopes = {f"{scope}." for scope in Scope if scope}

    assert {*INTRINSICS, *CONSTANTS} - {"false"} - documented == set()
    assert scopes - documented == set()


def test_documented_limits_match_constants():
    for limit in (
        *(MAX_SEARCH_TRACES, MAX_STEPS, MAX_POINTS),
        *(MAX_VALUES, MAX_QUERY_CHARS),
    ):
        assert f"| {limit:,}" in TEXT.partition("## Limits")[2]
