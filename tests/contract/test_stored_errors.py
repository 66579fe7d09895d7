"""On every backend, the stored error groups of a range equal those of a scan."""

from contextlib import closing
from dataclasses import replace
from math import inf

import pytest

from kit.stack.incidents import Clock, erase, expire, stored
from kit.stack.logs import exception_record, log_request
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.app.stored_analyses import _sources
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.database import INCIDENTS_FILE, Database
from zerostate.stack.derived.limits import Retention
from zerostate.stack.error_groups.groups import error_groups
from zerostate.stack.error_groups.history import ErrorHistory
from zerostate.stack.error_groups.origin import ErrorDiagnoser
from zerostate.stack.error_groups.search import FailureSearch
from zerostate.stack.error_groups.signature import Failure
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.selection.window import Window
from zerostate.stack.store.context.repeatable_reads import repeatable_reads
from zerostate.stack.triage.store import TriageStore

_DAY_S = 86_400
_END_S = 3 * _DAY_S
_VIEWS = (
    (-_DAY_S, _END_S, ""),
    (-_DAY_S, _END_S, "staging"),
    (3_001, 2 * _DAY_S + 7, "production"),
    (_DAY_S, _DAY_S + 30_000, ""),
    (50_000, _DAY_S, ""),
    (_DAY_S + 100, _DAY_S + 4_000, "staging"),
)

_embedded = pytest.mark.parametrize("with_store", ["durable"], indirect=True)


def _ns(time_s):
    return T0_NS + time_s * 10**9


def _failed(trace, at_s=0, name="GET /"):
    return span(trace, 1, name, start_ms=at_s * 1_000, error=True)


class _Stack:
    def __init__(self, store, directory):
        self.store, self.directory, self.clock = store, directory, Clock(_END_S)
        self.open()

    def open(self):
        sources = _sources(self.store, TriageStore(None), None)
        self.database = Database(self.directory)
        retention = Retention(_END_S - 20_000)
        self.evaluator = Evaluator(
            DerivedData(sources, self.clock, self.database, retention)
        )
        self.search = FailureSearch(self.store.reader, self.store.logs)
        self.history = ErrorHistory(self.store.reader, self.search, self.evaluator)

    def close(self):
        self.evaluator.data.close()

    async def write(self, *spans):
        await self.store.write(batch(of_service("web", *spans)))

    async def log(self, message, *times_s):
        records = (exception_record("OSError", message, _ns(at)) for at in times_s)
        await self.store.logs.write_protobuf(log_request(*records))

    async def delete(self, *spans):
        await erase(self, [each.trace_id for each in spans])
        self.store.reader.invalidate()
        await self.evaluator.erase_deleted()
        await self.history.erase_deleted()

    async def groups(self, first_s=0, end_s=_END_S, environment="", *, is_stored=True):
        times = _ns(first_s), _ns(end_s)
        window = await Window.load(self.store.reader, times, environment)
        failures = await self.history.failures(window, is_ready=is_stored)
        return error_groups(failures, window).body

    async def count(self, views=_VIEWS[:1]):
        """Compare the stored views with scans, and return the failures in the first."""
        self.clock.now_s += 60
        assert await self.history.catch_up(inf)
        with pytest.MonkeyPatch.context() as patch:
            patch.delattr(FailureSearch, "search_parts")
            bodies = [await self.groups(*each) for each in views]
        for view, body in zip(views, bodies, strict=True):
            assert body == await self.groups(*view, is_stored=False), view
        return sum(each["count"] for each in bodies[0]["groups"])


@pytest.fixture
def with_stack(with_store, tmp_path):
    async def run(store, scenario):
        with closing(_Stack(store, tmp_path)) as stack:
            await scenario(stack)

    return lambda scenario: with_store(lambda store: run(store, scenario))


# With ClickHouse, it takes 50 s of CPU time, mostly for the analysis of statements.
@pytest.mark.timeout(600)
def test_stored_groups_equal_a_scan_after_every_kind_of_change(with_stack):
    spans, calls = Recording(), []
    starts_s = (
        day * _DAY_S + at for day in range(3) for at in (0, 599.9995, 3_000, 9_000)
    )
    for number, at_s in enumerate(starts_s):
        resource = {
            "deployment.environment": ("production", "staging")[number % 2],
            "service.version": str(number // 5),
        }
        error = ("no row", "timeout after", "deadlock on")[number % 3] + f" {number}"
        calls.append(spans.query("web GET", at_s, error=error, resource=resource))
        spans.add("web GET", at_s + 5, resource=resource)
    late = _failed(1, _DAY_S + 3_010, "secret")

    async def scenario(stack):
        await stack.store.write(spans.batch())
        await stack.log("disk 1 is full", 2_000, _DAY_S + 200)
        assert await stack.count(_VIEWS) == 14
        lengths = stack.database.rows("select distinct length from digests order by 1")
        assert lengths == [(1,), (12,), (144,)]

        await stack.write(late)
        await stack.log("disk 1 is full", _DAY_S + 300, 60_000)
        assert await stack.count(_VIEWS[:2]) == 17
        assert b"secret" in stored(stack)

        await stack.delete(late, calls[5])
        assert b"secret" not in stored(stack)
        assert await stack.count(_VIEWS[:2]) == 15

        await expire(stack, [each.trace_id for each in calls[:2]])
        stack.store.reader.invalidate()
        assert await stack.count() == 13

        stack.close()
        await stack.write(_failed(2, _DAY_S + 20))
        stack.open()
        assert await stack.count(_VIEWS[:4]) == 14

    with_stack(scenario)


@_embedded
@pytest.mark.parametrize("start_ns", [0, 2**63 - 2, 2**64 - 2])
def test_failure_at_an_extreme_time_does_not_hide_others(with_stack, start_ns):
    extreme = replace(_failed(2), start_ns=start_ns, end_ns=start_ns + 1)

    async def scenario(stack):
        await stack.write(_failed(1), extreme)
        record = exception_record("OSError", "full", max(start_ns, 1))
        await stack.store.logs.write_protobuf(log_request(record))
        assert await stack.evaluator.catch_up(inf)
        assert await stack.count() == 1

    with_stack(scenario)


@_embedded
@pytest.mark.parametrize(
    ("owner", "method"), [(ErrorDiagnoser, "diagnose_loaded"), (Failure, "of")]
)
def test_bug_in_one_diagnosis_does_not_hide_others(
    with_stack, monkeypatch, owner, method
):
    original = getattr(owner, method)

    def fail_on_poison(*arguments, **options):
        if "poison" in repr(arguments):
            raise ValueError("a bug")
        return original(*arguments, **options)

    async def scenario(stack):
        await stack.write(_failed(1), _failed(2, 5, "poison"))
        assert await stack.count() == 1
        assert not (await stack.groups())["complete"]
        await stack.log("poison", 10)
        assert await stack.count() == (1 if owner is Failure else 2)

    monkeypatch.setattr(owner, method, fail_on_poison)
    with_stack(scenario)


@_embedded
def test_restart_searches_no_slot_again(with_stack, monkeypatch):
    async def scenario(stack):
        await stack.write(_failed(1), _failed(2, 2_000))
        await stack.count()
        expected = await stack.groups()
        stack.close()
        stack.open()
        monkeypatch.delattr(FailureSearch, "search_parts")
        assert await stack.history.catch_up(inf)
        assert await stack.groups() == expected

    with_stack(scenario)


@_embedded
def test_span_that_fails_after_its_unfinished_copy_is_counted(with_stack):
    async def scenario(stack):
        await stack.write(replace(span(1, 1, "GET /"), end_ns=0))
        assert await stack.count() == 0
        await stack.write(_failed(1))
        await stack.store._spans.flush()
        assert await stack.count() == 1

    with_stack(scenario)


@_embedded
def test_span_that_arrives_during_a_request_is_counted_by_the_next(with_stack):
    async def scenario(stack):
        await stack.write(_failed(1))
        with repeatable_reads():
            await stack.groups(is_stored=False)
            await stack.write(_failed(2, 1))
            await stack.history.catch_up(inf)
        assert await stack.count() == 2

    with_stack(scenario)


@_embedded
def test_trace_that_fails_in_two_slots_counts_once(with_stack):
    async def scenario(stack):
        await stack.write(_failed(1))
        assert await stack.count() == 1
        await stack.write(span(1, 2, "retry", parent=1, start_ms=2 * 10**6, error=True))
        assert await stack.count() == 1

    with_stack(scenario)


@_embedded
def test_deleted_record_no_longer_represents_its_shape(with_stack):
    async def scenario(stack):
        trace_id = _failed(1).trace_id
        record = exception_record("OSError", "card 4711", _ns(9), trace_id=trace_id)
        await stack.store.logs.write_protobuf(log_request(record))
        await stack.log("card 1234", 5)
        assert await stack.count() == 2
        assert b"card 4711" in stored(stack)
        await stack.delete(_failed(1))
        assert b"card 4711" not in stored(stack)
        assert await stack.count() == 1

    with_stack(scenario)


@_embedded
def test_expired_digests_are_removed_from_the_files(with_stack, tmp_path):
    async def scenario(stack):
        await stack.write(_failed(1))
        await stack.count()
        [(content,), *_] = stack.database.rows("select content from digests")
        await expire(stack, [_failed(1).trace_id])
        assert await stack.count() == 0
        for path in tmp_path.glob(f"{INCIDENTS_FILE}*"):
            assert content not in path.read_bytes()

    with_stack(scenario)


@_embedded
@pytest.mark.parametrize("table", ["digests", "feed"])
def test_deletion_rebuilds_a_damaged_database(with_stack, tmp_path, table):
    async def scenario(stack):
        await stack.write(_failed(1), _failed(2, 5, "secret"))
        await stack.count()
        [(page, page_bytes)] = stack.database.rows(
            "select rootpage, page_size from sqlite_master, pragma_page_size"
            " where name = ?",
            table,
        )
        stack.close()
        with (tmp_path / INCIDENTS_FILE).open("r+b") as file:
            file.seek((page - 1) * page_bytes)
            file.write(b"\xff" * page_bytes)
        stack.open()
        await stack.delete(_failed(2))
        assert b"secret" not in stored(stack)
        assert await stack.count() == 1

    with_stack(scenario)


@_embedded
def test_groups_survive_damaged_digests_and_a_closed_database(with_stack):
    async def scenario(stack):
        await stack.write(_failed(1))
        await stack.count()
        expected = await stack.groups()
        stack.database.rows("update digests set content = x'00'")
        assert await stack.groups() == expected
        assert await stack.count() == 1
        stack.close()
        assert await stack.groups() == expected

    with_stack(scenario)
