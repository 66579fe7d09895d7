import pytest

from zerostate.trace_analysis.reading.calls import call_of

LIST = "SELECT a FROM t WHERE id IN ({})"
INSERT = "INSERT INTO t (a, b) VALUES {} RETURNING id"
VALUES = (
    *(":p#", ":#", "@p#", "?#", "-#", "N'x#'", "'#'::uuid", "$#::NUMERIC(10, 2)[]"),
    "$#::TIMESTAMP WITH TIME ZONE",
)


def query(text):
    return call_of("query", {"db.statement": text}, is_client=True)


def fingerprint(text):
    return query(text).fingerprint


@pytest.mark.parametrize(
    ("statement", "item", "separator", "folded"),
    [
        *((LIST, value, ", ", "?") for value in VALUES),
        (INSERT, "(DEFAULT, $#, now())", ", ", "(?, now())"),
        (INSERT, "(%(a__#)s::VARCHAR(20), #)", ", ", "(?)"),
        (INSERT, "(NULL,true,#)", ",", "(?)"),
        ("UPDATE t SET a = CASE {} END", "WHEN b = # THEN #", " ", "WHEN b = ? THEN ?"),
        ("DELETE FROM t WHERE {}", "(a = # AND b = #)", " OR ", "(a = ? AND b = ?)"),
        ("DELETE FROM t WHERE {}", '"t"."a" = #', " OR ", '"t"."a" = ?'),
        ("DECLARE {} CURSOR FOR SELECT a FROM t", "curs_#", "", "?"),
        ("FETCH FORWARD ? FROM {}", "c_#f", "", "?"),
        ("DEALLOCATE {}", "stmt_#", "", "?"),
    ],
)
def test_fingerprint_ignores_batch_size_and_names(statement, item, separator, folded):
    for size in (1, 2, 5):
        items = (item.replace("#", str(size + index)) for index in range(size))
        text = statement.format(separator.join(items))

        assert fingerprint(text) == statement.format(folded)


@pytest.mark.parametrize(
    ("statement", "item"), [(INSERT, "('{}', 1, now())"), (LIST, "'{}'")]
)
def test_fingerprint_ignores_where_a_batch_is_truncated(statement, item):
    rest = [item.format("name")] * 7_000
    batches = (", ".join([item.format("x" * size), *rest]) for size in range(25))

    assert len({fingerprint(statement.format(batch)) for batch in batches}) == 1


@pytest.mark.parametrize(
    "text",
    [
        "SELECT a::text FROM t1 WHERE b IS NULL OR (c = ?) OR (d = ?)",
        "SELECT CASE WHEN a THEN ? WHEN b THEN ? END, @@version",
        "INSERT INTO t VALUES (?) ON DUPLICATE KEY UPDATE a = VALUES(a), b = VALUES(b)",
        "MATCH (:Person) RETURN count(*)",
        "GET user:?",
        "close file",
    ],
)
def test_fingerprint_retains_structure(text):
    assert fingerprint(text) == text


def test_columns_with_hashed_aliases_are_folded():
    text = "SELECT a, b, `9f3c`.`c` AS `07ab`, d, e FROM t"

    assert fingerprint(text) == "SELECT … FROM t"
