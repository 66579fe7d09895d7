"""The rules that exist in Python and in the web UI, against ``shared_rules.json``.

``shared_rules.test.js`` checks the JavaScript against the same file. To change a rule,
change the file and both implementations.
"""

import inspect
import json
import re
from importlib import resources
from pathlib import Path

import pytest

from zerostate.cli.trace.search import words_to_traceql
from zerostate.errors import QuerySyntaxError
from zerostate.stack.traceql import parse, parser
from zerostate.stack.traceql.fields import CONSTANTS, INTRINSICS
from zerostate.stack.traceql.syntax import Field, SpansetExpression
from zerostate.stack.traceql.tokens import tokens
from zerostate.stack.ui.routes import _VIEWS
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.units import format_duration

RULES = json.loads(Path(__file__).with_name("shared_rules.json").read_bytes())


def test_traceql_intrinsics_and_their_types():
    listed = {name: row["type"] for row in RULES["intrinsics"] for name in row["names"]}

    assert {name: Field(each).type for name, each in INTRINSICS.items()} == listed
    for row in RULES["intrinsics"]:
        assert len({INTRINSICS[name] for name in row["names"]}) == 1
        if row.get("selectOnly"):
            with pytest.raises(QuerySyntaxError, match="select"):
                parse(f"{{ {row['names'][0]} = 1 }}")


def test_traceql_constants():
    listed = {name: row["type"] for row in RULES["constants"] for name in row["names"]}

    assert CONSTANTS.keys() == listed.keys()
    for name, kind in listed.items():
        assert kind in ("other", CONSTANTS[name].type)


def test_every_keyword_of_the_traceql_parser_is_a_listed_stage():
    keywords = set(re.findall(r'"([a-z_]+)"', inspect.getsource(parser)))

    stages = {stage["text"].partition("(")[0] for stage in RULES["stages"]}
    assert keywords - {"with", "true", "false"} == stages


@pytest.mark.parametrize("stage", RULES["stages"], ids=lambda stage: stage["text"])
def test_traceql_stage(stage):
    before = "{ } | rate()" if stage["kind"] == "series" else "{ }"

    root = parse(f"{before} | {stage['text']}").root

    assert isinstance(root, SpansetExpression) == (stage["kind"] == "spans")


@pytest.mark.parametrize("row", RULES["tokens"], ids=lambda row: row["kind"])
def test_traceql_tokens(row):
    *found, _end = tokens(" /* a */ ".join(row["texts"]) + " // b")

    assert [(t.kind, t.text) for t in found] == [(row["kind"], t) for t in row["texts"]]


@pytest.mark.parametrize("case", RULES["names"])
def test_readable_names(case):
    shown = case.get("shown", case["recorded"])

    assert readable_name(case["recorded"]) == shown
    assert readable_name(shown) == shown


def test_router_has_the_views_that_the_server_serves():
    router = resources.files("zerostate.stack.ui").joinpath("static/app.js").read_text()
    patterns = re.findall(r"^  \[/\^(.+?)\$/, ", router, re.MULTILINE)

    assert patterns == [
        re.sub(r"{\w+}", "[^/]*", path.replace("/", r"\/")) for path in _VIEWS
    ]


@pytest.mark.parametrize("row", RULES["formattedDurations"])
def test_format_of_durations(row):
    assert format_duration(row["ns"]) == row["text"]


def test_plain_words_become_traceql():
    for case in RULES["plainWords"]:
        assert words_to_traceql(case["text"]) == case["query"]
