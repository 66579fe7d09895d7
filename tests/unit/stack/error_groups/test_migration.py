"""The migration of error groups whose ids an upgrade changes."""

import asyncio
import json
from contextlib import contextmanager

import pytest

from kit.stack.incidents import expire
from kit.stack.notifier import notifier
from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from unit.stack.error_groups.test_error_causes import PASSWORD, request
from unit.stack.error_groups.test_grouping import NODE
from unit.stack.error_groups.test_triage import exception, with_stack
from zerostate.stack.error_groups import history, signature
from zerostate.stack.error_groups.group_ids import Identity, stable_hash
from zerostate.stack.selection.trace_sample import Window

__all__ = ["with_stack"]


@contextmanager
def former_rules():
    """Group errors by their type alone, which both merges and splits the current groups."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            signature, "identity", lambda _, root: Identity(stable_hash(root.type))
        )
        patch.setattr(history, "_REVISION", 0)
        yield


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
