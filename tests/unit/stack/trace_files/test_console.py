"""The output of the OpenTelemetry SDK's console exporter."""

import io
import re
import textwrap
from dataclasses import replace

import pytest
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.common.trace_encoder import encode_spans
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import ConsoleSpanExporter

from zerostate.errors import TraceFileError
from zerostate.stack.otlp import decode_protobuf
from zerostate.stack.trace_files import read_trace_file

_START_NS = 1_700_000_000_123_456_000


def _recorded():
    tracer = TracerProvider(shutdown_on_exit=False).get_tracer("")
    state = trace.TraceState([("a", "1"), ("ot", "th:8")])
    remote = trace.SpanContext(7, 9, True, trace.TraceFlags(1), state)  # is_remote
    attributes = {"text": "é\n{", "flag": True, "count": 3, "ratio": 0.5, "ids": [1, 2]}
    span = tracer.start_span(
        "chat",
        trace.set_span_in_context(trace.NonRecordingSpan(remote)),
        trace.SpanKind.CLIENT,
        attributes,
        [trace.Link(trace.SpanContext(5, 6, is_remote=False), {"why": "retry"})],
        _START_NS,
    )
    span.add_event("token", {"index": 1}, _START_NS + 1_000)
    span.set_status(trace.StatusCode.ERROR, "refused")
    span.end(_START_NS + 5_000)
    return span


def _printed(span):
    output = io.StringIO()
    ConsoleSpanExporter(out=output).export([span])
    return output.getvalue()


def _spans(batches):
    return [
        (group.resource, replace(each, flags=0, links=[e.span_id for e in each.links]))
        for batch in batches
        for group in batch.resource_spans
        for scope in group.scope_spans
        for each in scope.spans
    ]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize(
    "layout",
    ["{0}{0}", "Starting\n{0}done: {{1}}\n{0}", '{0}{{\n    "body": "a"\n}}\n{0}Bye'],
)
def test_spans_equal_those_of_the_sdks_otlp_encoder(layout, encoding):
    span = _recorded()
    content = layout.format(_printed(span)).replace("\n", "\r\n").encode(encoding)

    portions = list(read_trace_file(io.BytesIO(content)))

    expected = decode_protobuf(encode_spans([span]).SerializeToString()).batch
    assert _spans(each.batch for each in portions) == _spans([expected] * 2)
    assert any(each.left_out for each in portions) is (layout != "{0}{0}")


_WHITESPACE_CHANGES = {
    "trailing spaces": lambda text: text.replace("\n", "  \n"),
    "padded to the terminal": lambda text: "\r\n".join(
        line.ljust(120) for line in text.splitlines()
    ),
    "trailing tabs": lambda text: text.replace("\n", "\t\n"),
    "tabs": lambda text: text.replace("    ", "\t"),
    "no indentation": lambda text: text.replace("    ", ""),
    "indented block": lambda text: textwrap.indent(text, "    "),
    "blank lines": lambda text: "\n" + text.replace("\n", "\n\n"),
    "CR": lambda text: text.replace("\n", "\r"),
    "CR CR LF": lambda text: text.replace("\n", "\r\r\n"),
    "one line": lambda text: re.sub(r"\s+", " ", text),
    "no space after colons": lambda text: text.replace('": ', '":'),
    "no-break spaces": lambda text: text.replace("  ", "\xa0 "),
    "trailing no-break spaces": lambda text: text.replace("\n", "\xa0\n"),
    "concatenated files": lambda text: text.replace("\n{", "\n\ufeff{"),
}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize("layout", ["{0}{0}", 'Starting "shop\n{0}done\n{0}'])
@pytest.mark.parametrize("change", _WHITESPACE_CHANGES)
def test_spans_are_read_despite_changed_whitespace(change, layout, encoding):
    span = _recorded()
    text = _WHITESPACE_CHANGES[change](layout.format(_printed(span)))

    portions = list(read_trace_file(io.BytesIO(text.encode(encoding))))

    expected = decode_protobuf(encode_spans([span]).SerializeToString()).batch
    assert _spans(each.batch for each in portions) == _spans([expected] * 2)
    assert any(each.left_out for each in portions) is (layout != "{0}{0}")


def test_whitespace_within_strings_is_preserved():
    text = _printed(_recorded()).replace("    ", "\xa0")
    text = text.replace('"chat"', '"a\\"\xa0 b "')

    [(_, span)] = _spans(e.batch for e in read_trace_file(io.BytesIO(text.encode())))

    assert span.name == 'a"\xa0 b '


def test_invalid_timestamp_is_an_error():
    content = _printed(_recorded()).replace("2023-11", "2023-13").encode()

    with pytest.raises(TraceFileError, match="start_time: invalid timestamp"):
        list(read_trace_file(io.BytesIO(content)))


def test_span_that_a_crash_cut_off_is_skipped():
    text = _printed(_recorded())

    portions = list(read_trace_file(io.BytesIO((text + text[:200] + text).encode())))

    assert len(_spans(each.batch for each in portions)) == 2
    assert sum(each.left_out for each in portions) == 1
