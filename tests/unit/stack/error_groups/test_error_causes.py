"""The groups of database errors, their frames and users, and the change of their ids."""

import asyncio
import json
import sqlite3
from contextlib import closing, contextmanager

import pytest

from kit.stack.incidents import expire
from kit.stack.notifier import notifier
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, trace_id
from unit.stack.error_groups.test_triage import exception, with_stack
from zerostate.cli.stack.error_groups import error_lines
from zerostate.stack.error_groups import history as error_history
from zerostate.stack.error_groups import signature as error_signature
from zerostate.stack.error_groups.group_ids import released_ids
from zerostate.stack.otlp import SpanKind
from zerostate.stack.selection.trace_sample import Window

__all__ = ["with_stack"]

PASSWORD = 'FATAL: password authentication failed for user "shop"'  # a message
TRACEBACK = (
    'Traceback (most recent call last):\n  File "/app/cart.py", line 7, in {}\nError'
)


def request(number, message, verb="SELECT", *, outer=(), user="", call=(), start_ms=0):
    shared = {"error": True, "start_ms": start_ms + number}
    users, database = (("user.id", user),), (("db.system", "postgresql"), *call)
    events = exception("Error", message)
    return of_service(
        "shop",
        span(number, 1, kind=SpanKind.SERVER, events=outer, attributes=users, **shared),
        span(
            number,
            2,
            verb,
            parent=1,
            kind=SpanKind.CLIENT,
            events=events,
            attributes=database,
            **shared,
        ),
    )


async def groups_of(stack, *requests):
    await stack.store.write(batch(*requests))
    stack.clock.advance(2)
    return await stack.groups()


def test_wrong_password_is_one_group_wherever_it_is_raised(with_stack):
    async def scenario(stack):
        for function in ("add", "pay"):
            await stack.fail("Error", PASSWORD, TRACEBACK.format(function))
        await stack.fail("Error", PASSWORD, route="GET /other")
        await stack.fail("Error", "deadlock detected", TRACEBACK.format("pay"))
        password, deadlock = await stack.groups()
        assert (password["count"], deadlock["count"]) == (3, 1)
        assert password["frames"] == ["pay (cart.py:7)"]

    with_stack(scenario)


def test_connection_errors_without_a_database_are_grouped_by_frames(with_stack):
    async def scenario(stack):
        for function in ("add", "pay"):
            await stack.fail("Error", "Connection refused", TRACEBACK.format(function))
        assert len(await stack.groups()) == 2

    with_stack(scenario)


def test_database_calls_are_grouped_by_cause(with_stack):
    async def scenario(stack):
        groups = await groups_of(
            stack,
            request(1, "cannot execute UPDATE in a read-only transaction", "UPDATE"),
            request(2, "cannot execute INSERT in a read-only transaction", "INSERT"),
            request(3, 'column "price" does not exist'),
            request(4, 'column "colour" does not exist'),
            request(5, "Connection refused", call=[("server.address", "a")]),
            request(6, "Connection refused", call=[("server.address", "b")]),
        )
        assert [each["count"] for each in groups] == [2, 1, 1, 1, 1]

    with_stack(scenario)


@pytest.mark.parametrize(
    ("source", "frames"),
    [
        (
            {"outer": exception("Error", "late", TRACEBACK.format("pay"))},
            ["pay (cart.py:7)"],
        ),
        ({"outer": exception("Error", "unrelated", TRACEBACK.format("pay"))}, []),
        ({"call": [("code.file.path", "a.py"), ("code.line.number", 3)]}, ["(a.py:3)"]),
    ],
)
def test_failed_call_has_the_frames_of_its_caller(with_stack, source, frames):
    async def scenario(stack):
        [group] = await groups_of(
            stack, request(1, "late", **source), request(2, "late")
        )
        assert group["frames"] == frames

    with_stack(scenario)


def test_users_are_exact_or_a_lower_bound(with_stack):
    async def scenario(stack):
        requests = [request(n, "late", user=f"user{n // 2}") for n in range(2, 122)]
        [group] = await groups_of(stack, *requests[:4])
        assert group["users"] == {"count": 2, "precision": "exact"}
        [group] = await stack.groups(start=T0_NS, end=T0_NS + 3 * MS_NS + 1000)
        assert group["users"] == {"count": 1, "precision": "exact"}
        [group] = await groups_of(stack, request(1, "late"))
        assert group["users"] == {"count": 2, "precision": "lower_bound"}
        [group] = await groups_of(stack, request(200, "late", user="anonymous"))
        assert group["users"] == {"count": 2, "precision": "lower_bound"}
        # Most of these are not diagnosed.
        groups = await groups_of(stack, *requests[4:])
        assert "at least 60 users" in next(error_lines({"groups": groups}, ""))

    with_stack(scenario)


@pytest.mark.parametrize("count", [10, 120])
def test_account_of_a_database_call_is_not_counted_as_a_user(with_stack, count):
    async def scenario(stack):
        account = (("user.name", "svc-web"),)
        requests = [
            request(n, "late", user=str(100 + n % 5), call=account)
            for n in range(1, count + 1)
        ]
        [group] = await groups_of(stack, *requests)
        assert group["users"]["count"] == 5

    with_stack(scenario)


@pytest.mark.parametrize("count", [10, 120])
def test_user_is_not_counted_again_by_email_address(with_stack, count):
    async def scenario(stack):
        by_address = {"call": (("user.email", "a@example.com"),)}
        requests = [
            request(n, "late", **({"user": "7"} if n % 2 else by_address))
            for n in range(1, count + 1)
        ]
        [group] = await groups_of(stack, *requests)
        assert group["users"] == {"count": 1, "precision": "lower_bound"}

    with_stack(scenario)


@contextmanager
def former_rules(directory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            error_signature, "identity", lambda *error: (released_ids(*error)[1], False)
        )
        patch.setattr(error_history, "_REVISION", 0)
        yield
    with closing(sqlite3.connect(next(directory.rglob("incidents.db")))) as db:
        db.executescript("drop table error_ids; pragma user_version = 6")


@pytest.mark.parametrize(
    ("state", "inherited"), [("ignored", "ignored"), ("resolved", "regressed")]
)
def test_new_id_inherits_state_history_and_links(
    with_stack, tmp_path, state, inherited
):
    async def scenario(stack):
        with former_rules(tmp_path):
            stack.restart()
            await stack.fail("Error", PASSWORD)
            former = await stack.decide("Error", state)
            stack.clock.advance(86_400)
            await expire(stack, [trace_id(1)])
            await stack.triage.history.advance()
        stack.restart()
        # Another name gives it another digest.
        await stack.fail("Error", PASSWORD.replace("shop", "admin"))
        [group] = await stack.groups(group=former[:8])
        assert (group["formerIds"], group["status"]) == ([former], inherited)
        assert group["firstSeenUnixNano"] == str(T0_NS + 10**9)
        assert await stack.triage.history_of(former) == group["history"]
        await stack.decide("Error", "open")
        assert await stack.statuses() == {"Error": "open"}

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
            with former_rules(tmp_path):
                await fail(stack, 1)
            await fail(stack, 2)

    asyncio.run(run())


async def upgrade_with_states(stack, directory, *states):
    """Make a group with each state, all of which the current rules merge."""
    with former_rules(directory):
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
def test_merged_group_has_the_most_visible_state(with_stack, tmp_path, states, merged):
    async def scenario(stack):
        await upgrade_with_states(stack, tmp_path, *states)
        stack.restart()
        assert [each["status"] for each in await stack.groups()] == [merged]

    with_stack(scenario)


def test_merged_group_is_not_ignored_after_its_history_is_lost(with_stack, tmp_path):
    async def scenario(stack):
        await upgrade_with_states(stack, tmp_path, "ignored", "open")
        stack.listing.evaluator.data.close()
        stack.listing = None
        for path in tmp_path.rglob("incidents.db*"):
            path.unlink()
        stack.restart()
        assert [each["status"] for each in await stack.groups()] == ["open"]

    with_stack(scenario)


@pytest.mark.parametrize(
    ("late", "decision", "merged"),
    [("open", "", "open"), ("open", "ignored", "ignored"), ("ignored", "open", "open")],
)
def test_group_that_merges_later_changes_only_an_inherited_state(
    with_stack, tmp_path, late, decision, merged
):
    async def scenario(stack):
        await upgrade_with_states(stack, tmp_path, "ignored", late)
        await expire(stack, [trace_id(2)])
        stack.restart()
        assert await stack.statuses() == {"KeyError": "ignored"}
        if decision:
            await stack.decide("KeyError", decision)
        await stack.fail("OSError", PASSWORD)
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
            with former_rules(tmp_path):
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
