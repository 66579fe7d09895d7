"""OTLP/HTTP export over real sockets to a scripted receiver."""

import socket
from time import monotonic

import pytest
import zstandard

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.export.fakes import LOGGER, Limits, destination, encode, put_all
from kit.export.receiver import (
    Drip,
    Hang,
    HangUp,
    Receiver,
    Reply,
    Reset,
    partial_success,
)
from zerostate import __version__
from zerostate.telemetry.export import (
    Compression,
    DestinationConfig,
    ExportPipeline,
    HttpTarget,
    RetryConfig,
    SpanLedger,
    datadog,
    new_relic,
)
from zerostate.telemetry.export.batch import (
    ExportSuccess,
    PermanentFailure,
    RetryableFailure,
)
from zerostate.telemetry.export.transports.http_connection import (
    MAX_BODY_BYTES,
    MAX_HEAD_BYTES,
)

IN_CHUNKS = (
    b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
    b"3;a=b\r\nabc\r\n0\r\nTrailer: x\r\n\r\n"
)
QUICK = RetryConfig(initial_s=0.001, max_s=0.001)
LONG_S = 20
SHORT_S = 0.1
SLACK_S = 1.5
"""Tolerance added to timeouts for a loaded machine."""


def pipeline_to(*configs: DestinationConfig) -> tuple[ExportPipeline, SpanLedger]:
    ledger = SpanLedger()
    return ExportPipeline(encode, list(configs), Limits(), ledger, LOGGER), ledger


def send_once(receiver: Receiver, body: bytes = b"x", timeout_s: float = LONG_S):
    transport = HttpTarget(url=receiver.url).open()
    try:
        return transport.send(transport.prepare(body), timeout_s)
    finally:
        transport.close()


def test_request_conforms_to_otlp() -> None:
    with Receiver() as receiver:
        target = HttpTarget(url=receiver.url + "?tenant=a", headers={"X-Key": "k"})
        transport = target.open()
        outcome = transport.send(transport.prepare(b"payload"), LONG_S)
        transport.close()

    [request] = receiver.requests
    assert outcome == ExportSuccess()
    assert request.path == "/v1/traces?tenant=a"
    assert request.body == b"payload"
    assert request.headers["content-type"] == "application/x-protobuf"
    assert request.headers["content-length"] == "7"
    assert request.headers["host"] == f"127.0.0.1:{receiver.port}"
    assert request.headers["x-key"] == "k"
    assert request.headers["user-agent"].startswith(
        f"zerostate-telemetry/{__version__} "
    )
    assert "content-encoding" not in request.headers


def test_user_agent_can_be_overridden() -> None:
    with Receiver() as receiver:
        transport = HttpTarget(url=receiver.url, headers={"user-agent": "shop"}).open()
        transport.send(b"x", LONG_S)
        transport.close()

    assert receiver.requests[0].headers["user-agent"] == "shop"


@pytest.mark.parametrize("compression", [Compression.GZIP, Compression.ZSTD])
def test_compressed_body_has_content_encoding(compression: Compression) -> None:
    body = b"span" * 1000
    with Receiver() as receiver:
        transport = HttpTarget(url=receiver.url, compression=compression).open()
        transport.send(transport.prepare(body), LONG_S)
        transport.close()

    [request] = receiver.requests
    assert request.headers["content-encoding"] == compression.value
    assert len(request.body) < len(body)
    if compression is Compression.GZIP:
        assert request.payload == body
    else:
        assert zstandard.ZstdDecompressor().decompress(request.body) == body


def test_connection_is_reused() -> None:
    with Receiver() as receiver:
        transport = HttpTarget(url=receiver.url).open()
        for _ in range(5):
            assert transport.send(b"x", LONG_S) == ExportSuccess()
        transport.close()

        assert receiver.connections == 1


def test_stale_connection_is_replaced_transparently() -> None:
    with Receiver(HangUp()) as receiver:
        transport = HttpTarget(url=receiver.url).open()
        outcomes = [transport.send(b"x", LONG_S) for _ in range(3)]
        transport.close()

        assert outcomes == [ExportSuccess()] * 3
        assert receiver.connections == 2


@pytest.mark.parametrize("status", [429, 502, 503, 504])
def test_transient_status_is_retryable(status: int) -> None:
    with Receiver(Reply(status, {"Retry-After": "7"})) as receiver:
        outcome = send_once(receiver)

    assert outcome == RetryableFailure(str(status), f"HTTP {status}", 7)


@pytest.mark.parametrize(
    ("content_type", "body", "outcome"),
    [
        ("text/html; charset=utf-8", b"\n<!DOCTYPE html>Sign in", RetryableFailure),
        ("text/html", b"", ExportSuccess),
        ("text/html", b"OK", ExportSuccess),
        ("text/plain", b"<accepted>", ExportSuccess),
        ("application/json", b"{}", ExportSuccess),
    ],
)
def test_success_status_is_no_delivery_only_with_a_web_page(
    content_type, body, outcome
):
    with Receiver(Reply(200, {"Content-Type": content_type}, body)) as receiver:
        assert type(send_once(receiver)) is outcome


@pytest.mark.parametrize("status", [301, 307, 400, 401, 403, 404, 413, 500, 501])
def test_other_statuses_and_redirects_are_permanent_failures(status: int) -> None:
    with Receiver(
        Reply(status, {"Location": f"http://{UNREACHABLE_ADDRESS}/"})
    ) as receiver:
        outcome = send_once(receiver)

        assert outcome == PermanentFailure(str(status), f"HTTP {status}")
        assert len(receiver.requests) == 1


@pytest.mark.parametrize("status", [200, 202, 204])
def test_any_2xx_status_is_success(status: int) -> None:
    with Receiver(Reply(status)) as receiver:
        assert send_once(receiver) == ExportSuccess()


def test_partial_success_is_parsed() -> None:
    with Receiver(partial_success(3, "too old")) as receiver:
        assert send_once(receiver) == ExportSuccess(3, "too old")


def test_connection_reset_is_retryable() -> None:
    with Receiver(Reset()) as receiver:
        outcome = send_once(receiver)

    assert isinstance(outcome, RetryableFailure)
    assert outcome.error_type == "connection"


def test_connection_refused_is_retryable() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    transport = HttpTarget(url=f"http://127.0.0.1:{port}/").open()

    outcome = transport.send(b"x", LONG_S)

    assert isinstance(outcome, RetryableFailure)
    assert outcome.error_type == "connection"


@pytest.mark.parametrize("reply", [Hang(), Drip()])
def test_send_times_out_on_stalled_response(reply) -> None:
    with Receiver(reply) as receiver:
        started = monotonic()
        outcome = send_once(receiver, timeout_s=SHORT_S)
        took_s = monotonic() - started

    assert isinstance(outcome, RetryableFailure)
    assert outcome.error_type == "timeout"
    assert took_s < SHORT_S + SLACK_S


def test_send_times_out_when_receiver_does_not_read() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/"
        transport = HttpTarget(url=url).open()
        outcome = transport.send(b"x" * 20_000_000, SHORT_S)
        transport.close()

    assert isinstance(outcome, RetryableFailure)
    assert outcome.error_type == "timeout"


@pytest.mark.parametrize(
    "response",
    [
        b"SSH-2.0-OpenSSH\r\n\r\n",
        b"HTTP/1.1 abc\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: x\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n-1\r\n",
        b"HTTP/1.1 200 OK\r\nX: " + b"x" * (2 * MAX_HEAD_BYTES),
    ],
)
def test_malformed_response_is_retryable(response: bytes) -> None:
    with Receiver(response) as receiver:
        outcome = send_once(receiver)

    assert isinstance(outcome, RetryableFailure)
    assert outcome.error_type == "connection"


@pytest.mark.parametrize(
    "response",
    [
        b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
        IN_CHUNKS,
        b"HTTP/1.1 200\r\nContent-Length: 0\r\n\r\n",
    ],
)
def test_interim_chunked_and_reasonless_responses_are_parsed(response: bytes) -> None:
    with Receiver(response) as receiver:
        transport = HttpTarget(url=receiver.url).open()
        assert transport.send(b"x", LONG_S) == ExportSuccess()
        assert transport.send(b"x", LONG_S) == ExportSuccess()
        transport.close()

        assert receiver.connections == 1


@pytest.mark.parametrize(
    "response",
    [
        b"HTTP/1.1 200 OK\r\nContent-Length: 999999999999\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nfffffff\r\n",
        b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n",
    ],
)
def test_oversized_response_body_is_truncated(response: bytes) -> None:
    with Receiver(response + b"x" * (4 * MAX_BODY_BYTES)) as receiver:
        transport = HttpTarget(url=receiver.url).open()
        assert transport.send(b"x", LONG_S) == ExportSuccess()
        assert transport.send(b"x", LONG_S) == ExportSuccess()
        transport.close()

        assert receiver.connections == 2


def test_all_spans_are_exported_after_retries() -> None:
    script = [Reset(), Reply(503, {"Retry-After": "0"}), Reply(429)]
    with Receiver(*script) as receiver:
        target = HttpTarget(url=receiver.url)
        pipeline, ledger = pipeline_to(destination(target, retry=QUICK))
        put_all(pipeline, ledger, range(600))

        assert pipeline.force_flush(LONG_S)
        assert pipeline.shutdown(LONG_S)

        at = ledger.snapshot().destinations["otlp"]
        assert (at.exported, at.dropped) == (600, {})
        assert len(receiver.requests) >= 5
        assert set(at.durations) == {"", "503", "connection", "429"}


@pytest.mark.parametrize("reply", [Hang(), Drip()])
def test_flush_and_shutdown_honour_timeouts_with_stalled_receiver(reply) -> None:
    with Receiver(*[reply] * 20) as receiver:
        pipeline, ledger = pipeline_to(destination(HttpTarget(url=receiver.url)))
        put_all(pipeline, ledger, range(1000))

        started = monotonic()
        assert not pipeline.force_flush(SHORT_S)
        flush_s = monotonic() - started
        started = monotonic()
        assert not pipeline.shutdown(SHORT_S)
        shutdown_s = monotonic() - started

        assert max(flush_s, shutdown_s) < SHORT_S + SLACK_S
        at = ledger.snapshot().destinations["otlp"]
        assert (at.queued, at.dropped) == (0, {"shutdown": 1000})
        for thread in pipeline._threads:
            assert thread.join(LONG_S)  # aborted rather than timed out


def test_shutdown_gives_up_early_on_unreachable_receiver() -> None:
    target = HttpTarget(url=f"http://{UNREACHABLE_ADDRESS}/v1/traces")
    pipeline, ledger = pipeline_to(destination(target, retry=QUICK))
    put_all(pipeline, ledger, range(1000))

    started = monotonic()
    assert not pipeline.shutdown(60)

    assert monotonic() - started < 10
    assert ledger.snapshot().destinations["otlp"].dropped == {"shutdown": 1000}


def test_vendor_presets_send_documented_headers() -> None:
    with Receiver() as dog, Receiver() as relic:
        pipeline, ledger = pipeline_to(
            datadog("dog-key", url=dog.url), new_relic("relic-key", url=relic.url)
        )
        put_all(pipeline, ledger, range(10))
        assert pipeline.force_flush(LONG_S)
        pipeline.shutdown(LONG_S)

    [to_dog], [to_relic] = dog.requests, relic.requests
    assert to_dog.headers["dd-api-key"] == "dog-key"
    assert to_dog.headers["compute_stats"] == "true"
    assert to_relic.headers["api-key"] == "relic-key"
    assert to_dog.payload == to_relic.payload == encode(range(10)).payload


def test_export_that_shutdown_interrupts_is_reported_as_timeout(caplog) -> None:
    with Receiver(Hang()) as receiver:
        pipeline, ledger = pipeline_to(destination(HttpTarget(url=receiver.url)))
        put_all(pipeline, ledger, range(3))
        pipeline.force_flush(0)
        assert receiver.wait_for_requests(1)

        assert not pipeline.shutdown(SHORT_S)
        assert all(thread.join(LONG_S) for thread in pipeline._threads)

    [failure] = [text for text in caplog.messages if "failed to export" in text]
    assert failure.endswith("no response before the shutdown timeout expired")
