"""One group per cause and one cause per group."""

import pytest

from kit.stack.recording import MYSQL, Recording, http
from unit.stack.error_groups.test_error_causes import groups_of, request
from unit.stack.error_groups.test_triage import exception, with_stack
from zerostate.stack.error_groups.origin import ErrorDiagnoser
from zerostate.stack.otlp import SpanKind

__all__ = ["with_stack"]

NODE = "Error\n    at pay (/app/pay.js:2:9)"
REDIS = {"db.system": "redis"}
BANK = {"url.full": "http://bank/pay"}


def python(source):
    return f'  File "/app/cart.py", line 7, in pay\n    {source}\nException'


def java(controller):
    packages = ("com.acme.driver", "com.other.orm")
    names = [f"{package}.Reader.{name}" for package in packages for name in "abcdef"]
    names += ["com.shop.Store.load", f"com.shop.{controller}.list"]
    return "".join(f"\n\tat {name}(A.java:1)" for name in names)


def template(digit):
    return f"\n\tat require({digit * 32}.php:4)"


def refused(wrapper):
    frame = "\n\tat shop.Cart.pay(Cart.java:1)"
    return f"{wrapper}{frame}\nCaused by: ConnectException: Connection refused{frame}"


SPLITS = {
    "raise": (
        ("Exception", "ann left", python('raise Exception(f"{name} left")')),
        ("Exception", "bob left", python('raise Exception(f"{name} left")')),
        ("Exception", "no stock", python('raise Exception("no stock")')),
    ),
    "throw": [("Error", text, NODE) for text in ("no user: a", "no user: b", "late")],
    "library": [("Oops", "", java(name)) for name in ("Cart", "Cart", "Users")],
    "template": [("Oops", text, template(digit)) for text, digit in ("a1", "a2", "b3")],
    "dependency": [
        ("Oops", "", refused(text))
        for text in ("Cache: a:6379", "Cache: b:6379", "Mail: a:25")
    ],
}
"""Two occurrences of one bug, and another bug with the same innermost frames."""


@pytest.mark.parametrize("errors", SPLITS.values(), ids=SPLITS)
def test_two_bugs_with_the_same_innermost_frames_are_two_groups(with_stack, errors):
    async def scenario(stack):
        for error in errors:
            await stack.fail(*error)
        first, second = await stack.groups()
        assert (first["count"], second["count"]) == (2, 1)

    with_stack(scenario)


def test_message_keeps_the_wrapper_that_names_the_dependency(with_stack):
    async def scenario(stack):
        await stack.fail(
            "Oops", "", refused("CacheError: redis://a:hunter2@cache:6379")
        )
        [group] = await stack.groups()
        assert group["message"].startswith("ConnectException: Connection refused")
        assert "cache:6379" in group["message"]
        assert "hunter2" not in group["message"]

    with_stack(scenario)


def test_database_error_is_one_group_for_all_commands_and_aliases(with_stack):
    async def scenario(stack):
        groups = await groups_of(
            stack,
            request(1, "column cart.tax does not exist"),
            request(2, 'column "tax" of relation "cart" does not exist', "INSERT"),
            request(3, "Unknown column 'c.tax' in 'field list'"),
            request(4, "the client is closed", "GET"),
            request(5, "the client is closed", "SET"),
        )
        assert [each["count"] for each in groups] == [3, 2]

    with_stack(scenario)


def add_request(spans, calls, *, status=500, raised=""):
    """Record a request with sequential calls, given as attributes and an error."""
    events = exception("Oops", raised, NODE) if raised else ()
    error = "" if status >= 500 else None
    top = spans.add("shop GET /", 0, 1, facts=http(status), error=error, events=events)
    for number, (facts, error) in enumerate(calls):
        spans.add(
            "shop call",
            number / 10,
            parent=top,
            kind=SpanKind.CLIENT,
            facts=facts,
            error=error,
        )
    return top


async def groups_in(stack, spans):
    await stack.store.write(spans.batch())
    stack.clock.advance(2)
    return await stack.groups()


@pytest.mark.parametrize(
    ("calls", "raised", "operation", "message"),
    [
        ([(MYSQL, "first"), (MYSQL, "aborted")], "aborted", "call", "first"),
        ([(MYSQL, "first"), (REDIS, "cleanup")], "", "call", "first"),
        ([(REDIS, "ignored"), (MYSQL, "fatal")], "fatal", "call", "Oops: fatal"),
        ([(REDIS, "ignored"), (MYSQL, None), (MYSQL, "fatal")], "", "call", "fatal"),
        ([(REDIS, "ignored"), (MYSQL, None)], "bug", "GET /", "Oops: bug"),
        ([(MYSQL, "retried"), (MYSQL, None)], "", "GET /", "HTTP 500"),
        ([(http(503) | BANK, "")], "got 503", "call /pay", "Oops: got 503"),
        ([(http(404) | BANK, "")], "bug", "GET /", "Oops: bug"),
    ],
)
def test_origin_is_the_first_failure_without_recovery(
    with_stack, calls, raised, operation, message
):
    async def scenario(stack):
        spans = Recording()
        top = add_request(spans, calls, raised=raised)
        [group] = await groups_in(stack, spans)
        error = await ErrorDiagnoser(None, stack.store.reader).diagnose(top.trace_id)
        for found in (group, error.origin):
            assert (found["operation"], found["message"]) == (operation, message)

    with_stack(scenario)


@pytest.mark.parametrize(("status", "count"), [(404, 0), (200, 1), (500, 1)])
def test_rejection_that_is_passed_on_makes_no_group(with_stack, status, count):
    async def scenario(stack):
        spans = Recording()
        add_request(spans, [(http(404), "")], status=status)
        assert len(await groups_in(stack, spans)) == count

    with_stack(scenario)
