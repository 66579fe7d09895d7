"""Endpoints of the trace view: a columnar outline, with span details loaded on demand."""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from itertools import repeat
from operator import eq
from typing import final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import InvalidQueryError, TraceNotFoundError
from zerostate.semconv.attributes import PEER_SHARES_SPANS
from zerostate.stack.api.jaeger.otlp_json import traces_to_otlp
from zerostate.stack.api.native.trace.conversation import (
    MAX_MESSAGE_LOGS,
    conversation_json,
)
from zerostate.stack.api.native.trace.messages import traced_messages
from zerostate.stack.api.native.trace.outline_columns import outline_columns
from zerostate.stack.api.native.trace.span_summaries import (
    MAX_SUMMARISED_SPANS,
    summary_fields,
)
from zerostate.stack.api.native.trace.trace_schemas import (
    AttributeValues,
    Mentions,
    OutlineSummaries,
    TraceExistence,
)
from zerostate.stack.api.params import bounded, get_param, parse_span_id
from zerostate.stack.api.responses import (
    build_in_thread,
    columnar_response,
    lazy_response,
    v3_errors,
)
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.store import Reader, Trace
from zerostate.stack.store.context.result_memory import TooManySpansError
from zerostate.stack.store.model.logs import LogPage, LogQuery, LogReader
from zerostate.stack.traceql.syntax import Attribute, Scope, TextSearch
from zerostate.trace_analysis.reading.partial_traces import is_partial


@final
class OutlinesApi:
    """``/api/zs/traces/{trace_id}/…``, with errors in the v3 envelope.

    A trace of 50,000 spans is about 40 MB as OTLP, and takes a second to encode and
    another to parse. The outline omits attributes and is a tenth of the size.
    """

    def __init__(self, reader: Reader, logs: LogReader | None = None) -> None:
        self._reader = reader
        self._logs = logs

    def routes(self) -> list[BaseRoute]:
        endpoints = {
            "exists": self._exists,
            "outline": self._outline,
            "spans/{span_id}": self._spans,
            "conversation": self._conversation,
            "messages": self._messages,
            "mentions": self._mentions,
            "values": self._values,
        }
        return [
            Route(f"/api/zs/traces/{{trace_id}}/{path}", v3_errors(handler))
            for path, handler in endpoints.items()
        ]

    async def _exists(self, request: Request) -> Response:
        """Answer without an error status, which a browser would log for every word that is no id."""
        try:
            trace_id = await self._trace_id(request)
        except InvalidQueryError as error:
            if not error.candidates:
                raise
            return lazy_response(TraceExistence(exists=True))
        spans, _ = await self._reader.outline_with_states(trace_id)
        return lazy_response(TraceExistence(exists=len(spans) > 0))

    async def _outline(self, request: Request) -> Response:
        trace_id = await self._trace_id(request)
        spans, states = await self._reader.outline_with_states(trace_id)
        if not len(spans):
            raise TraceNotFoundError("No traces found")
        unshared = await self._unshared_parents(trace_id, spans)
        trace = None
        if len(spans) <= MAX_SUMMARISED_SPANS:
            # The outline must load even if the attributes exceed the size limit of a result.
            with suppress(TooManySpansError):
                trace = await self._reader.trace(trace_id)
        omitted = OutlineSummaries(summariesOmitted=True)
        if trace is None and await self._is_partial(trace_id, spans):
            omitted["isPartial"] = True

        def respond() -> Response:
            summaries = summary_fields(trace) if trace else omitted
            outline = outline_columns(trace_id, spans, summaries.get("duplicates", {}))
            if states:
                outline["states"] = states
            if unshared:
                outline["unshared"] = unshared
            return columnar_response({**outline, **summaries})

        return await build_in_thread(respond)

    async def _is_partial(self, trace_id: bytes, spans: pa.Table) -> bool:
        """Return whether the last span is marked. The root may be that of another SDK."""
        rows = await self._reader.spans(trace_id, spans["stored_id"][-1].as_py())
        return any(is_partial(row.span.trace_state) for row in rows)

    async def _unshared_parents(self, trace_id: bytes, spans: pa.Table) -> list[str]:
        """Return the ids of the missing parents that a peer does not return to a requester."""
        handlers = spans.filter(pc.starts_with(spans["name"], "p2p."))
        missing = set(handlers["parent_id"].to_pylist()) - {b""}
        if missing:
            missing -= set(spans["span_id"].to_pylist())
        if not missing:
            return []
        flag = Attribute(Scope.SPAN, PEER_SHARES_SPANS)
        outlines = await self._reader.outlines(trace_id, flag)
        unshared = {span.parent_id for span in outlines if span.value == "false"}
        return sorted(span_id.hex() for span_id in unshared & missing)

    async def _spans(self, request: Request) -> Response:
        trace_id = await self._trace_id(request)
        span_id = parse_span_id("spanId", request.path_params["span_id"])
        spans = await self._reader.spans(trace_id, span_id)
        if not spans:
            raise TraceNotFoundError("span not found")
        return lazy_response(traces_to_otlp([Trace(trace_id, spans)]))

    async def _conversation(self, request: Request) -> Response:
        trace_id = await self._trace_id(request)
        param = get_param(request.query_params, "spanId")
        span_id = parse_span_id(*param) if param else b""
        if span_id:
            rows = await self._reader.spans(trace_id, span_id)
        else:
            rows = trace.spans if (trace := await self._reader.trace(trace_id)) else ()
        if not rows:
            raise TraceNotFoundError("No traces found")
        query = LogQuery(trace_id=trace_id, span_id=span_id, limit=MAX_MESSAGE_LOGS)
        query = replace(query, oldest_first=True)
        page = await self._logs.find(query) if self._logs else LogPage(())
        return lazy_response(await asyncio.to_thread(conversation_json, rows, page))

    async def _messages(self, request: Request) -> Response:
        trace = await self._reader.trace(await self._trace_id(request))
        if trace is None:
            raise TraceNotFoundError("No traces found")
        return lazy_response(await traced_messages(self._reader, trace))

    async def _mentions(self, request: Request) -> Response:
        text = _required(request, "text")
        trace_id = await self._trace_id(request)
        ids, labels = await self._reader.span_labels(trace_id, TextSearch(text))
        is_match = np.fromiter(map(eq, labels, repeat("true")), bool, len(labels))
        matches = np.frombuffer(ids, np.uint64)[is_match]
        return columnar_response(Mentions(spanIds=matches.tobytes().hex()))

    async def _values(self, request: Request) -> Response:
        field = _attribute(_required(request, "of"))
        trace_id = await self._trace_id(request)
        ids, labels = await self._reader.span_labels(trace_id, field)

        def respond() -> Response:
            values, indices = _dictionary_encode(labels)
            return columnar_response(
                AttributeValues(spanIds=ids.hex(), values=values, value=indices)
            )

        return await build_in_thread(respond)

    async def _trace_id(self, request: Request) -> bytes:
        text = request.path_params["trace_id"]
        return await find_trace_id(self._reader, "traceId", text)


def _required(request: Request, name: str) -> str:
    if not (text := request.query_params.get(name)):
        raise InvalidQueryError(f"parameter '{name}' is required")
    return bounded(name, text)


def _attribute(text: str) -> Attribute:
    """Return the attribute for an optionally scoped name, which may contain any character."""
    scope, _, name = text.partition(".")
    if name and scope in (Scope.SPAN, Scope.RESOURCE):
        return Attribute(Scope(scope), name)
    return Attribute(Scope.ANY, text)


def _dictionary_encode(values: Iterable[object]) -> tuple[list[object], list[int]]:
    index_of: dict[object, int] = {}
    indices = [index_of.setdefault(value, len(index_of)) for value in values]
    return list(index_of), indices
