"""Changes that span processors make through the SDK's private fields are exported."""

import pytest
from opentelemetry.attributes import BoundedAttributes
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from opentelemetry.sdk.trace import Event, SpanProcessor
from opentelemetry.sdk.util.instrumentation import InstrumentationScope
from opentelemetry.trace import Link, SpanContext, SpanKind, Status, StatusCode

from zerostate.semconv.attributes import TRUNCATED
from zerostate.telemetry.recorder.encode import SpanEncoder
from zerostate.telemetry.recorder.limits import SpanLimits

LINKED = SpanContext(7, 8, True)


class Rewriter(SpanProcessor):
    """Processor that calls `rewrite` on each span in the given hook."""

    def __init__(self, hook, rewrite):
        setattr(self, hook, lambda span, *_: rewrite(span))


def exported(recording, count_truncated=None):
    encoded = SpanEncoder({}, count_truncated=count_truncated).encode(recording.spans)
    assert encoded.skipped_spans == 0
    (resource,) = ExportTraceServiceRequest.FromString(encoded.payload).resource_spans
    (scope,) = resource.scope_spans
    (span,) = scope.spans
    return scope.scope, span


def attributes(message):
    values = {}
    for pair in message.attributes:
        kind = pair.value.WhichOneof("value")
        values[pair.key] = getattr(pair.value, kind) if kind else None
    return values


def record(recording):
    span = recording.tracer.start_span("GET /users/7", kind=SpanKind.SERVER)
    span.set_attributes({"user": "ada", "size": 7, "tags": ["a", "b"]})
    span.add_event("login", {"user": "ada"}, 5)
    span.add_link(LINKED, {"user": "ada"})
    span.set_status(StatusCode.ERROR, "ada is not allowed")
    span.end()


def replace_attributes(span):
    span._attributes = {"user": "***", "size": 7, "tags": ("a", "b")}


def replace_bounded_attributes(span):
    kept = {key: value for key, value in span.attributes.items() if key != "user"}
    span._attributes = BoundedAttributes(attributes={"user": "***", **kept})


def write_to_the_attributes(span):
    span._attributes["user"] = "***"


def write_to_the_dictionary_inside(span):
    span._attributes._dict["user"] = "***"


@pytest.mark.parametrize(
    "redact",
    [
        replace_attributes,
        replace_bounded_attributes,
        write_to_the_attributes,
        write_to_the_dictionary_inside,
    ],
    ids=lambda redact: redact.__name__,
)
@pytest.mark.parametrize("hook", ["on_end", "_on_ending"])
def test_attributes_are_redacted(recording, hook, redact):
    recording.provider.add_span_processor(Rewriter(hook, redact))

    record(recording)

    _, span = exported(recording)
    assert span.name == "GET /users/7"
    values = attributes(span)
    assert (values["user"], values["size"], len(values)) == ("***", 7, 3)
    assert [item.string_value for item in values["tags"].values] == ["a", "b"]


def remove(span):
    del span._attributes["user"]
    span._attributes.pop("size")


@pytest.mark.parametrize("hook", ["on_end", "_on_ending"])
def test_attributes_are_removed(recording, hook):
    recording.provider.add_span_processor(Rewriter(hook, remove))

    record(recording)

    assert list(attributes(exported(recording)[1])) == ["tags"]


def rewrite_all(span):
    span._name = "GET /users/{id}"
    span._kind = SpanKind.CLIENT
    span._start_time, span._end_time = 1, 2
    span._status = Status(StatusCode.ERROR, "not allowed")
    span._events = [
        Event(event.name, {**event.attributes, "user": "***"}, event.timestamp)
        for event in span.events
    ]
    span._links = [Link(link.context, {"user": "***"}) for link in span.links]
    span._parent = SpanContext(1, 2, True)
    span._instrumentation_scope = InstrumentationScope("theirs", "2")


@pytest.mark.parametrize("hook", ["on_end", "_on_ending"])
def test_all_other_fields_can_be_rewritten(recording, hook):
    recording.provider.add_span_processor(Rewriter(hook, rewrite_all))

    record(recording)

    scope, span = exported(recording)
    assert (scope.name, scope.version) == ("theirs", "2")
    assert span.name == "GET /users/{id}"
    assert span.kind == SpanKind.CLIENT.value + 1
    assert (span.start_time_unix_nano, span.end_time_unix_nano) == (1, 2)
    assert span.status.message == "not allowed"
    assert span.parent_span_id == (2).to_bytes(8, "big")
    assert "ada" not in str([*span.events, *span.links])
    assert (span.events[0].name, span.events[0].time_unix_nano) == ("login", 5)


def write_to_events(span):
    for event in span._events:
        event._name = "renamed"
        event._attributes = {"user": "***"}


def test_events_are_rewritten_in_place(recording):
    recording.provider.add_span_processor(Rewriter("on_end", write_to_events))

    record(recording)

    (event,) = exported(recording)[1].events
    assert (event.name, attributes(event)) == ("renamed", {"user": "***"})


def use_the_api(span):
    assert span.is_recording()
    span.update_name("renamed")
    span.set_attribute("user", "***")
    span.set_attributes({"took_ns": span.end_time - span.start_time})
    span.add_event("ending")
    span.set_status(StatusCode.OK)


def test_span_is_writable_through_api_in_on_ending(recording, caplog):
    recording.provider.add_span_processor(Rewriter("_on_ending", use_the_api))

    record(recording)

    _, span = exported(recording)
    assert span.name == "renamed"
    assert attributes(span)["user"] == "***"
    assert (
        attributes(span)["took_ns"]
        == recording.only.end_time - span.start_time_unix_nano
    )
    assert [event.name for event in span.events] == ["login", "ending"]
    assert not recording.only.is_recording()
    recording.only.set_attribute("late", 1)
    assert "late" not in recording.only.attributes
    assert len(caplog.records) == 1


def do_not_sample(span):
    context = span.context
    span._context = SpanContext(
        context.trace_id, context.span_id, is_remote=False, trace_flags=0
    )


@pytest.mark.parametrize("hook", ["on_start", "_on_ending", "on_end"])
def test_clearing_sampled_flag_prevents_export(recording, hook):
    recording.provider.add_span_processor(Rewriter(hook, do_not_sample))

    record(recording)

    assert recording.spans == []
    assert recording.ledger.snapshot().ended == 1


def test_live_span_can_be_rewritten_in_on_start(recording):
    def rewrite(span):
        assert (span._name, span._kind) == ("GET /users/7", SpanKind.SERVER)
        span._name = "renamed"
        span._attributes["from"] = "start"
        assert "from" in span._attributes
        assert len(span._attributes) == 1

    recording.provider.add_span_processor(Rewriter("on_start", rewrite))

    record(recording)

    _, span = exported(recording)
    assert span.name == "renamed"
    assert attributes(span)["from"] == "start"


def test_no_op_processor_does_not_change_export(make_recording):
    limits = SpanLimits(max_value_chars=2, max_detail_chars=2, max_attributes=3)
    results = []
    for processors in ([SpanProcessor()], []):
        recording = make_recording(limits)
        for processor in processors:
            recording.provider.add_span_processor(processor)
        record(recording)
        cuts = []
        _, span = exported(recording, cuts.append)
        span.trace_id = span.span_id = b""
        span.start_time_unix_nano = span.end_time_unix_nano = 0
        results.append((span, cuts))

    assert results[0] == results[1]
    assert attributes(results[0][0])[TRUNCATED]


def leave_garbage(span):
    span._attributes = {"user": object(), "size": 7}
    span._events = 7
    span._name = None


def test_invalid_processor_changes_do_not_lose_span(recording, caplog):
    recording.provider.add_span_processor(Rewriter("on_end", leave_garbage))

    record(recording)

    assert attributes(exported(recording)[1]) == {"user": None, "size": 7}
    # Old versions of the OpenTelemetry API log their own warning about the None value.
    assert [entry.name for entry in caplog.records].count("test.recorder") == 1
