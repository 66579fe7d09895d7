"""The groups of database errors, and their frames and users."""

import pytest

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from unit.stack.error_groups.test_triage import exception, with_stack
from zerostate.cli.stack.error_groups import error_lines
from zerostate.stack.otlp import SpanKind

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
