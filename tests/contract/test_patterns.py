"""A TraceQL pattern selects the same spans in every store and on every code path."""

import json

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from zerostate.stack.store import SeriesQuery, TraceQuery
from zerostate.stack.traceql import parse

LONG = "x" * 64 + "!"
NAMES = ["abc", "Aabc", "abc\n", "a\nc", "caf", "café", "a.c(", "42", "٣", "\0", LONG]
EXPECTED = {
    r"caf\W": {"café"},
    r"\d+": {"42"},
    r"\p{Nd}+": {"42", "٣"},
    "[[:digit:]]{2}": {"42"},
    "a.c": {"abc", "a\nc"},
    ".*abc": {"abc", "Aabc"},
    "(?-s)a.c": {"abc"},
    "(?m)abc$": {"abc"},
    "ab|42": {"42"},
    "^c(?i)AFÉ": {"café"},
    r"\Qa.c(": {"a.c("},
    r"\Qa.\Ec\(": {"a.c("},
    r"a\.c[](]": {"a.c("},
    r"a[[:punct:](]c[(?<x>]": {"a.c("},
    r"\\Q|42": {"42"},
    "(?<first>a)(?P<second>b)(c)": {"abc"},
    r"\x41abc": {"Aabc"},
    r"\pLabc": {"Aabc"},
    "café*": {"caf", "café"},
    "\0": {"\0"},
    # A backtracking engine would not finish this one.
    "(x+x+)+": set(),
    "": set(),
}


def test_patterns_have_re2_semantics_on_every_path(query_store):
    spans = [span(number, 1, name) for number, name in enumerate(NAMES, 1)]
    names = {item.trace_id: item.name for item in spans}

    async def search(reader, condition, **options):
        query = TraceQuery(traceql=parse(f"{{ {condition} }}").root, **options)
        return {names[trace.trace_id] for trace in await reader.find_traces(query)}

    async def count(reader, condition):
        metrics = parse(f"{{ {condition} }} | count_over_time() by (name)").root
        page = await reader.series(
            SeriesQuery(
                metrics=metrics, start_ns=T0_NS, end_ns=T0_NS + MS_NS, step_ns=MS_NS
            )
        )
        return {series.labels[0][1] for series in page.series}

    async def check(reader):
        for pattern, expected in EXPECTED.items():
            literal = json.dumps(pattern)
            results = {
                "SQL": await count(reader, f"name =~ {literal}"),
                "SQL and Python": await search(reader, f"name =~ {literal}"),
                "Arrow": await count(reader, f"rootName =~ {literal}"),
                "negated SQL": set(NAMES) - await count(reader, f"name !~ {literal}"),
            }
            assert results == dict.fromkeys(results, expected), pattern

    query_store([batch(of_service("web", *spans))], check)
