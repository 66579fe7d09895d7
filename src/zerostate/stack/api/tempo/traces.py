"""Tempo's trace-by-id endpoints."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Final, final

from google.protobuf.wrappers_pb2 import BytesValue
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import TraceNotFoundError
from zerostate.stack.api.jaeger.large_traces import LargeTrace, load_trace
from zerostate.stack.api.jaeger.otlp_json import regrouped
from zerostate.stack.api.paged_responses import (
    convert_pages,
    paged_response,
    streamed_response,
)
from zerostate.stack.api.responses import HEADERS, build_in_thread, lazy_response
from zerostate.stack.api.tempo.errors import text_errors
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.otlp import (
    Resource,
    ResourceSpans,
    ScopeSpans,
    Span,
    encode_protobuf,
    protobuf_json,
)
from zerostate.stack.store import Reader, Trace, separate_shared_ids

PROTOBUF: Final = "application/protobuf"

_BATCH_SPANS: Final = 32
"""Spans converted to JSON at a time."""


@final
class TracesApi:
    """``/api/traces/{trace_id}`` and its v2 form, which wraps the trace in an envelope.

    ``start`` and ``end`` are ignored: the complete trace is always returned.
    """

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/traces/{trace_id}", text_errors(partial(self._trace, False))),
            Route("/api/v2/traces/{trace_id}", text_errors(partial(self._trace, True))),
        ]

    async def _trace(self, is_wrapped: bool, request: Request) -> Response:  # noqa: FBT001 - bound by position
        trace_id = await find_trace_id(
            self._reader, "traceID", request.path_params["trace_id"]
        )
        trace = await load_trace(self._reader, trace_id)
        if trace is None:
            raise TraceNotFoundError("trace not found")
        is_protobuf = PROTOBUF in request.headers.get("accept", "")
        encode = partial(_protobuf, is_wrapped=is_wrapped)
        if isinstance(trace, LargeTrace):
            pages = trace.pages(unique_ids=True)
            if is_protobuf:
                # Decoders merge concatenated messages.
                return await streamed_response(convert_pages(pages, encode), PROTOBUF)
            groups = convert_pages(pages, _json_groups)
            return await paged_response(_envelope(groups, is_wrapped=is_wrapped))
        spans = trace.spans

        def build() -> Response:
            # Grafana draws one bar per span id.
            unique = Trace(trace_id, separate_shared_ids(spans))
            if is_protobuf:
                return Response(encode(unique), headers=HEADERS, media_type=PROTOBUF)
            return lazy_response(_envelope(_json_groups(unique), is_wrapped=is_wrapped))

        return await build_in_thread(build)


def _envelope(groups: object, *, is_wrapped: bool) -> dict[str, object]:
    return {"trace": {"resourceSpans": groups}} if is_wrapped else {"batches": groups}


def _json_groups(trace: Trace) -> Iterator[dict[str, object]]:
    return map(_lazy_json, regrouped(trace))


def _lazy_json(group: ResourceSpans) -> dict[str, object]:
    without_spans = tuple(replace(scope, spans=()) for scope in group.scope_spans)
    [content] = protobuf_json([replace(group, scope_spans=without_spans)])[
        "resourceSpans"
    ]
    scopes = (
        header | {"spans": _json_spans(scope.spans)}
        for header, scope in zip(content["scopeSpans"], group.scope_spans, strict=True)
    )
    return {**content, "scopeSpans": scopes}


def _json_spans(spans: tuple[Span, ...]) -> Iterator[object]:
    for offset in range(0, len(spans), _BATCH_SPANS):
        scope = ScopeSpans(spans=spans[offset : offset + _BATCH_SPANS])
        [content] = protobuf_json([ResourceSpans(Resource(), (scope,))])[
            "resourceSpans"
        ]
        yield from content["scopeSpans"][0]["spans"]


def _protobuf(trace: Trace, *, is_wrapped: bool) -> bytes:
    body = encode_protobuf(regrouped(trace))
    if is_wrapped:
        # Field 1 of ``TraceByIDResponse``: an embedded message is encoded like bytes.
        body = BytesValue(value=body).SerializeToString()
    return body
