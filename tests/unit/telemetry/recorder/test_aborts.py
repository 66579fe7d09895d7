"""Exceptions that are not errors, which fail only a request or job in progress."""

import asyncio

import pytest
from opentelemetry import trace
from opentelemetry.trace import SpanKind, StatusCode

HTTP = {"http.request.method": "GET"}


def ending(span):
    """Leave the outcome to the recorder; version 1.31 of the API would fail the span itself."""
    return trace.use_span(
        span, end_on_exit=True, record_exception=False, set_status_on_exception=False
    )


@pytest.mark.parametrize(
    ("kind", "attributes", "error", "is_failed"),
    [
        (SpanKind.SERVER, HTTP, SystemExit, True),
        (SpanKind.SERVER, HTTP, asyncio.CancelledError, True),
        (SpanKind.CONSUMER, {}, KeyboardInterrupt, True),
        (SpanKind.CONSUMER, {}, asyncio.CancelledError, True),
        (SpanKind.SERVER, HTTP | {"http.status_code": 200}, GeneratorExit, False),
        (SpanKind.SERVER, HTTP | {"url.scheme": "ws"}, GeneratorExit, False),
        (SpanKind.CONSUMER, {}, GeneratorExit, False),
        (SpanKind.SERVER, {"url.scheme": "ws"}, SystemExit, False),
        (SpanKind.SERVER, {"http.scheme": "wss"}, SystemExit, False),
        (SpanKind.SERVER, {"rpc.system": "grpc"}, asyncio.CancelledError, False),
        (SpanKind.CONSUMER, {"messaging.operation": "receive"}, SystemExit, False),
        (SpanKind.CLIENT, {}, KeyboardInterrupt, False),
    ],
)
def test_abort_fails_only_work_in_progress(
    recording, kind, attributes, error, is_failed
):
    span = recording.tracer.start_span("work", kind=kind, attributes=attributes)
    with pytest.raises(error), ending(span):
        raise error

    assert (recording.only.status.status_code is StatusCode.ERROR) == is_failed
    assert len(recording.only.events) == is_failed


@pytest.mark.parametrize(
    ("other", "is_failed"), [(asyncio.CancelledError, False), (SystemExit, True)]
)
def test_group_fails_an_rpc_unless_it_has_only_cancellations(
    recording, other, is_failed
):
    span = recording.tracer.start_span("call", kind=SpanKind.SERVER)
    with pytest.raises(BaseExceptionGroup), ending(span):
        raise BaseExceptionGroup("stop", [asyncio.CancelledError(), other()])

    assert (recording.only.status.status_code is StatusCode.ERROR) == is_failed


def test_request_whose_block_is_collected_before_a_response_has_failed(recording):
    span = recording.tracer.start_span("GET", kind=SpanKind.SERVER, attributes=HTTP)
    block = ending(span)
    block.__enter__()
    del block

    assert recording.only.status.description == "aborted without a response"


def test_job_that_starts_while_a_stop_is_handled_has_not_failed(recording):
    try:
        raise KeyboardInterrupt
    except KeyboardInterrupt:
        recording.tracer.start_span("drain", kind=SpanKind.CONSUMER).end()

    assert recording.only.status.is_unset


def test_job_that_an_event_loop_finishes_after_a_stop_has_not_failed(recording):
    span = recording.tracer.start_span("drain", kind=SpanKind.CONSUMER)

    async def finish():
        span.end()

    try:
        raise KeyboardInterrupt
    except KeyboardInterrupt:
        with pytest.raises(StopIteration):
            finish().send(None)

    assert recording.only.status.is_unset
