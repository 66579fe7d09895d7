"""The template, verb and tables of statements in each dialect."""

import time

import pytest

from zerostate.trace_analysis.reading.calls import call_of
from zerostate.trace_analysis.reading.statements import reader
from zerostate.trace_analysis.runs.subjects import subject_of

COLUMNS = ", ".join(f'"device"."field_{number}"' for number in range(400))


def read(text, system=""):
    return reader.statement_of("query", {"db.statement": text, "db.system": system})


@pytest.mark.parametrize(
    ("system", "value"),
    [
        ("postgresql", r"'C:\'"),
        ("postgresql", r"E'it\'s secret'"),
        ("postgresql", "$a$ $$ it's secret $a$"),
        ("postgresql", "/* /* */ it's secret */ 1.5e+10"),
        ("postgresql", "1--it's secret\n"),
        ("mysql", r"'it\'s secret'"),
        ("mysql", "_binary'secret'"),
        ("mariadb", r'"a \" secret"'),
        ("mariadb", '/* /* */ "secret" # it\'s secret\n'),
        ("mssql", r"N'secret\'"),
        ("microsoft.sql_server", "0xFF"),
        ("sqlite", '"secret"'),
    ],
)
def test_fingerprint_has_no_value_or_comment(system, value):
    text = f"SELECT a FROM t WHERE b = {value} AND c = '/* secret'"

    assert read(text, system).fingerprint == "SELECT a FROM t WHERE b = ? AND c = ?"
    assert "secret" not in read(text).template


@pytest.mark.parametrize(
    ("system", "text", "template"),
    [
        ("", "SELECT a #> '{b}' FROM #t", "SELECT a #> ? FROM #t"),
        ("", "SELECT a FROM ##t JOIN ## note\n u", "SELECT a FROM ##t JOIN u"),
        ("", "UPDATE # note\n t SET a = 1", "UPDATE t SET a = ?"),
        ("", r"a LIKE %s ESCAPE '\' OR b", "a LIKE ? ESCAPE ? OR b"),
        ("", 'INTO "t" ("a") VALUES (1, "b")', 'INTO "t" ("a") VALUES (?)'),
        ("", '"a" IN ("x") AND "b" = "t"."c"', '"a" IN (?) AND "b" = "t"."c"'),
        ("", "-- only a comment", "query"),
        ("mysql", 'SELECT "t"."a", f("b") FROM "t"', 'SELECT "t"."a", f(?) FROM "t"'),
        ("mysql", 'TRIM("a" FROM "b"), c--1', "TRIM(? FROM ?), c--?"),
        ("oracle", "SELECT q'[it's]' FROM t", "SELECT q? FROM t"),
        ("mongodb", 'find {"name": "trunca', 'find {"name": ?'),
    ],
)
def test_template_of_ambiguous_text(system, text, template):
    assert read(text, system).template == template


@pytest.mark.parametrize(
    ("text", "verb", "tables"),
    [
        (f'SELECT {COLUMNS} FROM "device"', "SELECT", "device"),
        ('select * from "public"."a" left join `b` on a.id = b.id', "SELECT", "a b"),
        ("SELECT EXTRACT(year FROM day) FROM a FOR UPDATE NOWAIT", "SELECT", "a"),
        ("(SELECT a.from, n FROM a x, [dbo].[b] ORDER BY c, d)", "SELECT", "a b"),
        ("UPDATE a SET n = ? FROM unnest(?)", "UPDATE", "a"),
        (
            "WITH x AS (SELECT ?), y(n) AS MATERIALIZED (SELECT n FROM x JOIN a) SELECT * FROM y",
            "SELECT",
            "a",
        ),
        (
            "WITH x AS (UPDATE a SET n = ?) INSERT INTO b(n) SELECT n FROM x",
            "INSERT",
            "a b",
        ),
    ],
    ids=["columns", "join", "keywords", "commas", "function", "with", "writes"],
)
def test_verb_and_tables(text, verb, tables):
    statement = read(text)

    assert (statement.verb, list(statement.tables)) == (verb, tables.split())


@pytest.mark.parametrize(
    "start",
    ["-- name: Get :one\nSELECT a", f"SELECT {COLUMNS}"],
    ids=["comment", "wide"],
)
def test_lookup_is_recognised_after_a_comment_or_many_columns(start):
    attributes = {"db.statement": f"{start} FROM device WHERE id = $1"}

    call = call_of("SELECT", attributes, is_client=True)

    assert (call.is_read, call.is_batched) == (True, False)
    assert subject_of(call).family == "SELECT device"


@pytest.mark.parametrize(
    "unit",
    [*"'\"`[($#", "/*", "\\'", "$a$", "a.", "<? ", "EXTRACT(", " IN (?,?", ",[", ',""'],
)
def test_reading_takes_linear_time(unit):
    started_s = time.thread_time()

    read(f"SELECT {unit * 50_000}")

    # It takes at most 0.1 s, and a quadratic pattern takes many seconds.
    assert time.thread_time() - started_s < 2
