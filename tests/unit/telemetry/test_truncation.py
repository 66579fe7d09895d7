"""Truncation of long values, and how it is reported on the span."""

import json

import pytest
from opentelemetry.trace import StatusCode

from zerostate.semconv.attributes import TRUNCATED
from zerostate.telemetry import TelemetryConfig, init_tracer, record_error
from zerostate.telemetry.export import DestinationConfig, FileTarget
from zerostate.telemetry.outcome import MAX_MESSAGE_CHARS
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.sanitising import SanitiseConfig
from zerostate.telemetry.sanitising.truncation import truncate_middle

LONG = "p" * 100_000
DEFAULT_CHARS = 16_384


@pytest.fixture
def export(tmp_path):
    """Return a function that exports one span and returns it with the handle's stats."""

    def run(write, **fields):
        path = tmp_path / "spans.jsonl"
        config = TelemetryConfig(
            service_name="shop",
            destinations=(
                DestinationConfig(name="file", target=FileTarget(path=str(path))),
            ),
            **fields,
        )
        with init_tracer(config) as telemetry:
            with telemetry.get_tracer("t").start_as_current_span("work") as span:
                write(span)
        (line,) = path.read_text().splitlines()
        (resource,) = json.loads(line)["resourceSpans"]
        return resource["scopeSpans"][0]["spans"][0], telemetry.stats()

    return run


def attributes(message):
    return {
        pair["key"]: next(iter(pair["value"].values()), None)
        for pair in message["attributes"]
    }


def listed(message):
    values = attributes(message).get(TRUNCATED, {"values": []})["values"]
    return [value["stringValue"] for value in values]


def set_long_ones(span):
    span.set_attribute("gen_ai.prompt", LONG)
    span.set_attribute("fine", "short")
    span.add_event("answer", {"gen_ai.completion": LONG})


def test_long_value_is_truncated_listed_and_counted(export):
    span, stats = export(set_long_ones)

    assert attributes(span)["gen_ai.prompt"] == LONG[:DEFAULT_CHARS]
    assert listed(span) == ["gen_ai.prompt"]
    assert listed(span["events"][0]) == ["gen_ai.completion"]
    assert stats.truncated_values == 2


@pytest.mark.parametrize(
    ("variables", "fields"),
    [
        ({"OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT": "1048576"}, {}),
        ({"OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT": "1048576"}, {}),
        ({}, {"limits": SpanLimits(max_value_chars=200_000)}),
        ({}, {"sanitising": SanitiseConfig(enabled=False)}),
        ({}, {"sanitising": SanitiseConfig(max_value_chars=100_000)}),
    ],
    ids=["variable", "span variable", "limits", "sanitising off", "sanitising"],
)
def test_configured_limit_overrides_default(export, monkeypatch, variables, fields):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)

    span, stats = export(set_long_ones, **fields)

    assert attributes(span)["gen_ai.prompt"] == LONG
    assert attributes(span["events"][0])["gen_ai.completion"] == LONG
    assert (listed(span), stats.truncated_values) == ([], 0)


def test_lower_limit_truncates_exactly(export, monkeypatch):
    monkeypatch.setenv("OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT", "5")

    span, stats = export(set_long_ones)

    assert attributes(span)["gen_ai.prompt"] == "ppppp"
    assert listed(span) == ["gen_ai.prompt"]
    assert stats.truncated_values == 2


def fail_deep_down(span):
    def fall(depth):
        if depth == 0:
            raise ValueError("the order has no customer")
        return rise(depth)

    def rise(depth):
        return fall(depth - 1)

    try:
        fall(200)
    except ValueError as exc:
        span.record_exception(exc)


@pytest.mark.parametrize("limit", [None, 4096])
def test_stack_trace_retains_head_and_tail(export, monkeypatch, limit):
    if limit:
        monkeypatch.setenv("OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT", str(limit))

    span, stats = export(fail_deep_down)

    (event,) = span["events"]
    text = attributes(event)["exception.stacktrace"]
    assert len(text) <= (limit or DEFAULT_CHARS)
    assert text.startswith("Traceback (most recent call last):\n")
    assert text.endswith("ValueError: the order has no customer\n")
    assert "characters left out" in text
    assert listed(event) == ["exception.stacktrace"]
    assert stats.truncated_values == 1


@pytest.mark.parametrize("chars", [0, 10, 255, 256, 300, 999])
@pytest.mark.parametrize("text", ["x" * 1000, "line\n" * 200, "x" * 999 + "\n"])
def test_truncate_middle_respects_limit(text, chars):
    truncated = truncate_middle(text, chars)

    assert len(truncated) <= chars
    assert text.endswith(truncated[len(truncated) // 2 + 30 :])


def test_secret_spanning_stack_trace_truncation_is_redacted(export):
    key = "-----BEGIN PRIVATE KEY-----\n" + "secretsecret\n" * 1500
    text = "frame\n" * 2000 + key + "-----END PRIVATE KEY-----\n" + "frame\n" * 100

    span, _ = export(lambda span: span.set_attribute("exception.stacktrace", text))

    assert "secret" not in attributes(span)["exception.stacktrace"]


def test_nested_truncation_is_reported(export):
    def write(span):
        span.set_attribute("embedding", [0.5] * 20_000)
        span.set_attribute("messages", [{"content": LONG}])
        span.set_attribute("body", LONG.encode())
        span.set_status(StatusCode.ERROR, LONG)

    span, stats = export(write)

    assert listed(span) == ["embedding", "messages", "body", "status.message"]
    assert stats.truncated_values == 4


def test_truncated_status_message_is_reported(export):
    span, _ = export(lambda span: record_error(span, ValueError("e" * 2000)))

    assert len(span["status"]["message"]) == MAX_MESSAGE_CHARS
    assert listed(span) == ["status.message"]


def test_truncation_is_counted_once_when_batch_is_split(tmp_path):
    target = FileTarget(path=str(tmp_path / "spans.jsonl"))
    destination = DestinationConfig(
        name="file",
        target=target,
        max_request_bytes=20 * DEFAULT_CHARS,
    )
    config = TelemetryConfig(service_name="shop", destinations=(destination,))
    with init_tracer(config) as telemetry:
        for _ in range(4):  # encoded together, then in halves, which do fit
            attributes = {f"k{number}": LONG for number in range(8)}
            telemetry.get_tracer("t").start_span("n", attributes=attributes).end()

    stats = telemetry.stats()
    assert stats.destinations["file"].exported == 4
    assert stats.truncated_values == 4 * 8
