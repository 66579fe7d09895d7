"""Format detection and decoding for JSON trace documents."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from msgspec import Raw

from zerostate.errors import TraceFileError
from zerostate.stack.otlp import DecodedRequest, TraceBatch, logs_from_json
from zerostate.stack.otlp.json_codec.json_decode import decode_json_objects
from zerostate.stack.otlp.json_codec.json_fields import JsonObject, as_list, field
from zerostate.stack.otlp.json_codec.metric_json import metrics_from_document
from zerostate.stack.trace_files.console import is_console_span, request_of
from zerostate.stack.trace_files.grafana import upgrade_resource_spans
from zerostate.stack.trace_files.jaeger import decode_jaeger
from zerostate.stack.trace_files.splitting import split_document
from zerostate.stack.trace_files.zipkin import decode_zipkin
from zerostate.stack.trace_files.zipkin_parts import merge_parts
from zerostate.trace_analysis.reading.log_fields import level_of
from zerostate.trace_analysis.reading.log_messages import message_field
from zerostate.trace_analysis.reading.tables.log_conventions import TIME_FIELDS

OTLP_JSON: Final = "OTLP JSON"
OTLP_PROTOBUF: Final = "OTLP protobuf"
JAEGER_JSON: Final = "Jaeger JSON"
ZIPKIN_JSON: Final = "Zipkin JSON"
CONSOLE_JSON: Final = "Python console exporter"

JSON_DECODER: Final = json.JSONDecoder(strict=False)
"""Raw newlines in strings are invalid JSON, but scripts emit them and they are unambiguous."""

_CHUNK_SIZE: Final = 1_000
"""Number of resources or Zipkin spans to decode at a time, which limits memory usage."""

_MAX_NAMED_KEYS: Final = 5


@dataclass(frozen=True, slots=True)
class Portion:
    """A batch of spans read from a file, with the number of skipped items and the reason."""

    format: str
    batch: TraceBatch
    left_out: int = 0
    because: str = ""
    what: str = "span"
    """Singular noun for the skipped items."""
    logs: bytes = b""
    """The skipped request in protobuf if it contains logs, for callers that import them."""
    metrics: bytes = b""
    """Like `logs`, for metrics."""
    notes: tuple[str, ...] = ()
    """The assumptions with which the file has been read."""


NO_SPANS: Final = TraceBatch((), b"", 0)


def read_document(document: object) -> Iterator[Portion]:
    """Yield the spans of a JSON document, which is parsed or a `large_document`, in batches.

    Raises:
        TraceFileError: The format is not recognised. The message describes the content.
        OtlpDecodeError: The format is recognised but the document is malformed.
    """
    if isinstance(document, Raw):
        yield from _read_parts(document)
    elif not isinstance(document, list):
        yield from _read_object(document)
    elif _is_zipkin(document[:1]):
        yield from map(_zipkin, _chunks(merge_parts(document)))
    else:
        for element in document:
            # Zipkin's search API returns a list of traces.
            if isinstance(element, list) and (not element or _is_zipkin(element[:1])):
                yield _zipkin(merge_parts(element))
            else:
                yield from _read_object(element)


def _read_parts(document: Raw) -> Iterator[Portion]:
    is_zipkin = None
    for part in _parsed_parts(document):
        if is_zipkin is None:
            is_zipkin = isinstance(part, list) and _is_zipkin(part[:1])
        if is_zipkin and isinstance(part, list):
            # Unlike the first part, the others may start with a malformed span.
            yield _zipkin(merge_parts(part))
        else:
            yield from read_document(part)


def _parsed_parts(document: Raw) -> Iterator[object]:
    try:
        for part in split_document(document):
            yield JSON_DECODER.decode(part.decode())
    except (ValueError, RecursionError) as error:
        raise TraceFileError(f"invalid JSON: {error}") from error


def _read_object(document: object) -> Iterator[Portion]:
    if not isinstance(document, dict):
        raise TraceFileError(
            f"expected a JSON object with traces, got {str(document)[:40]!r}"
        )
    if not document:
        return
    if is_log_record(document):
        # Its fields may resemble those of a span.
        raise TraceFileError("expected traces, got a log record")
    if _is_zipkin([document]):
        yield _zipkin([document])
    elif is_console_span(document):
        yield portion_of(CONSOLE_JSON, decode_json_objects([request_of(document)]))
    elif (request := _otlp_request(document)) is not None:
        for part in _chunks(as_list(request, "resourceSpans")):
            groups = list(map(upgrade_resource_spans, part))
            decoded = decode_json_objects([{"resourceSpans": groups}])
            yield portion_of(OTLP_JSON, decoded)
    elif (traces := _jaeger_traces(document)) is not None:
        for trace in traces:
            yield portion_of(JAEGER_JSON, decode_jaeger(trace))
    else:
        yield _other_signal(document)


def is_log_record(fields: Mapping[str, object]) -> bool:
    """Return whether an object has a level, and a message or a time."""
    has_time = any(each.path[0] in fields for each in TIME_FIELDS)
    return bool((has_time or message_field(fields)) and level_of(fields))


def _other_signal(document: JsonObject) -> Portion:
    if field(document, "resourceLogs") is not None:
        logs = logs_from_json(json.dumps(document).encode(), observed_ns=0)
        return Portion(OTLP_JSON, NO_SPANS, 1, "logs, not spans", "request", logs)
    if field(document, "resourceMetrics") is not None:
        metrics, reason = metrics_from_document(document), "metrics, not spans"
        return Portion(OTLP_JSON, NO_SPANS, 1, reason, "request", metrics=metrics)
    if "resourceProfiles" in document:
        return Portion(OTLP_JSON, NO_SPANS, 1, "profiles, not spans", "request")
    raise _unknown_format_error(document)


def _otlp_request(document: JsonObject) -> JsonObject | None:
    """Return the object that contains ``resourceSpans``, or None."""
    # Jaeger's v3 API and Tempo use an envelope; Tempo's v1 API and Grafana name the
    # list `batches`.
    for owner in (document, document.get("result"), document.get("trace")):
        if isinstance(owner, dict):
            for key in ("resourceSpans", "batches"):
                groups = field(owner, key)
                if isinstance(groups, list):
                    return {"resourceSpans": groups}
    return None


def _jaeger_traces(document: JsonObject) -> list[JsonObject] | None:
    """Return the traces of a Jaeger API response, UI export or single trace, or None."""
    data = document.get("data")
    traces = data if isinstance(data, list) else [document]
    are_traces = all(isinstance(trace, dict) and "spans" in trace for trace in traces)
    return traces if are_traces else None


def _chunks(items: list[object]) -> Iterator[list[object]]:
    return (
        items[start : start + _CHUNK_SIZE]
        for start in range(0, len(items), _CHUNK_SIZE)
    )


def _is_zipkin(spans: list[object]) -> bool:
    return any(
        isinstance(span, dict)
        and {"traceId", "id"} <= span.keys()
        and not is_log_record(span)
        for span in spans
    )


def _zipkin(spans: list[object]) -> Portion:
    return portion_of(ZIPKIN_JSON, decode_zipkin(spans))


def portion_of(name: str, decoded: DecodedRequest) -> Portion:
    return Portion(
        name, decoded.batch, decoded.rejected_spans, decoded.rejected_because
    )


def _unknown_format_error(document: JsonObject) -> TraceFileError:
    if errors := document.get("errors") or document.get("error"):
        return TraceFileError(
            f"file contains an error response instead of traces: {errors!s:.200}"
        )
    keys = ", ".join(map(repr, list(document)[:_MAX_NAMED_KEYS]))
    return TraceFileError(
        f"expected OTLP, Jaeger or Zipkin JSON, got an object with keys {keys}"
    )
