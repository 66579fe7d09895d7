"""The reader of SQL against sqlglot's parser, and against its own vectorised first step."""

import pyarrow as pa
import pytest
import sqlglot
from hypothesis import given, seed, settings
from hypothesis import strategies as st
from sqlglot import exp

from zerostate.stack.store.capabilities.statement_values import without_values
from zerostate.trace_analysis.reading.statements.reader import statement_of

SYSTEMS = {"postgres": "postgresql", "mysql": "mysql", "tsql": "mssql"}
SECRET = "Z"
SYMBOLS = [*"'\"`\\[]#$(), \n", "--", "/*", "*/", "$$"]
FORMS = (
    "~ SELECT NAME FROM NAME ~ WHERE a = LITERAL ~ AND NAME LIKE LITERAL ~",
    "SELECT a FROM s.NAME x, NAME y JOIN NAME ON a = ~ LITERAL WHERE b IN (LITERAL)",
    "SELECT (SELECT a FROM NAME WHERE b > LITERAL) ~ FROM NAME ORDER BY a, b",
    "WITH w AS (SELECT a FROM NAME) ~ SELECT a FROM w WHERE b = LITERAL",
    "~ INSERT INTO NAME (a, NAME, c) VALUES (LITERAL, f(LITERAL), ~ LITERAL)",
    "UPDATE ~ NAME SET a = LITERAL, NAME = LITERAL WHERE c < LITERAL",
    "DELETE FROM NAME WHERE a BETWEEN LITERAL AND LITERAL ~",
)


def texts(*parts, max_size=6):
    return st.lists(st.sampled_from(parts), max_size=max_size).map("".join)


def values(dialect):
    contents = texts(SECRET, *SYMBOLS).map(lambda text: f"{SECRET}{text}")
    forms = [lambda text: exp.Literal.string(text).sql(dialect)]
    if dialect == "postgres":
        forms.append(lambda text: f"$tag${text}$tag$")
    if dialect == "mysql":
        forms += [lambda text: escaped(text, "'"), lambda text: escaped(text, '"')]
    return st.one_of(st.sampled_from(["7", "1.5e-3"]), *map(contents.map, forms))


def escaped(text, quote):
    return quote + text.replace("\\", "\\\\").replace(quote, f"\\{quote}") + quote


def comments(dialect):
    own = "# {0}\n" if dialect == "mysql" else "/* {0} /* {0} */ {0} */"
    forms = st.sampled_from(["", "-- {0}\n", "/* {0} */", own])
    return st.builds(str.format, forms, texts(SECRET, *"'\"`\\[$"))


@st.composite
def statements(draw, dialect):
    names = texts(*"n'\"`]#", "--", "/*").map(
        lambda text: exp.to_identifier(f"n{text}").sql(dialect)
    )
    text = draw(st.sampled_from(FORMS))
    parts = {"NAME": names, "LITERAL": values(dialect), "~": comments(dialect)}
    for placeholder, strategy in parts.items():
        while placeholder in text:
            text = text.replace(placeholder, draw(strategy), 1)
    return text


def read(text, system):
    return statement_of("query", {"db.statement": text, "db.system": system})


def masked(node):
    is_value = isinstance(node, exp.Literal | exp.RawString | exp.Heredoc)
    return exp.Literal.number(0) if is_value else node


@pytest.mark.parametrize("dialect", SYSTEMS)
@seed(1)
@settings(max_examples=4 * settings().max_examples)
@given(data=st.data())
def test_template_verb_and_tables_agree_with_sqlglot(dialect, data):
    text = data.draw(statements(dialect))
    tree = sqlglot.parse_one(text, dialect)

    statement = read(text, SYSTEMS[dialect])

    template = sqlglot.parse_one(statement.template.replace("?", "0"), dialect)
    assert template == tree.transform(masked)
    assert statement.verb == tree.key.upper()
    assert set(statement.tables) == {t.name for t in tree.find_all(exp.Table)} - {"w"}


@pytest.mark.parametrize("dialect", SYSTEMS)
@seed(1)
@given(data=st.data())
def test_no_value_shows_at_any_truncation_or_without_a_system(dialect, data):
    text = data.draw(statements(dialect))

    for length in range(len(text) + 1):
        for system in (SYSTEMS[dialect], ""):
            statement = read(text[:length], system)
            assert SECRET not in statement.template + statement.fingerprint


@seed(1)
@settings(max_examples=4 * settings().max_examples)
@given(
    st.one_of(*map(statements, SYSTEMS))
    | texts(*SYMBOLS, *"aEq=-", " 1 ", "'a'", "/*a='b'*/", max_size=12)
)
def test_vectorised_masking_keeps_the_label(text):
    [reduced] = without_values(pa.array([text])).to_pylist()

    for system in (*SYSTEMS.values(), "sqlite", "oracle", ""):
        assert read(reduced, system).label == read(text, system).label


def test_vectorised_masking_makes_usual_statements_equal():
    form = "-- name: Get\nSELECT \"a\", [b] FROM t WHERE c = '\\n{0}' AND d = {0} /*id='{0}'*/"

    assert len(without_values(pa.array(map(form.format, range(9)))).unique()) == 1
