"""Blank lines, meaningless types and generated frames in the errors of frameworks."""

import re

import pytest

from kit.stack.spans import batch, of_service, span
from unit.stack.error_groups.test_triage import exception, with_stack
from zerostate.stack.error_groups.origin import ErrorDiagnoser
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.error_groups.fingerprint import (
    message_pattern,
    root_cause,
)

__all__ = ["with_stack"]

_PAY = "Oops: no\n\tat org.acme.Shop.pay(Shop.java:14)\n\tat org.acme."
_RUST = "   0: a\n      at {}:1:5\n   1: b\n      at ./src/main.rs:9:5"

ONE_FRAME = [
    ("PrismaError", "\nInvalid call", ""),
    (
        "Error",
        " \r\n\nInvalid call",
        "Error: \n    at pay (/app/pay.js:2:9)",
    ),
    (
        "7",
        "\nno such column: age",
        "Oops: \n    at pay (/app/pay.js:2:9)",
    ),
    (
        "Oops",
        "no",
        _PAY + "Shop$quarkusrestinvoker$pay_b7.invoke(Unknown Source)",
    ),
    (
        "Oops",
        "no",
        _PAY + "Shop_Subclass.pay$$superforward(Shop_Subclass.zig:3)",
    ),
    (
        "Oops",
        "no",
        _PAY + "$Shop$Definition$Exec.dispatch(Unknown Source)",
    ),
    ("Oops", "no", _PAY + "Stub.call(Unknown Source)"),
    (
        "Oops",
        "no",
        _RUST.format("/home/ann/.cargo/registry/src/axum-0.8.1/src/lib.rs"),
    ),
    (
        "Oops",
        "no",
        _RUST.format("/rustc/4d91de4e/library/core/src/ops.rs"),
    ),
]


@pytest.mark.parametrize("error", ONE_FRAME)
def test_generated_and_library_frames_are_not_the_applications(error):
    assert len(root_cause(*error).frames) <= 1


def test_build_without_debug_information_has_application_frames():
    assert root_cause("Oops", "", "Oops\n\tat org.acme.Shop.pay(Unknown Source)").frames


def test_messages_after_blank_line_are_separate_groups(with_stack):
    async def scenario(stack):
        for text in ("no user 1", "no user 2", "no stock"):
            await stack.fail("Oops", f"\n{text}\nmore", "")
        first, second = await stack.groups()
        assert (first["count"], second["message"]) == (2, "Oops: no stock")

    with_stack(scenario)


def test_message_pattern_skips_blank_lines():
    pattern = message_pattern("\nno user 1")

    assert re.fullmatch(pattern, "\nno user 2\nmore")
    assert not re.fullmatch(pattern, "\nno stock")


@pytest.mark.parametrize("kind", [".string", "*errors.errorString"])
def test_plain_go_error_is_shown_without_type(with_stack, kind):
    async def scenario(stack):
        await stack.fail(kind, "card declined", "")
        [group] = await stack.groups()
        assert group["title"].startswith("Error in ")
        assert group["message"] == "card declined"

    with_stack(scenario)


def test_numeric_type_of_unanswered_call_is_named(with_stack):
    thrown = exception("23", "late", "TimeoutError: late\n    at f (node:timers:5:7)")
    url = ("url.full", "http://rates/"), ("http.request.method", "GET")
    call = span(1, 1, kind=SpanKind.CLIENT, error=True, attributes=url, events=thrown)

    async def scenario(stack):
        await stack.store.write(batch(of_service("web", call)))
        error = await ErrorDiagnoser(None, stack.store.reader).diagnose(call.trace_id)
        assert (error.caller, error.origin["message"]) == ("web", "TimeoutError: late")

    with_stack(scenario)
