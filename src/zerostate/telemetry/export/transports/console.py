"""Console exporter that writes spans to standard output."""

import json
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from time import gmtime, strftime
from typing import Any, Final, final

from typing_extensions import override

from zerostate.telemetry.export.batch import (
    ExportSuccess,
    Outcome,
    PermanentFailure,
    Target,
    Transport,
)
from zerostate.telemetry.export.otlp_json import document

COMPONENT_TYPE: Final = "console_span_exporter"
"""Value of ``otel.component.type``, modelled on those in the semantic conventions."""

_KINDS: Final = ("INTERNAL", "INTERNAL", "SERVER", "CLIENT", "PRODUCER", "CONSUMER")
"""Span kinds indexed by OTLP enum value; unspecified is treated as internal."""

_STATUS_CODES: Final = ("UNSET", "OK", "ERROR")
_NS_PER_US: Final = 1000
_US_PER_S: Final = 1_000_000

_Json = Mapping[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsoleTarget(Target):
    """Target that writes to standard output.

    Each span is an indented JSON document in the format of the OpenTelemetry SDK for
    Python.
    """

    is_otlp: bool = False
    """Whether to write OTLP/JSON instead, one request per line."""

    @property
    @override
    def component_type(self) -> str:
        return COMPONENT_TYPE

    @property
    @override
    def server(self) -> tuple[str, int]:
        return "", 0

    @override
    def open(self) -> Transport:
        """Return a transport that writes to the current ``sys.stdout``."""
        return _ConsoleTransport(_request if self.is_otlp else _spans)


@final
class _ConsoleTransport(Transport):
    def __init__(self, prepare: Callable[[bytes], bytes]) -> None:
        self._prepare = prepare

    @override
    def prepare(self, payload: bytes) -> bytes:
        return self._prepare(payload)

    @override
    def send(self, body: bytes, timeout_s: float) -> Outcome:
        try:
            sys.stdout.write(body.decode("ascii"))
            sys.stdout.flush()
        except (OSError, ValueError, AttributeError) as error:
            # Broken, closed or missing (None): retrying would not help.
            return PermanentFailure("stdout", str(error))
        return ExportSuccess()

    @override
    def abort(self) -> None:
        """Do nothing: a write cannot be interrupted."""

    @override
    def close(self) -> None:
        """Do nothing: standard output belongs to the application."""

    @override
    def detach_after_fork(self) -> None:
        """Do nothing: the child shares standard output."""


def _request(request: bytes) -> bytes:
    # ASCII only, because standard output may have any encoding.
    return json.dumps(document(request), separators=(",", ":")).encode("ascii") + b"\n"


def _spans(request: bytes) -> bytes:
    documents = [
        json.dumps(
            _span(span, resource_spans.get("resource", {}), resource_spans), indent=4
        )
        for resource_spans in document(request).get("resourceSpans", ())
        for scope in resource_spans.get("scopeSpans", ())
        for span in scope.get("spans", ())
    ]
    return "".join(f"{text}\n" for text in documents).encode("ascii")


def _span(span: _Json, resource: _Json, resource_spans: _Json) -> _Json:
    otlp_status = span.get("status", {})
    status = {"status_code": _STATUS_CODES[otlp_status.get("code", 0)]}
    if "message" in otlp_status:
        status["description"] = otlp_status["message"]
    parent = span.get("parentSpanId")
    return {
        "name": span.get("name", ""),
        "context": _context(span),
        "kind": f"SpanKind.{_KINDS[span.get('kind', 0)]}",
        "parent_id": f"0x{parent}" if parent else None,
        "start_time": _time(span.get("startTimeUnixNano", "0")),
        "end_time": _time(span.get("endTimeUnixNano", "0")),
        "status": status,
        "attributes": _attributes(span),
        "events": [
            {
                "name": event.get("name", ""),
                "timestamp": _time(event.get("timeUnixNano", "0")),
                "attributes": _attributes(event),
            }
            for event in span.get("events", ())
        ],
        "links": [
            {"context": _context(link), "attributes": _attributes(link)}
            for link in span.get("links", ())
        ],
        "resource": {
            "attributes": _attributes(resource),
            "schema_url": resource_spans.get("schemaUrl", ""),
        },
    }


def _context(span_or_link: _Json) -> _Json:
    pairs = (
        pair.partition("=") for pair in span_or_link.get("traceState", "").split(",")
    )
    state = [f"{{key={key}, value={value}}}" for key, _, value in pairs if key]
    return {
        "trace_id": f"0x{span_or_link.get('traceId', '')}",
        "span_id": f"0x{span_or_link.get('spanId', '')}",
        "trace_state": str(state),
    }


def _time(ns: str) -> str:
    seconds, us = divmod(int(ns) // _NS_PER_US, _US_PER_S)
    return f"{strftime('%Y-%m-%dT%H:%M:%S', gmtime(seconds))}.{us:06}Z"


def _attributes(message: _Json) -> _Json:
    return _mapping(message.get("attributes", ()))


def _mapping(pairs: Sequence[_Json]) -> _Json:
    return {pair.get("key", ""): _value(pair.get("value", {})) for pair in pairs}


def _value(value: _Json) -> object:
    for kind, inner in value.items():
        match kind:
            case "intValue":
                return int(inner)
            case "arrayValue":
                return [_value(item) for item in inner.get("values", ())]
            case "kvlistValue":
                return _mapping(inner.get("values", ()))
            case _:
                return inner
    return None
