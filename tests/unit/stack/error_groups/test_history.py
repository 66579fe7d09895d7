"""The stored history of error groups, and the regressions that follow from it."""

import sqlite3
from contextlib import closing
from unittest.mock import Mock

import pytest

from kit.stack.incidents import expire
from kit.stack.logs import exception_record, log_request
from kit.stack.spans import T0_NS, batch, of_service, span
from unit.stack.error_groups.test_triage import exception, with_stack
from zerostate.errors import QueryDeadlineError
from zerostate.stack.derived.limits import Retention
from zerostate.stack.derived.records import DamagedError
from zerostate.stack.error_groups import history as error_history
from zerostate.stack.error_groups.table import ErrorTable
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.stack.store.context.cancellation import StoreOverloadedError

__all__ = ["with_stack"]

DAY_S = 86_400


async def _erase(stack, *traces):
    deletion = Deletion(KeySet([span(each, 1, "").trace_id for each in traces]))
    await stack.store.eraser.locate(deletion)
    await stack.store.eraser.erase(deletion)
    stack.store.reader.invalidate()


async def _old_and_new(stack):
    await stack.fail("KeyError", version="1.0-old", environment="production")
    stack.clock.advance(3 * DAY_S)
    await stack.fail("KeyError", version="2.0", environment="production")
    [group] = await stack.groups()
    assert group["firstVersion"] == "1.0-old"
    return group


def test_first_occurrence_is_kept_per_environment_whatever_the_range(with_stack):
    async def scenario(stack):
        first = await _old_and_new(stack)
        # More traces than are diagnosed one by one, which differ only in their environment.
        for _ in range(110):
            await stack.fail("KeyError", version="2.0", environment="production")
        await stack.fail("KeyError", version="2.0", environment="staging")
        for _ in range(6):
            await stack.fail("KeyError", version="2.0", environment="production")
        stack.restart()
        [group] = await stack.groups()
        assert group["firstSeenUnixNano"] == str(T0_NS + 10**9)
        assert group["firstInRangeUnixNano"] == first["lastSeenUnixNano"]
        production, staging = group["history"]["environments"]
        assert (production["firstVersion"], production["lastVersion"]) == (
            "1.0-old",
            "2.0",
        )
        assert staging["firstSeenUnixNano"] == staging["lastSeenUnixNano"]
        [staged] = await stack.groups(environment="staging")
        assert staged["firstSeenUnixNano"] == staging["firstSeenUnixNano"]
        [earlier] = await stack.groups(start=T0_NS, end=T0_NS + 10**10)
        assert earlier["lastSeenUnixNano"] == group["lastSeenUnixNano"]
        linked = await stack.http.get(f"/api/zs/errors/{group['id']}/history")
        assert linked.json() == group["history"]

    with_stack(scenario)


def test_no_first_version_is_named_while_the_history_is_incomplete(
    with_stack, monkeypatch
):
    async def never_catches_up(*_arguments):
        return False

    async def scenario(stack):
        await stack.fail("KeyError", version="2.0")
        monkeypatch.setattr(stack.triage.history, "catch_up", never_catches_up)
        [group] = await stack.groups()
        assert (group["firstVersion"], group["history"]["complete"]) == ("", False)

    with_stack(scenario)


def test_deletion_removes_occurrences_from_the_history_and_its_file(
    with_stack, tmp_path
):
    async def scenario(stack):
        await _old_and_new(stack)
        stack.clock.advance(1_200)
        await _erase(stack, 1)
        await stack.triage.history.erase_deleted()
        [group] = await stack.groups()
        assert group["firstVersion"] == "2.0"
        stored = b"".join(f.read_bytes() for f in tmp_path.glob("incidents.db*"))
        assert b"1.0-old" not in stored

    with_stack(scenario)


def test_history_outlasts_its_spans_while_the_error_continues(with_stack):
    async def scenario(stack):
        stack.restart(Retention(DAY_S, DAY_S))
        group = await _old_and_new(stack)
        history = stack.triage.history
        # Outside a deletion, a loss of spans is retention.
        await expire(stack, [span(1, 1).trace_id])
        await history.advance()
        assert (await stack.groups())[0]["history"] == group["history"]
        await history.erase_deleted()
        assert (await stack.groups())[0]["history"] == group["history"]
        await history.erase_history()
        [erased] = await stack.groups()
        assert erased["firstSeenUnixNano"] == group["firstSeenUnixNano"]
        assert erased["firstVersion"] == ""
        await expire(stack, [span(2, 1).trace_id])
        await history.advance()
        assert (await stack.triage.history_of(group["id"]))["environments"]
        stack.clock.advance(2 * DAY_S)
        await history.advance()
        assert (await stack.triage.history_of(group["id"]))["environments"] == []

    with_stack(scenario)


def test_backlog_is_searched_in_batches(with_stack, monkeypatch):
    monkeypatch.setattr(error_history, "_MAX_SEARCH_SPANS", 2)

    async def scenario(stack):
        for number in range(7):
            await stack.fail("KeyError", version=f"{number}.0")
            stack.clock.advance(3_600)
        await stack.fail("KeyError", version="7.0")
        assert (await stack.groups())[0]["firstVersion"] == "0.0"

    with_stack(scenario)


def test_backlog_shrinks_while_new_spans_take_an_entire_slice(with_stack, monkeypatch):
    search, searches = error_history.ErrorHistory._search_slots, []

    async def slow(*arguments):
        searches.append(error_history.SLICE_S)
        await search(*arguments)

    monkeypatch.setattr(error_history.ErrorHistory, "_search_slots", slow)
    monkeypatch.setattr(error_history, "_MAX_SEARCH_SPANS", 1)
    monkeypatch.setattr(error_history, "monotonic", lambda: sum(searches))

    async def scenario(stack):
        for _ in range(3):
            await stack.fail("KeyError")
            stack.clock.advance(3_600)
        for _ in range(3):
            await stack.fail("KeyError")
            await stack.triage.history.advance()
        assert stack.triage.history.backlog == 0

    with_stack(scenario)


def test_damage_that_the_history_finds_too_fails_no_round(with_stack, monkeypatch):
    async def scenario(stack):
        await stack.fail("KeyError", version="1.0")
        history, evaluator = stack.triage.history, stack.listing.evaluator
        damage, rebuild = DamagedError("malformed"), evaluator._rebuild

        def rebuild_while_reported_again():
            evaluator.data.damage = damage
            monkeypatch.undo()
            rebuild()

        monkeypatch.setattr(ErrorTable, "slots", Mock(side_effect=damage))
        monkeypatch.setattr(evaluator, "_rebuild", rebuild_while_reported_again)

        await history.advance()

        assert evaluator.health.failures == 0
        assert history.table.slots()

    with_stack(scenario)


def test_database_of_format_1_gains_the_history(with_stack, tmp_path):
    async def scenario(stack):
        await _old_and_new(stack)
        stack.listing.evaluator.data.close()
        with closing(sqlite3.connect(tmp_path / "incidents.db")) as db:
            for table in (
                "errors",
                "error_periods",
                "error_ids",
                "digests",
                "feed",
                "presence_hours",
            ):
                db.execute(f"drop table {table}")
            db.executescript(
                "alter table minutes drop column is_coarse; delete from facts;"
                "pragma user_version=1"
            )
        stack.restart()
        assert (await stack.groups())[0]["firstVersion"] == "1.0-old"

    with_stack(scenario)


def test_request_that_a_range_cuts_forms_no_group_of_its_log_record(with_stack):
    async def scenario(stack):
        failed = span(
            *(1, 1, "GET /"),
            start_ms=595_000,
            duration_ms=10_000,
            kind=SpanKind.SERVER,
            error=True,
            events=exception("TimeoutError"),
        )
        ids = {"trace_id": failed.trace_id, "span_id": failed.span_id}
        record = exception_record("TimeoutError", "", failed.end_ns, **ids)
        stack.clock.advance(700)
        await stack.store.log_writer.write_protobuf(log_request(record))
        [logged] = await stack.groups()
        # The span ends after its record, and starts in the previous slot.
        await stack.store.write(batch(of_service("shop", failed)))
        assert await stack.groups(start=T0_NS + 600 * 10**9) == []
        [group] = await stack.groups()
        appearances = await stack.triage.appearances(0)
        assert (
            [each.group_id for each in appearances] == [group["id"]] != [logged["id"]]
        )

    with_stack(scenario)


@pytest.mark.parametrize(
    ("old", "new"), [("1.9.0", "1.10.0"), ("f00d1e", "0ff1ce"), ("v1.0", "v1.1-rc")]
)
@pytest.mark.parametrize(
    ("case", "status"),
    [
        ("draining", "resolved"),
        ("not deployed", "regressed"),
        ("deployed elsewhere", "regressed"),
        ("rolled back", "regressed"),
        ("not fixed", "regressed"),
    ],
)
def test_only_an_outdated_instance_does_not_reopen_a_group(
    with_stack, old, new, case, status
):
    async def scenario(stack):
        await stack.fail("KeyError", version=old, environment="production")
        await stack.decide("KeyError", "resolved")
        stack.clock.advance(120)
        if case != "not deployed":
            place = "staging" if case == "deployed elsewhere" else "production"
            await stack.fail("", version=new, environment=place)
        stack.clock.advance(2_400 if case == "rolled back" else 60)
        version = new if case == "not fixed" else old
        await stack.fail("KeyError", version=version, environment="production")
        assert await stack.statuses() == {"KeyError": status}

    with_stack(scenario)


def test_version_with_the_fix_regresses_beside_a_canary(with_stack):
    async def scenario(stack):
        await stack.fail("KeyError", version="1.0")
        await stack.decide("KeyError", "resolved")
        await stack.fail("", version="3.0")
        await stack.fail("KeyError", version="2.0")
        assert await stack.statuses() == {"KeyError": "regressed"}

    with_stack(scenario)


def test_deletion_fails_if_the_logged_exceptions_cannot_be_counted(
    with_stack, monkeypatch
):
    async def time_out(*_arguments):
        raise QueryDeadlineError("the query timed out")

    async def scenario(stack):
        await _old_and_new(stack)
        ids = {"trace_id": span(1, 1).trace_id}
        record = exception_record("KeyError", "", T0_NS, **ids)
        await stack.store.log_writer.write_protobuf(log_request(record))
        await stack.groups()
        await _erase(stack, 1)
        monkeypatch.setattr(
            stack.listing.evaluator.data.sources.logs, "volume", time_out
        )
        with pytest.raises(QueryDeadlineError):
            await stack.triage.history.erase_deleted()
        assert await stack.triage.history.catch_up()

    with_stack(scenario)


@pytest.mark.parametrize("later_s", [0, DAY_S], ids=["same slot", "another day"])
def test_deletion_keeps_the_history_of_other_expired_errors(with_stack, later_s):
    async def scenario(stack):
        await stack.fail("KeyError", version="1.0")
        [expired] = await stack.groups()
        stack.clock.advance(later_s)
        await stack.fail("OSError", version="2.0")
        [deleted] = (e for e in await stack.groups() if e["id"] != expired["id"])
        before = await stack.triage.environments(expired["id"])
        await expire(stack, [span(1, 1).trace_id])
        await stack.triage.history.advance()
        await _erase(stack, 2)
        await stack.triage.history.erase_deleted()
        assert await stack.triage.environments(expired["id"]) == before != []
        assert await stack.triage.environments(deleted["id"]) == []

    with_stack(scenario)


def test_deletion_keeps_an_expired_occurrence_of_the_same_slot(with_stack):
    async def scenario(stack):
        await stack.fail("KeyError")
        [group] = await stack.groups()
        before = await stack.triage.environments(group["id"])
        stack.clock.advance(5)
        await stack.fail("KeyError")
        await stack.groups()
        await expire(stack, [span(1, 1).trace_id])
        await stack.triage.history.advance()
        await _erase(stack, 2)
        await stack.triage.history.erase_deleted()
        assert await stack.triage.environments(group["id"]) == before

    with_stack(scenario)


def test_erased_history_lacks_the_environments_that_only_expired_spans_had(with_stack):
    async def scenario(stack):
        await stack.fail("KeyError", environment="private")
        stack.clock.advance(DAY_S)
        await stack.fail("KeyError", environment="production")
        [group] = await stack.groups()
        await expire(stack, [span(1, 1).trace_id])
        await stack.triage.history.advance()
        await stack.analyses.erase_deleted(erases_history=True)
        remaining = await stack.triage.environments(group["id"])
        assert [each["environment"] for each in remaining] == ["production"]

    with_stack(scenario)


def test_deletion_is_noticed_in_a_slot_that_gained_as_many_spans(with_stack):
    async def scenario(stack):
        await stack.fail("KeyError")
        [group] = await stack.groups()
        await _erase(stack, 1)
        await stack.fail("")
        await stack.triage.history.erase_deleted()
        assert await stack.triage.environments(group["id"]) == []

    with_stack(scenario)


def test_old_error_is_new_in_another_environment(with_stack):
    async def scenario(stack):
        await stack.fail("KeyError", environment="staging")
        stack.clock.advance(DAY_S)
        since_ns = stack.clock.wall_ns()
        for environment in ("staging", "production"):
            await stack.fail("KeyError", environment=environment)
        await stack.triage.history.catch_up()
        [appearance] = await stack.triage.appearances(since_ns)
        assert appearance.environment == "production"

    with_stack(scenario)


def test_a_round_searches_one_slice_of_a_backlog(with_stack, monkeypatch):
    search, searches = error_history.ErrorHistory._search_slots, []

    async def slow(*arguments):
        searches.append(error_history.SLICE_S)
        await search(*arguments)

    monkeypatch.setattr(error_history.ErrorHistory, "_search_slots", slow)
    monkeypatch.setattr(error_history, "_MAX_SEARCH_SPANS", 1)
    monkeypatch.setattr(error_history, "monotonic", lambda: sum(searches))

    async def scenario(stack):
        for _ in range(3):
            await stack.fail("KeyError")
            stack.clock.advance(3_600)
        await stack.triage.history.advance()
        assert len(searches) == 1
        assert stack.triage.history.backlog

    with_stack(scenario)


def test_search_of_past_slots_is_followed_by_upkeep(with_stack, monkeypatch):
    async def scenario(stack):
        history = stack.triage.history
        stack.clock.advance(DAY_S)
        await stack.fail("KeyError")
        await history.advance()
        tidy = Mock(wraps=history._tidy)
        monkeypatch.setattr(history, "_tidy", tidy)

        await stack.fail("KeyError")
        await history.advance()
        assert tidy.call_count == 0

        await stack.store.write(batch(of_service("shop", span(9, 1, error=True))))
        await history.advance()
        assert tidy.call_count == 1

    with_stack(scenario)


def _request(trace, start_s, status_code):
    attributes = (
        ("http.request.method", "GET"),
        ("http.response.status_code", status_code),
    )
    served = span(
        trace,
        1,
        "GET /",
        start_ms=start_s * 1000,
        kind=SpanKind.SERVER,
        attributes=attributes,
    )
    return batch(of_service("shop", served))


def test_unmarked_failure_is_found_although_a_failed_poll_took_its_event(with_stack):
    async def scenario(stack):
        history, samples = stack.triage.history, stack.store.reader.samples
        minute_counts = samples.minute_counts

        async def count_after_a_write():
            await stack.store.write(_request(3, 10, 500))
            return await minute_counts()

        stack.clock.advance(55)
        await stack.store.write(_request(1, 0, 200))
        await history.advance()
        await stack.store.write(_request(2, 50, 200))
        for count in (
            count_after_a_write,
            Mock(side_effect=StoreOverloadedError("busy")),
        ):
            samples.minute_counts = count
            await history.advance()
        samples.minute_counts = minute_counts
        stack.clock.advance(600)
        assert len(await stack.groups()) == 1

    with_stack(scenario)
