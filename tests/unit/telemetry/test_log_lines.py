"""`JsonLineFormatter`."""

import json
import logging
from collections import OrderedDict
from datetime import UTC, datetime

import pytest

from zerostate.errors import PeerLostError
from zerostate.telemetry.bound_ids import bind_ids
from zerostate.telemetry.helper import TraceHelper
from zerostate.telemetry.log_lines import (
    MAX_DEPTH,
    MAX_ITEMS,
    MAX_STACK_CHARS,
    MAX_TEXT_CHARS,
    JsonLineFormatter,
)
from zerostate.telemetry.sanitising import SanitiseConfig, build_sanitiser
from zerostate.testing import SpanRecorder


class Unprintable:
    def __repr__(self):
        raise RuntimeError("no")


def record(message="hello", *args, exc=None, **extra):
    exc_info = (type(exc), exc, exc.__traceback__) if exc else None
    log_record = logging.LogRecord(
        "shop", logging.WARNING, "f.py", 1, message, args, exc_info
    )
    log_record.created = datetime(2026, 11, 22, 9, 0, 0, 1234, UTC).timestamp()
    vars(log_record).update(extra)
    return log_record


def entry(log_record, **settings):
    formatter = JsonLineFormatter(service="shop", **settings)
    line = formatter.format(log_record)
    assert "\n" not in line
    return json.loads(line)


def test_message_comes_from_the_records_own_method():
    class Braces(logging.LogRecord):
        def getMessage(self):  # noqa: N802  # overrides
            return self.msg.format(*self.args)

    paid = Braces("shop", logging.INFO, "f.py", 1, "paid {} of {}", (3, 4), None)
    assert entry(paid)["message"] == "paid 3 of 4"
    paid.args = (3,)
    assert entry(paid)["message"].startswith("paid {} of {}")


def test_line_outside_span_has_base_fields():
    assert list(entry(record("paid %d of %s", 3, "ten")).items()) == [
        ("timestamp", "2026-11-22T09:00:00.001234Z"),
        ("level", "warning"),
        ("logger", "shop"),
        ("message", "paid 3 of ten"),
        ("service", "shop"),
    ]


@pytest.mark.parametrize("is_sampled", [True, False])
def test_line_inside_span_has_ids_regardless_of_sampling(is_sampled):
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.sampling import ALWAYS_OFF, ALWAYS_ON

    provider = TracerProvider(
        sampler=ALWAYS_ON if is_sampled else ALWAYS_OFF, shutdown_on_exit=False
    )
    with TraceHelper("shop", provider=provider).start_span("order") as span:
        parsed = entry(record())

    context = span.get_span_context()
    assert parsed["trace_id"] == f"{context.trace_id:032x}"
    assert parsed["span_id"] == f"{context.span_id:016x}"
    assert parsed["trace_sampled"] is is_sampled


def test_line_includes_bound_constant_and_call_fields():
    with bind_ids(task_id="t", peer_id="p"):
        parsed = entry(record(amount=7), fields={"service.version": "1.2"})

    assert parsed["task.id"] == "t"
    assert parsed["peer.id"] == "p"
    assert parsed["service.version"] == "1.2"
    assert parsed["amount"] == 7


def test_repeated_id_is_not_duplicated():
    with bind_ids(task_id="t"):
        parsed = entry(record(**{"task.id": "t"}))

    assert parsed["task.id"] == "t"
    assert "field.task.id" not in parsed


def test_call_fields_cannot_override_reserved_fields():
    with bind_ids(task_id="t"):
        parsed = entry(
            record(**{"trace_id": "0", "service": "bank", "task.id": "u", "stack": "s"})
        )

    assert "trace_id" not in parsed
    assert (parsed["service"], parsed["task.id"]) == ("shop", "t")
    assert parsed["field.trace_id"] == "0"
    assert parsed["field.service"] == "bank"
    assert parsed["field.task.id"] == "u"
    assert parsed["field.stack"] == "s"


def raised(exc):
    try:
        raise exc
    except Exception as caught:  # noqa: BLE001  # whatever a test gives
        return caught


def test_exception_is_structured_with_error_type():
    parsed = entry(record(exc=raised(PeerLostError("gone"))))

    assert parsed["error.type"] == "peer_lost"
    exception = parsed["exception"]
    assert exception["type"] == "zerostate.errors.PeerLostError"
    assert exception["message"] == "gone"
    assert exception["stacktrace"].startswith("Traceback")
    assert exception["stacktrace"].endswith("PeerLostError: gone\n")


def test_exception_group_reports_first_failure_and_lists_all():
    group = ExceptionGroup("two", [PeerLostError("gone"), KeyError("x")])
    parsed = entry(record(exc=raised(group)))

    assert parsed["error.type"] == "peer_lost"
    assert [inner["type"] for inner in parsed["exception"]["exceptions"]] == [
        "zerostate.errors.PeerLostError",
        "KeyError",
    ]


def test_long_stack_trace_retains_tail():
    parsed = entry(record(exc=raised(ValueError("x" * 100_000))))

    stack = parsed["exception"]["stacktrace"]
    assert stack.endswith("x\n")
    assert len(stack) < MAX_STACK_CHARS + 100
    assert len(parsed["exception"]["message"]) == 1024


def test_stack_info_is_included():
    log_record = record()
    log_record.stack_info = "Stack (most recent call last):\n  here"

    assert entry(log_record)["stack"] == "Stack (most recent call last):\n  here"


@pytest.mark.parametrize(
    ("value", "written"),
    [
        (None, None),
        (True, True),
        (2**63, 2**63),
        (2**64, "<integer of 65 bits>"),
        (10**5000, "<integer of 16610 bits>"),
        (1.5, 1.5),
        (float("nan"), "nan"),
        (float("-inf"), "-inf"),
        ("\ud800 \u2028 \x00", "\ud800 \u2028 \x00"),
        ("x" * 9000, "x" * MAX_TEXT_CHARS + "… (9000 characters)"),
        (b"\x01\xff", "0x01ff"),
        (b"a" * 100, "0x" + "61" * 64 + "… (100 bytes)"),
        ((1, {2}), [1, [2]]),
        (OrderedDict({1: {"a": b"b"}}), {"1": {"a": "0x62"}}),
        (list(range(100)), list(range(MAX_ITEMS))),
        (datetime(2026, 1, 1, tzinfo=UTC), repr(datetime(2026, 1, 1, tzinfo=UTC))),
        (Unprintable(), "<Unprintable; reading it raised RuntimeError>"),
    ],
    ids=lambda value: type(value).__name__,
)
def test_any_value_is_serialised(value, written):
    parsed = entry(record(value=value))

    assert parsed.get("value") == written


def test_cyclic_value_is_limited_in_depth():
    cycle = {}
    cycle["again"] = cycle

    parsed = entry(record(value=cycle))["value"]
    for _ in range(MAX_DEPTH - 1):
        parsed = parsed["again"]
    assert isinstance(parsed["again"], str)


@pytest.mark.parametrize(
    ("log_record", "message", "failures"),
    [
        (record("%d apples", "three"), "%d apples ('three',)", 1),
        (record("%s", Unprintable()), "%s <tuple; reading it raised RuntimeError>", 2),
        (record(Unprintable()), "<Unprintable; reading it raised RuntimeError>", 1),
        (record({"a": 1}), "{'a': 1}", 0),
    ],
    ids=["wrong placeholder", "unprintable argument", "unprintable", "no text"],
)
def test_unformattable_message_is_described_and_counted(log_record, message, failures):
    formatter = JsonLineFormatter(service="shop")

    assert json.loads(formatter.format(log_record))["message"] == message
    assert formatter.failed_values == failures


def test_unformattable_record_yields_fallback_line():
    log_record = record()
    formatter = JsonLineFormatter(service="shop", fields={"x": object()})  # not text

    parsed = json.loads(formatter.format(log_record))

    assert parsed["message"] == "[failed to format log record: TypeError]"
    assert formatter.failed_values == 1


def test_sanitiser_receives_every_value_with_its_name():
    seen = {}

    def sanitise(key, value):
        seen[key] = value
        if key == "password":
            return None
        return value.replace("s3cret", "***") if isinstance(value, str) else value

    with bind_ids(task_id="s3cret-task"):
        parsed = entry(
            record(
                "login with %s",
                "s3cret",
                exc=raised(ValueError("bad s3cret")),
                password="s3cret",
                request={"headers": ["s3cret"], "size": 3},
            ),
            sanitise=sanitise,
        )

    assert "s3cret" not in json.dumps(parsed)
    assert "password" not in parsed
    assert parsed["message"] == "login with ***"
    assert parsed["exception"]["message"] == "bad ***"
    assert parsed["task.id"] == "***-task"
    assert seen["request.headers"] == "s3cret"
    assert seen["request.size"] == 3
    assert {"message", "exception.message", "exception.stacktrace"} <= seen.keys()


def test_sanitiser_exception_removes_value_and_is_counted():
    def sanitise(key, value):
        raise RuntimeError(key)

    formatter = JsonLineFormatter(service="shop", sanitise=sanitise)
    parsed = json.loads(formatter.format(record("s3cret", key="s3cret")))

    assert parsed["message"] == parsed["key"] == "[removed: the sanitiser failed]"
    assert formatter.failed_values == 2


def test_dropped_message_is_marked_removed():
    assert entry(record(), sanitise=lambda *_: None)["message"] == "[removed]"


def test_sanitiser_may_return_sequence():
    parsed = entry(record(a=1), sanitise=lambda _, value: (value, b"x"))

    assert parsed["a"] == [1, "0x78"]


def test_formatting_does_not_modify_span():
    recorder = SpanRecorder()
    with TraceHelper("shop", provider=recorder.provider).start_span("order"):
        entry(record(a=1))

    assert recorder.named("order").attributes == {}


def test_colour_codes_hide_no_secret_in_fields_or_exceptions():
    text = "token\x1b[0m=\x1b[35mhunter2"

    def sanitise(_key, value):
        return value.replace("token=hunter2", "[redacted]")

    logged = record(text, exc=ValueError(text), output={"lines": [text]})

    assert "hunter2" not in str(entry(logged, sanitise=sanitise))


def test_message_that_is_an_object_is_converted_as_logging_does():
    assert entry(record(ValueError("no %s"), "card"))["message"] == "no card"


@pytest.mark.parametrize(
    "fields",
    [
        {"api_key": "hunter2"},
        {"note": "postgres://shop:hunter2@db/shop"},
        {"env": [{"name": "DB_PASSWORD", "value": "hunter2"}]},
        {"key": "DB_PASSWORD", "value": "hunter2"},
        {"login": {"password": {"old": "hunter2"}}},
        {"form": {"csrftoken": "hunter2"}},
        {"command": ["db", "--password", "hunter2"]},
        {"headers": [("Authorization", "Token hunter2")]},
        {"body": b"password=hunter2"},
    ],
)
def test_secret_in_field_is_redacted_by_default(fields):
    line = json.dumps(entry(record(**fields)))

    assert "[redacted]" in line
    assert "hunter2" not in line
    assert b"hunter2".hex() not in line


def test_configured_action_of_a_secret_field_applies():
    config = SanitiseConfig(attributes={"api_key": "hash", "user.token": "keep"})
    fields = {"api_key": "hunter2", "user": {"token": "shown"}}

    line = entry(record(**fields), sanitise=build_sanitiser(config))

    assert line["api_key"] not in ("hunter2", "[redacted]")
    assert line["user"] == {"token": "shown"}


def test_disabled_sanitiser_leaves_secrets():
    sanitise = build_sanitiser(SanitiseConfig(enabled=False))

    assert entry(record(password="a"), sanitise=sanitise)["password"] == "a"


def test_redacted_stack_trace_retains_its_end():
    error = ValueError(f"{'x' * MAX_STACK_CHARS} password=hunter2 last")

    stack = entry(record(exc=error))["exception"]["stacktrace"]

    assert stack.endswith("password=[redacted] last\n")
