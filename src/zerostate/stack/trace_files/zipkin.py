"""Decoder for Zipkin v2 JSON.

The mapping is the inverse of OpenTelemetry's Zipkin exporter. A server span that shares
its client's span id is left unchanged; the query API disambiguates the two.
"""

import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import (
    AnyValue,
    Attributes,
    DecodedRequest,
    Event,
    Resource,
    ResourceSpans,
    Scope,
    ScopeSpans,
    Span,
    SpanKind,
    Status,
    StatusCode,
    encode_protobuf,
)
from zerostate.stack.otlp.json_codec.json_fields import (
    UINT64_MAX,
    JsonObject,
    as_int,
    as_list,
    as_object,
    as_text,
    field,
    to_text,
)
from zerostate.stack.otlp.validation import SpanValidator, valid_text
from zerostate.stack.trace_files.hex_ids import span_id, trace_id
from zerostate.stack.trace_files.scope_tags import SCOPE_KEYS, scope_of
from zerostate.units import NS_PER_US

_MAX_US: Final = UINT64_MAX // NS_PER_US
_MAX_PORT: Final = 65_535
_KINDS: Final = {kind.name: int(kind) for kind in SpanKind}
_CODES: Final = {code.name: int(code) for code in StatusCode}
_NUMBER: Final = re.compile(r"-?[0-9]{1,19}(\.[0-9]+)?")
_FIELD_KEYS: Final = {"error", "otel.status_code", *SCOPE_KEYS}


def decode_zipkin(
    raw_spans: Iterable[object], *, parses_tags: bool = False
) -> DecodedRequest:
    """Decode Zipkin spans of any number of traces, skipping and counting malformed ones.

    With `parses_tags`, a tag that looks like a number or a boolean gets that type.
    """
    validator = SpanValidator()
    spans: defaultdict[tuple[str, Scope], list[Span]] = defaultdict(list)
    for raw in raw_spans:
        try:
            owner = as_object(raw, "span")
            service = as_text(_endpoint(owner, "localEndpoint"), "serviceName")
            tags = _tags(owner)
            span = _span(owner, tags, _typed if parses_tags else str)
        except OtlpDecodeError as error:
            validator.reject(str(error))
            continue
        if validator.accept_span(span.trace_id, span.span_id, span.parent_span_id):
            spans[service, scope_of(tags)].append(span)
    resource_spans = tuple(
        ResourceSpans(
            Resource((("service.name", service),) if service else ()),
            (ScopeSpans(scope, tuple(members)),),
        )
        for (service, scope), members in spans.items()
    )
    return validator.request(
        resource_spans, encode_protobuf(resource_spans), has_content=True
    )


def _tags(owner: JsonObject) -> Mapping[str, str]:
    tags = as_object(field(owner, "tags"), "tags")
    # The specification requires strings, but Zipkin's server also accepts numbers.
    return {
        valid_text(key): json.dumps(value)
        if isinstance(value, int | float)
        else to_text("" if value is None else value, key)
        for key, value in tags.items()
    }


def _typed(text: str) -> AnyValue:
    if match := _NUMBER.fullmatch(text):
        number = float(text) if match[1] else int(text)
        return number if match[1] or -(2**63) <= number < 2**63 else text
    return {"true": True, "false": False}.get(text, text)


def _span(
    owner: JsonObject, tags: Mapping[str, str], convert: Callable[[str], AnyValue]
) -> Span:
    start_us = as_int(owner, "timestamp", 0, _MAX_US)
    if not start_us:
        raise OtlpDecodeError("timestamp: missing")
    endpoints = (
        *_address(_endpoint(owner, "localEndpoint"), "network.local"),
        *_peer(_endpoint(owner, "remoteEndpoint")),
    )
    return Span(
        trace_id=trace_id(owner, "traceId"),
        span_id=span_id(owner, "id"),
        parent_span_id=span_id(owner, "parentId"),
        name=as_text(owner, "name"),
        kind=_KINDS.get(as_text(owner, "kind").upper(), int(SpanKind.INTERNAL)),
        start_ns=start_us * NS_PER_US,
        end_ns=min(start_us + as_int(owner, "duration", 0, _MAX_US), _MAX_US)
        * NS_PER_US,
        attributes=(
            *(
                (key, convert(value))
                for key, value in tags.items()
                if key not in _FIELD_KEYS
            ),
            # Exporters derive the endpoints from tags, and send both.
            *((key, value) for key, value in endpoints if key not in tags),
        ),
        events=tuple(
            Event(
                as_int(annotation, "timestamp", 0, _MAX_US) * NS_PER_US,
                as_text(annotation, "value"),
            )
            for raw in as_list(owner, "annotations")
            for annotation in [as_object(raw, "annotations")]
        ),
        status=_status(tags),
    )


def _status(tags: Mapping[str, str]) -> Status:
    """Return the status. Any ``error`` tag other than "false" marks an error."""
    error = tags.get("error")
    code = _CODES.get(tags.get("otel.status_code", "").upper(), 0)
    if error is None or error == "false":
        return Status(code=code)
    return Status("" if error == "true" else error, int(StatusCode.ERROR))


def _endpoint(owner: JsonObject, key: str) -> JsonObject:
    return as_object(field(owner, key), key)


def _peer(endpoint: JsonObject) -> Attributes:
    name = as_text(endpoint, "serviceName")
    named = (("peer.service", name),) if name else ()
    return (*named, *_address(endpoint, "network.peer"))


def _address(endpoint: JsonObject, prefix: str) -> Attributes:
    address = as_text(endpoint, "ipv4") or as_text(endpoint, "ipv6")
    port = as_int(endpoint, "port", 0, _MAX_PORT)
    return (
        *(((f"{prefix}.address", address),) if address else ()),
        *(((f"{prefix}.port", port),) if port else ()),
    )
