"""The critical path as the stack answers it."""

import asyncio

from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, span_id, trace_id
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import MemoryStore

_HEX1 = trace_id(1).hex()


def _answer(trace, *groups):
    store = MemoryStore()
    asyncio.run(store.write(batch(*groups)))
    client = AppClient(Starlette(routes=query_routes(store.reader)))
    return client.get(f"/api/zs/traces/{trace}/critical-path")


def _times(segment, offset_ms=0):
    start, end, offset = (
        int(segment[key])
        for key in ("startTimeUnixNano", "endTimeUnixNano", "clockOffsetNano")
    )
    assert offset == offset_ms * MS_NS
    return (start - T0_NS) // MS_NS, (end - T0_NS) // MS_NS


def test_each_segment_names_its_span_and_its_time():
    page = span(1, 1, duration_ms=100)
    query = span(1, 2, parent=1, start_ms=-40, duration_ms=50)
    found = _answer(_HEX1[-3:], of_service("web", page), of_service("db", query)).json()

    assert found["traceId"] == _HEX1
    first, second, last = found["segments"]
    assert [one["spanId"] for one in (first, second, last)] == [
        span_id(number).hex() for number in (1, 2, 1)
    ]
    assert [_times(first), _times(second, 65), _times(last)] == [
        (0, 25),
        (25, 75),
        (75, 100),
    ]


def test_a_server_span_with_its_clients_id_has_a_share_of_its_own():
    call = span(1, 1, duration_ms=100, kind=SpanKind.CLIENT)
    serve = span(1, 1, start_ms=10, duration_ms=50, kind=SpanKind.SERVER)
    found = _answer(_HEX1, of_service("web", call), of_service("db", serve)).json()

    ids = [one["spanId"] for one in found["segments"]]
    assert len(ids) == 3
    assert len(set(ids)) == 2


def test_a_trace_that_is_not_stored_is_not_found():
    found = _answer("77", of_service("web", span(1, 1)))

    assert found.status_code == 404
    assert found.json()["error"]["message"] == "No traces found"
