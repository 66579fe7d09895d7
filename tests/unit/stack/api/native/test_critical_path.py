"""Tests for the critical path endpoint."""

from dataclasses import replace

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, span_id, trace_id
from kit.stack.temp_store import query_client
from zerostate.stack.otlp import SpanKind

_HEX1 = trace_id(1).hex()


def _get(trace, *groups):
    client = query_client(batch(*groups))
    return client.get(f"/api/zs/traces/{trace}/critical-path")


def _times(segment, offset_ms=0):
    start, end, offset = (
        int(segment[key])
        for key in ("startTimeUnixNano", "endTimeUnixNano", "clockOffsetNano")
    )
    assert offset == offset_ms * MS_NS
    return (start - T0_NS) // MS_NS, (end - T0_NS) // MS_NS


def test_segments_have_span_id_times_and_clock_offset():
    page = span(1, 1, duration_ms=100)
    query = span(1, 2, parent=1, start_ms=-40, duration_ms=50)
    body = _get(_HEX1[-3:], of_service("web", page), of_service("db", query)).json()

    assert body["traceId"] == _HEX1
    first, second, last = body["segments"]
    assert [segment["spanId"] for segment in (first, second, last)] == [
        span_id(number).hex() for number in (1, 2, 1)
    ]
    assert [_times(first), _times(second, 65), _times(last)] == [
        (0, 25),
        (25, 75),
        (75, 100),
    ]


def test_server_span_with_shared_id_has_separate_segment():
    call = span(1, 1, duration_ms=100, kind=SpanKind.CLIENT)
    serve = span(1, 1, start_ms=10, duration_ms=50, kind=SpanKind.SERVER)
    body = _get(_HEX1, of_service("web", call), of_service("db", serve)).json()

    ids = [segment["spanId"] for segment in body["segments"]]
    assert len(ids) == 3
    assert len(set(ids)) == 2


def test_unknown_trace_is_404():
    response = _get("77", of_service("web", span(1, 1)))

    assert response.status_code == 404
    assert response.json()["error"]["message"] == "No traces found"


def test_execution_of_task_is_on_path():
    requester = of_service("alice", span(1, 1, "task.run", duration_ms=100))
    executor = of_service(
        "bob",
        span(1, 2, "p2p.handle", parent=1, start_ms=10, duration_ms=80),
        span(1, 3, "task.transfer.input", parent=2, start_ms=10, duration_ms=10),
        span(1, 4, "execution.task", parent=1, start_ms=20, duration_ms=60),
    )

    segments = _get(_HEX1, requester, executor).json()["segments"]

    assert [int(each["spanId"], 16) for each in segments] == [1, 3, 4, 2, 1]


def test_spans_without_end_time_last_until_their_children_end():
    spans = of_service(
        "agent",
        replace(span(1, 1, "workflow"), end_ns=0),
        replace(span(1, 2, "step", parent=1, start_ms=1), end_ns=0),
        span(1, 3, "ask", parent=2, start_ms=2, duration_ms=90),
        span(1, 4, "save", parent=1, start_ms=97, duration_ms=3),
    )
    client = query_client(batch(spans))

    path = client.get("/api/zs/traces/1/critical-path?form=columns").json()
    outline = client.get("/api/zs/traces/1/outline").json()

    assert path["summary"]["spanId"] == span_id(3).hex()
    assert path["summary"]["pathDuration"] == 100 * MS_NS
    assert outline["unfinishedNs"] == {"0": 100 * MS_NS, "1": 91 * MS_NS}


def test_instantaneous_producer_is_not_unfinished():
    send = span(1, 1, duration_ms=0, kind=SpanKind.PRODUCER)
    receive = span(1, 2, parent=1, start_ms=50, kind=SpanKind.CONSUMER)
    client = query_client(batch(of_service("web", send, receive)))

    assert "unfinishedNs" not in client.get("/api/zs/traces/1/outline").json()


def test_server_of_unfinished_call_has_no_clock_skew():
    call = replace(span(1, 1, kind=SpanKind.CLIENT), end_ns=0)
    serve = span(1, 2, parent=1, start_ms=300, duration_ms=50, kind=SpanKind.SERVER)

    body = _get(_HEX1, of_service("web", call), of_service("db", serve)).json()

    assert list(map(_times, body["segments"])) == [(0, 300), (300, 350)]
