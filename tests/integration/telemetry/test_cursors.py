"""The spans of traced cursors, compared with those of the DB-API instrumentation."""

import sqlite3
import traceback
from contextlib import closing

import pytest

from kit.systems import needs_module
from zerostate.telemetry.export.ledger import SpanLedger
from zerostate.telemetry.program import cursors, fetching
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.sampling import AlwaysOff, AlwaysOn, ParentBased

pytestmark = needs_module("opentelemetry.instrumentation.dbapi")


class Connection(sqlite3.Connection):
    pass


class Database(list):
    """A traced connection, and the list of its spans."""

    put = list.append

    def __init__(self, sampler=None, name="shop", host="a"):
        from opentelemetry.instrumentation import dbapi

        self.ledger = SpanLedger()
        self.provider = RecorderProvider(
            resource={},
            sampler=sampler or AlwaysOn(),
            sink=self,
            ledger=self.ledger,
            limits=SpanLimits(),
        )
        integration = dbapi.DatabaseApiIntegration(
            "tests", "sqlite", tracer_provider=self.provider
        )
        integration.database = name
        integration.span_attributes["net.peer.name"] = host
        self.tracer = dbapi.CursorTracer(integration)

    def execute(self, statement, *, by_instrumentation=False):
        with closing(sqlite3.connect(":memory:", factory=Connection)) as connection:
            if by_instrumentation:
                cursor = connection.cursor()
                self.tracer.traced_execution(cursor, cursor.execute, statement)
            else:
                setattr(connection, cursors.TRACER, self.tracer)
                cursors.traced_class(sqlite3.Cursor)(connection).execute(statement)


def test_cached_descriptions_match_the_instrumentation_for_each_connection():
    long = f"SELECT '{'x' * cursors.MAX_STATEMENT_CHARS}'"
    for settings in ({}, {"name": "other"}, {"host": "b"}, {}):
        actual, expected = Database(**settings), Database(**settings)
        for statement in ("SELECT 1", "/* hint */ VALUES (2)", "SELECT 1", long):
            actual.execute(statement)
            expected.execute(statement, by_instrumentation=True)

        assert len(expected) == 4
        for ours, theirs in zip(actual, expected, strict=True):
            assert (ours.name, ours.kind) == (theirs.name, theirs.kind)
            assert list(ours.attributes.items()) == list(theirs.attributes.items())


@pytest.mark.parametrize(
    ("sampler", "recorded"),
    [
        (ParentBased(AlwaysOff()), 0),
        (ParentBased(AlwaysOff(), local_parent_not_sampled=AlwaysOn()), 1),
    ],
    ids=["follows parent", "overrides parent"],
)
def test_query_of_an_unsampled_request_is_left_to_the_sampler(sampler, recorded):
    database = Database(sampler)

    with database.provider.get_tracer("tests").start_as_current_span("request"):
        database.execute("SELECT 1")

    assert len(database) == recorded
    assert database.ledger.snapshot().sampled_out == 2 - recorded


def test_query_of_an_unsampled_request_is_still_measured():
    database, operations = Database(ParentBased(AlwaysOff())), []
    database.tracer._db_api_integration._meter = object()
    database.tracer._record_metrics = lambda _, name, *__: operations.append(name)

    with database.provider.get_tracer("tests").start_as_current_span("request"):
        database.execute("SELECT 1")

    assert operations == ["SELECT"]


def test_failed_query_has_no_frame_of_the_cursor():
    database = Database()

    with pytest.raises(sqlite3.OperationalError) as caught:
        database.execute("SELECT missing")

    files = {frame.filename for frame in traceback.extract_tb(caught.tb)}
    assert files == {__file__}
    ((event,),) = [span.events for span in database]
    assert "cursors.py" not in event.attributes["exception.stacktrace"].replace(
        __file__, ""
    )


@pytest.fixture
def scan(monkeypatch):
    """Yield the spans, a lazy cursor, and a clock that each of its rows advances by 1."""
    database, clock = Database(), [0]
    monkeypatch.setattr(fetching, "time_ns", lambda: sum(clock))
    with closing(sqlite3.connect(":memory:", factory=Connection)) as connection:
        connection.create_function("slow", 1, lambda n: clock.append(1) or 1 / n)
        connection.execute("CREATE TABLE t AS VALUES (1), (2), (3), (4), (5)")
        setattr(connection, cursors.TRACER, database.tracer)
        kind = cursors.traced_class(sqlite3.Cursor, is_lazy=True)
        yield database, connection.cursor(kind), clock


@pytest.mark.parametrize(
    "fetch",
    [
        list,
        lambda cursor: cursor.fetchall(),
        lambda cursor: list(iter(cursor.fetchone, None)),
        lambda cursor: (cursor.fetchmany(9), cursor.fetchone()),
    ],
)
def test_span_of_a_lazy_cursor_includes_fetching_but_not_the_program(fetch, scan):
    spans, cursor, clock = scan
    cursor.execute("SELECT slow(column1) FROM t")
    clock.append(100)

    fetch(cursor)

    assert [span.end_time for span in spans] == [5]


def test_span_of_an_idle_cursor_is_not_running_and_ends_with_its_parent(scan):
    spans, cursor, _ = scan
    with spans.provider.get_tracer("tests").start_as_current_span("request") as request:
        cursor.execute("SELECT * FROM t").fetchone()
        assert spans.provider.open_spans.spans() == [request]
    assert [span.name for span in spans] == ["SELECT", "request"]

    assert (len(cursor.fetchall()), len(spans)) == (4, 2)


def test_error_while_fetching_fails_the_statement(scan):
    spans, cursor, _ = scan
    cursor.execute("SELECT slow(column1 - 4) FROM t")

    with pytest.raises(sqlite3.OperationalError):
        cursor.fetchall()

    assert [span.status.is_ok for span in spans] == [False]


def test_cursor_that_rejects_attributes_is_traced(scan):
    spans, cursor, _ = scan

    class Frozen(type(cursor)):
        def __setattr__(self, name, value):
            raise AttributeError(name)

    assert list(cursor.connection.cursor(Frozen).execute("SELECT 1")) == [(1,)]
    assert len(spans) == 1
