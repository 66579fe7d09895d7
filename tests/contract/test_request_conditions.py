"""Differential test of the TraceQL for rejections against the model of a request."""

from itertools import product

from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.otlp import SpanKind
from zerostate.stack.selection.request_conditions import rejected
from zerostate.stack.selection.span_set import SpanSet
from zerostate.stack.traceql import parse
from zerostate.trace_analysis.reading.roles import rejection
from zerostate.trace_analysis.reading.tables import conventions as keys

_STATUSES = [
    *product(keys.HTTP_STATUS, (200, 399, 400, "404", 408, 429, 499, 500)),
    *product([keys.GRPC_CODE], range(17)),
    *product([keys.JSON_RPC_CODE], (-32700, -32603, -32601)),
    *product(["rpc.response.status_code"], (*keys.GRPC_STATUSES, "NotFound", "-32602")),
]
_NOT_FOUND = [(keys.JSON_RPC_CODE, -32002), ("rpc.response.status_code", "-32002")]
_ATTRIBUTES = [
    *((status,) for status in (*_STATUSES, *_NOT_FOUND)),
    *product(_NOT_FOUND, [("mcp.method.name", "resources/read")]),
]


def test_condition_selects_the_rejections_of_the_model(query_store):
    spans = []
    expected = set()
    for number, (attributes, error) in enumerate(
        product(_ATTRIBUTES, (False, True)), 1
    ):
        spans.append(
            span(number, 1, kind=SpanKind.SERVER, attributes=attributes, error=error)
        )
        if rejection(dict(attributes), has_error_status=error):
            expected.add(spans[-1].trace_id)
    selected = SpanSet(parse(f"{{ {rejected()} }}").root, (T0_NS, T0_NS + 10**9))

    page = query_store(
        [batch(of_service("api", *spans))],
        lambda reader: reader.find_spans(selected.newest(len(spans))),
    )

    assert {row.span.trace_id for row in page.spans} == expected
