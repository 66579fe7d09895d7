"""OTLP/gRPC over real sockets."""

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from time import monotonic

import grpc
import pytest
from google.protobuf.any_pb2 import Any
from google.protobuf.duration_pb2 import Duration
from google.rpc.error_details_pb2 import RetryInfo
from google.rpc.status_pb2 import Status
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceResponse,
)

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.export.certificates import make_certificates
from kit.export.fakes import LOGGER, Limits, destination, encode, put_all
from kit.export.grpc_service import Service, serving
from zerostate import __version__
from zerostate.telemetry.export import (
    Compression,
    ExportPipeline,
    GrpcTarget,
    HttpTarget,
    RetryConfig,
    SpanLedger,
    TlsConfig,
)
from zerostate.telemetry.export.batch import (
    ExportSuccess,
    PermanentFailure,
    RetryableFailure,
)

LONG_S = 20


def send_once(url: str, timeout_s: float = LONG_S, **settings):
    transport = GrpcTarget(url=url, **settings).open()
    try:
        return transport.send(transport.prepare(b"payload"), timeout_s)
    finally:
        transport.close()


def retry_info(seconds: int) -> tuple[tuple[str, bytes], ...]:
    detail = Any()
    detail.Pack(RetryInfo(retry_delay=Duration(seconds=seconds)))
    status = Status(code=8, message="busy", details=[detail])
    return (("grpc-status-details-bin", status.SerializeToString()),)


@pytest.mark.parametrize("compression", [Compression.NONE, Compression.GZIP])
def test_request_includes_metadata(compression: Compression) -> None:
    service = Service()
    with serving(service) as url:
        outcome = send_once(url, headers={"X-Key": "k"}, compression=compression)

    assert outcome == ExportSuccess()
    assert service.bodies == [b"payload"]
    assert service.metadata[0]["x-key"] == "k"
    ours = f"zerostate-telemetry/{__version__} "
    assert service.metadata[0]["user-agent"].startswith(ours)


@pytest.mark.parametrize("form", ["dns:///{}", "dns:{}", "ipv4:{}"])
def test_grpc_target_name_is_supported(form: str) -> None:
    service = Service()
    with serving(service) as url:
        target = form.format(url.removeprefix("http://"))
        assert send_once(target, is_insecure=True) == ExportSuccess()


@pytest.mark.skipif(sys.platform != "linux", reason="needs a short Unix socket path")
def test_unix_socket_target_is_supported(tmp_path: Path) -> None:
    server = grpc.server(ThreadPoolExecutor(1), handlers=[Service()])
    url = f"unix:{tmp_path / 's'}"
    server.add_insecure_port(url)
    server.start()
    assert send_once(url, is_insecure=True) == ExportSuccess()
    server.stop(None).wait()


def test_http_to_grpc_port_gives_hint() -> None:
    with serving(Service()) as url:
        transport = HttpTarget(url=url).open()
        outcome = transport.send(b"payload", LONG_S)
        transport.close()

    assert outcome.message.endswith("; is this a gRPC port?")


def test_partial_success_is_parsed() -> None:
    response = ExportTraceServiceResponse()
    response.partial_success.rejected_spans = 3
    with serving(Service(response.SerializeToString())) as url:
        assert send_once(url) == ExportSuccess(3)


@pytest.mark.parametrize(
    ("code", "metadata", "outcome"),
    [
        (
            "UNAVAILABLE",
            (),
            RetryableFailure("UNAVAILABLE", "gRPC UNAVAILABLE: scripted"),
        ),
        ("ABORTED", (), RetryableFailure("ABORTED", "gRPC ABORTED: scripted")),
        (
            "RESOURCE_EXHAUSTED",
            retry_info(7),
            RetryableFailure(
                "RESOURCE_EXHAUSTED", "gRPC RESOURCE_EXHAUSTED: scripted", 7
            ),
        ),
        (
            "RESOURCE_EXHAUSTED",
            (),
            PermanentFailure("RESOURCE_EXHAUSTED", "gRPC RESOURCE_EXHAUSTED: scripted"),
        ),
        (
            "UNAUTHENTICATED",
            (),
            PermanentFailure("UNAUTHENTICATED", "gRPC UNAUTHENTICATED: scripted"),
        ),
    ],
)
def test_status_codes_are_classified_per_otlp(code: str, metadata, outcome) -> None:
    with serving(Service((grpc.StatusCode[code], metadata))) as url:
        assert send_once(url) == outcome


def test_connection_refused_is_retryable() -> None:
    outcome = send_once(f"http://{UNREACHABLE_ADDRESS}")

    assert isinstance(outcome, RetryableFailure)
    assert outcome.error_type == "UNAVAILABLE"


def test_send_honours_timeout() -> None:
    with serving(Service("hang")) as url:
        started = monotonic()
        outcome = send_once(url, timeout_s=0.1)

    assert isinstance(outcome, RetryableFailure)
    assert outcome.error_type == "DEADLINE_EXCEEDED"
    assert monotonic() - started < 5


def test_shutdown_aborts_hanging_request() -> None:
    service = Service("hang")
    with serving(service) as url:
        ledger = SpanLedger()
        config = destination(GrpcTarget(url=url), timeout_s=60)
        pipeline = ExportPipeline(encode, [config], Limits(), ledger, LOGGER)
        put_all(pipeline, ledger, range(600))
        assert service.called.wait(LONG_S)

        started = monotonic()
        assert not pipeline.shutdown(0.1)

        assert monotonic() - started < 5
        for thread in pipeline._threads:
            assert thread.join(LONG_S)
        assert ledger.snapshot().destinations["otlp"].dropped == {"shutdown": 600}


def test_all_spans_are_exported_after_retry() -> None:
    service = Service((grpc.StatusCode.UNAVAILABLE, ()))
    with serving(service) as url:
        ledger = SpanLedger()
        retry = RetryConfig(initial_s=0.001, max_s=0.001)
        config = destination(GrpcTarget(url=url), retry=retry)
        pipeline = ExportPipeline(encode, [config], Limits(), ledger, LOGGER)
        put_all(pipeline, ledger, range(600))

        assert pipeline.force_flush(LONG_S)
        assert pipeline.shutdown(LONG_S)

    assert ledger.snapshot().destinations["otlp"].exported == 600


def test_mutual_tls(tmp_path: Path) -> None:
    files = make_certificates(tmp_path)
    credentials = grpc.ssl_server_credentials(
        [(files.server_key.read_bytes(), files.server.read_bytes())],
        root_certificates=files.ca.read_bytes(),
        require_client_auth=True,
    )
    tls = TlsConfig(
        ca_file=str(files.ca),
        client_certificate_file=str(files.client),
        client_key_file=str(files.client_key),
    )
    with serving(Service(), credentials) as url:
        assert send_once(url, tls=tls) == ExportSuccess()
        without_certificate = send_once(url, tls=TlsConfig(ca_file=str(files.ca)))

    assert isinstance(without_certificate, RetryableFailure)
