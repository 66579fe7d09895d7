"""Fast conversion of OTLP/JSON trace requests, as SDKs write them, to protobuf.

The schema rejects all other spellings and everything that needs repair, and leaves
them to `json_decode`.
"""

from typing import Annotated, Final

import msgspec

from zerostate.stack.otlp.json_codec.json_fields import UINT32_MAX
from zerostate.stack.otlp.wire_encode import encode_request

_Uint32 = Annotated[int, msgspec.Meta(ge=0, le=UINT32_MAX)]
_Enum = Annotated[int, msgspec.Meta(ge=0, le=127)]


class _Message(msgspec.Struct, rename="camel", forbid_unknown_fields=True, gc=False):
    """Base of the messages. An unknown field may be the snake_case name of a known one."""


class _AnyValue(_Message):
    string_value: str | None = None
    bool_value: bool | None = None
    int_value: int | str | None = None
    double_value: float | None = None
    array_value: "_ArrayValue | None" = None
    kvlist_value: "_KeyValueList | None" = None
    bytes_value: bytes | None = None


class _KeyValue(_Message):
    key: str
    value: _AnyValue


class _ArrayValue(_Message):
    values: tuple[_AnyValue, ...] = ()


class _KeyValueList(_Message):
    values: tuple[_KeyValue, ...] = ()


class _WithAttributes(_Message, kw_only=True):
    attributes: tuple[msgspec.Raw, ...] = ()
    dropped_attributes_count: _Uint32 = 0


class _Event(_WithAttributes):
    time_unix_nano: int | str = 0
    name: str = ""


class _Link(_WithAttributes):
    trace_id: str
    span_id: str
    trace_state: str | None = None
    flags: _Uint32 = 0


class _Status(_Message):
    message: str | None = None
    code: _Enum = 0


class _Span(_WithAttributes):
    trace_id: str
    span_id: str
    start_time_unix_nano: int | str
    end_time_unix_nano: int | str
    trace_state: str | None = None
    parent_span_id: str | None = None
    flags: _Uint32 = 0
    name: str = ""
    kind: _Enum = 0
    events: tuple[_Event, ...] = ()
    dropped_events_count: _Uint32 = 0
    links: tuple[_Link, ...] = ()
    dropped_links_count: _Uint32 = 0
    status: _Status = msgspec.field(default_factory=_Status)


class _Scope(_WithAttributes):
    name: str | None = None
    version: str | None = None


class _ScopeSpans(_Message):
    scope: _Scope = msgspec.field(default_factory=_Scope)
    spans: tuple[_Span, ...] = ()
    schema_url: str | None = None


class _Resource(_WithAttributes):
    schema_url: str | None = None
    """Ignored: not an OTLP field, but a copy of the one in `_ResourceSpans`."""


class _ResourceSpans(_Message):
    resource: _Resource = msgspec.field(default_factory=_Resource)
    scope_spans: tuple[_ScopeSpans, ...] = ()
    schema_url: str | None = None


class _Request(_Message):
    resource_spans: tuple[_ResourceSpans, ...]


_DECODER: Final = msgspec.json.Decoder(_Request)
_ATTRIBUTE_DECODER: Final = msgspec.json.Decoder(_KeyValue)


def transcode_json(body: bytes) -> bytes | None:
    """Return ``decode_json(body).batch.payload``, or None if only `decode_json` can tell.

    A result has at least one span, and no span was rejected.
    """
    try:
        groups = _DECODER.decode(body).resource_spans
        if any(scope.spans for group in groups for scope in group.scope_spans):
            return encode_request(groups, _ATTRIBUTE_DECODER.decode)
    except (msgspec.MsgspecError, ValueError, RecursionError):
        pass
    return None
