"""The migration of error groups whose ids an upgrade changes."""

import asyncio
import json
from contextlib import contextmanager
from unittest.mock import AsyncMock

import pytest

from kit.stack.incidents import expire
from kit.stack.logs import exception_record, log_request
from kit.stack.notifier import notifier
from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from unit.stack.error_groups.test_error_causes import PASSWORD, request
from unit.stack.error_groups.test_grouping import NODE
from unit.stack.error_groups.test_triage import exception, with_stack
from zerostate.stack.error_groups import group_ids, history, signature
from zerostate.stack.error_groups.group_ids import Identity, stable_hash
from zerostate.stack.selection.window import Window
from zerostate.stack.store import LogQuery
from zerostate.trace_analysis.error_groups.fingerprint import normalise_message

__all__ = ["with_stack"]


@contextmanager
def former_rules():
    """Group errors by their type alone, which both merges and splits the current groups."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            signature, "identity", lambda _, root: Identity(stable_hash(root.type))
        )
        patch.setattr(history, "_REVISION", 0)
        patch.setattr(history, "_ID_REVISION", 0)
        yield


def raise_revisions(monkeypatch):
    for name in ("_REVISION", "_ID_REVISION"):
        monkeypatch.setattr(history, name, getattr(history, name) + 1)


@pytest.mark.parametrize("is_expired", [False, True])
@pytest.mark.parametrize(
    ("state", "inherited"), [("ignored", "ignored"), ("resolved", "regressed")]
)
def test_new_id_inherits_state_history_and_links(
    with_stack, state, inherited, is_expired
):
    async def scenario(stack):
        with former_rules():
            stack.restart()
            await stack.fail("Error", PASSWORD)
            former = await stack.decide("Error", state)
            stack.clock.advance(86_400)
            if is_expired:
                await expire(stack, [trace_id(1)])
            await stack.triage.history.advance()
        stack.restart()
        start_ns = stack.clock.wall_ns()
        # Another name gives it another content hash.
        message = PASSWORD if is_expired else PASSWORD.replace("shop", "admin")
        await stack.fail("Error", message)
        [group] = await stack.groups(group=former[:8], start=start_ns)
        assert (group["formerIds"], group["status"]) == ([former], inherited)
        assert group["firstSeenUnixNano"] == str(T0_NS + 10**9)
        assert await stack.triage.history_of(former) == group["history"]
        await stack.decide("Error", "open")
        stack.restart()
        assert await stack.statuses() == {"Error": "open"}

    with_stack(scenario)


def test_groups_that_paths_had_split_are_merged_with_their_state(with_stack):
    async def scenario(stack):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(group_ids, "message_template", normalise_message)
            patch.setattr(history, "_REVISION", 10)
            patch.setattr(history, "_ID_REVISION", 8)
            stack.restart()
            await stack.fail("OSError", "no template for /cart.php")
            former = await stack.decide("OSError", "ignored")
        stack.restart()
        await stack.fail("OSError", "no template for /admin/login.php")
        [group] = await stack.groups(group=former[:8])
        assert (group["count"], group["status"]) == (2, "ignored")

    with_stack(scenario)


def test_errors_that_start_at_the_same_time_do_not_exchange_states(with_stack):
    async def scenario(stack):
        with former_rules():
            stack.restart()
            await stack.fail("KeyError")
            stack.clock.advance(-2)
            await stack.fail("OSError")
            await stack.decide("KeyError", "ignored")
        stack.restart()
        assert await stack.statuses() == {"KeyError": "ignored", "OSError": "open"}

    with_stack(scenario)


def test_new_id_is_not_notified_again(tmp_path):
    async def fail(stack, number):
        stack.restart()
        await stack.tick()
        start_ms = stack.clock.now_s * 1000
        await stack.store.write(batch(request(number, PASSWORD, start_ms=start_ms)))
        for _ in range(2):
            await stack.tick(60)
        assert len(stack.alerts()) == 1

    async def run():
        async with notifier(tmp_path) as stack:
            with former_rules():
                await fail(stack, 1)
            await fail(stack, 2)

    asyncio.run(run())


async def upgrade_with_states(stack, *states):
    """Make a group with each state, all of which the current rules merge."""
    with former_rules():
        stack.restart()
        for kind, state in zip(("KeyError", "OSError"), states, strict=True):
            await stack.fail(kind, PASSWORD)
            await stack.decide(kind, state)


@pytest.mark.parametrize(
    ("states", "merged"),
    [
        (("ignored", "open"), "open"),
        (("open", "resolved"), "open"),
        (("ignored", "resolved"), "resolved"),
        (("resolved", "ignored"), "regressed"),
        (("resolved", "resolved"), "resolved"),
        (("ignored", "ignored"), "ignored"),
    ],
)
def test_merged_group_has_the_most_visible_state(with_stack, states, merged):
    async def scenario(stack):
        await upgrade_with_states(stack, *states)
        stack.restart()
        assert [each["status"] for each in await stack.groups()] == [merged]

    with_stack(scenario)


@pytest.mark.parametrize("is_silenced", [False, True])
def test_silence_on_a_former_id_applies_to_its_successor(tmp_path, is_silenced):
    async def fail(stack, number):
        start_ms = stack.clock.now_s * 1000
        await stack.store.write(batch(request(number, PASSWORD, start_ms=start_ms)))
        await stack.tick(60)
        await stack.tick(60)

    async def run():
        async with notifier(tmp_path) as stack:
            with former_rules():
                stack.restart()
                await stack.tick()
                await fail(stack, 1)
                [alert] = stack.alerts()
                former = alert["labels"]["id"]
                window = await Window.load(
                    stack.store.reader, (T0_NS, stack.clock.wall_ns())
                )
                await stack.errors.decide(window, former, "resolved", lambda _: None)
            stack.restart()
            if is_silenced:
                params = {"labels": json.dumps({"id": former}), "duration": "1h"}
                await stack.http.post("/api/zs/triage/silences/add", params=params)
            await fail(stack, 2)
            later = [each["labels"]["id"] for each in stack.alerts()[1:]]
            assert former not in later
            assert len(later) == (0 if is_silenced else 1)

    asyncio.run(run())


def test_groups_of_a_split_inherit_the_state_and_are_then_independent(with_stack):
    async def scenario(stack):
        with former_rules():
            stack.restart()
            for message in ("late", "empty"):
                await stack.fail("Error", message, NODE)
            await stack.decide("Error", "ignored")
        stack.restart()
        assert [each["status"] for each in await stack.groups()] == ["ignored"] * 2
        await stack.decide("empty", "open")
        start_ns = stack.clock.wall_ns()
        await stack.fail("Error", "empty", NODE)
        assert await stack.statuses(start=start_ns) == {"Error": "open"}

    with_stack(scenario)


def test_groups_of_a_split_are_not_notified_again(tmp_path):
    async def fail(stack, number, message):
        stack.restart()
        await stack.tick()
        events = exception("Error", message, NODE)
        start_ms = stack.clock.now_s * 1000 + 1
        failed = span(number, 1, start_ms=start_ms, error=True, events=events)
        await stack.store.write(batch(of_service("shop", failed)))
        for _ in range(2):
            await stack.tick(60)
        assert len(stack.alerts()) == 1

    async def run():
        async with notifier(tmp_path) as stack:
            with former_rules():
                await fail(stack, 1, "late")
                await fail(stack, 2, "empty")
            await fail(stack, 3, "empty")

    asyncio.run(run())


def test_merged_state_is_not_stored_until_all_slots_are_searched(with_stack):
    async def scenario(stack):
        with former_rules():
            stack.restart()
            for kind in ("KeyError", "OSError"):
                await stack.fail(kind, PASSWORD)
                stack.clock.advance(1_500)
            await stack.decide("OSError", "ignored")
        stack.restart()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(history, "_MAX_SEARCH_SPANS", 1)
            patch.setattr(history, "SLICE_S", 0)
            await stack.triage.history.advance()
            assert stack.triage.history.backlog
            assert stack.triage.history.table.heirs()
            patch.setattr(
                stack.triage.history, "is_ready", AsyncMock(return_value=False)
            )
            assert await stack.groups()
        assert [each["status"] for each in await stack.groups()] == ["open"]

    with_stack(scenario)


def test_late_record_after_an_upgrade_does_not_link_groups(with_stack, monkeypatch):
    async def scenario(stack):
        failed = span(1, 1, start_ms=1_000, error=True)
        await stack.store.write(batch(of_service("shop", failed)))
        stack.clock.advance(2)
        await stack.decide("Error", "ignored")
        raise_revisions(monkeypatch)
        stack.restart()
        assert await stack.statuses() == {"Error": "ignored"}
        ids = {"trace_id": failed.trace_id, "span_id": failed.span_id}
        record = exception_record("TimeoutError", "", failed.end_ns, **ids)
        await stack.store.log_writer.write_protobuf(log_request(record))
        [group] = await stack.groups()
        assert (group["status"], group.get("formerIds")) == ("open", None)

    with_stack(scenario)


def test_next_upgrade_does_not_pass_on_a_state_again(with_stack, monkeypatch):
    async def scenario(stack):
        with former_rules():
            stack.restart()
            for _ in range(2):
                await stack.fail("Error", PASSWORD)
            await stack.groups()
            # A slot with expired spans retains the occurrences of the former id.
            await expire(stack, [trace_id(1)])
            await stack.groups()
        stack.restart()
        await stack.decide("Error", "ignored")
        raise_revisions(monkeypatch)
        stack.restart()
        assert await stack.statuses() == {"Error": "ignored"}

    with_stack(scenario)


async def ignore_under_former_rules(stack):
    with former_rules():
        stack.restart()
        await stack.fail("Error", PASSWORD)
        former = await stack.decide("Error", "ignored")
    stack.restart()
    await stack.triage.history.catch_up(60)
    return former


def test_state_that_is_not_yet_inherited_survives_the_next_upgrade(
    with_stack, monkeypatch
):
    async def scenario(stack):
        await ignore_under_former_rules(stack)
        assert stack.triage.history.table.heirs()
        raise_revisions(monkeypatch)
        stack.restart()
        assert await stack.statuses() == {"Error": "ignored"}

    with_stack(scenario)


def test_link_survives_two_changes_of_the_id(with_stack, monkeypatch):
    async def scenario(stack):
        first = await ignore_under_former_rules(stack)
        await stack.groups()
        monkeypatch.setattr(signature, "identity", lambda *_: Identity("3" * 16))
        raise_revisions(monkeypatch)
        stack.restart()
        [group] = await stack.groups(group=first)
        assert (group["id"], group["status"]) == ("3" * 16, "ignored")

    with_stack(scenario)


def test_group_that_is_reopened_during_the_migration_stays_open(with_stack):
    async def scenario(stack):
        await ignore_under_former_rules(stack)
        with pytest.MonkeyPatch.context() as patch:
            is_ready = AsyncMock(return_value=False)
            patch.setattr(stack.triage.history, "is_ready", is_ready)
            await stack.decide("Error", "open")
        assert await stack.statuses() == {"Error": "open"}

    with_stack(scenario)


def test_span_whose_log_record_has_expired_links_no_groups(with_stack, monkeypatch):
    async def scenario(stack):
        failed = span(1, 1, start_ms=1_000, error=True)
        ids = {"trace_id": failed.trace_id, "span_id": failed.span_id}
        record = exception_record("TimeoutError", "", failed.end_ns, **ids)
        await stack.store.write(batch(of_service("shop", failed)))
        await stack.store.log_writer.write_protobuf(log_request(record))
        stack.clock.advance(700)
        assert await stack.statuses() == {"TimeoutError": "open"}
        found = await stack.store.eraser.find_logs(LogQuery(), 10)
        await expire(stack, logs=found.counts)
        await stack.decide("Error", "ignored")
        raise_revisions(monkeypatch)
        stack.restart()
        [group] = await stack.groups()
        assert (group["status"], group.get("formerIds")) == ("ignored", None)

    with_stack(scenario)
