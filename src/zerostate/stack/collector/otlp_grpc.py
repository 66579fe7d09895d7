"""The OTLP/gRPC receiver (OTLP specification 1.x, "OTLP/gRPC").

grpcio passes raw bytes, so the HTTP and gRPC receivers share one decoder and ingest
path.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Any, Final, final
from urllib.parse import unquote

import grpc.aio  # type: ignore[import-untyped]  # grpcio ships no types
from google.protobuf.any_pb2 import Any as AnyMessage
from google.protobuf.duration_pb2 import Duration
from google.rpc.error_details_pb2 import (  # type: ignore[import-untyped]  # no py.typed
    RetryInfo,
)
from google.rpc.status_pb2 import (  # type: ignore[import-untyped]  # no py.typed
    Status as RpcStatus,
)

from zerostate.errors import OtlpDecodeError, PortInUseError, StoreUnavailableError
from zerostate.stack.access.certificates import Certificates
from zerostate.stack.access.client_info import set_client
from zerostate.stack.access.ingest_auth import Authenticator
from zerostate.stack.collector.content_coding import MalformedBodyError, TooLargeError
from zerostate.stack.collector.grpc_health import health_handler
from zerostate.stack.collector.http_body import MAX_DECODED_BYTES
from zerostate.stack.collector.ingest import Ingest
from zerostate.stack.collector.other_signals import OtherSignals
from zerostate.stack.collector.otlp_http import RETRY_AFTER_S
from zerostate.stack.collector.read_limiter import SLOT_TIMEOUT_S, ReadLimiter
from zerostate.stack.collector.reservation import BusyError, Reservation
from zerostate.stack.otlp import (
    OTHER_SIGNALS,
    Signal,
    decode_protobuf,
    export_response_protobuf,
)
from zerostate.stack.server.memory_budget import MEMORY

MAX_MESSAGE_BYTES: Final = MAX_DECODED_BYTES
"""Maximum decompressed message size; larger ones are rejected with RESOURCE_EXHAUSTED.

Clients do not retry those. The limit holds a Collector's default batch of 8192 spans if
they average up to 2 KiB.
"""

MAX_CONCURRENT_READS: Final = 4
"""Maximum number of messages read concurrently. Other calls wait.

grpcio buffers a message before it can be charged to the memory budget, so usage can
exceed it by a message per read.
"""

MAX_SLOW_READS: Final = 256
"""Maximum number of further reads from slow clients; see `ReadLimiter`."""

MAX_CALLS: Final = 4096
"""Maximum number of in-flight calls, including queued ones. Each uses 20 to 276 KiB."""

KEEPALIVE_S: Final = 60

CONNECTION_IDLE_S: Final = 600
"""Idle timeout for connections without calls. Clients reconnect automatically."""

MIN_PING_INTERVAL_S: Final = 10
"""Minimum interval between keepalive pings from a client without calls."""

_SERVICE: Final = "opentelemetry.proto.collector.trace.v1.TraceService"

_STATUSES: Final = {code.value[0]: code for code in grpc.StatusCode}

_CODINGS: Final = {b"\x1f": "gzip", b"\x78": "deflate"}
"""Codings by first byte, as grpcio hides ``grpc-encoding``. Neither starts a request."""

_CANCELLED_WARNING: Final = (
    "a gRPC export ended before its message was read (logged once); if the client "
    "compresses with zstd or snappy, change that to gzip, or use OTLP/HTTP"
)

_Accept = Callable[[bytes], Awaitable[bytes]]

_log: Final = logging.getLogger(__name__)


@final
class GrpcReceiver:
    def __init__(
        self,
        ingest: Ingest,
        *,
        others: OtherSignals | None = None,
        places: ReadLimiter | None = None,
        max_calls: int = MAX_CALLS,
        max_connections: int | None = None,
        max_message_bytes: int = MAX_MESSAGE_BYTES,
        gate: Authenticator | None = None,
        includes_metadata: bool = False,
        problem: Callable[[], str] = str,
    ) -> None:
        """Create the server. Requires a running event loop.

        Args:
            ingest: The ingest path for spans.
            others: Handler for logs and metrics. By default they are counted and dropped.
            places: Limiter for concurrent reads; `MAX_CONCURRENT_READS` slots by default.
            max_calls: Maximum in-flight calls. Further calls get a retryable error.
            max_connections: Maximum connections, or None for no limit.
            max_message_bytes: Maximum decompressed message size.
            gate: Authenticates clients. None disables authentication.
            includes_metadata: Whether processors may read a call's metadata.
            problem: Returns why spans cannot be stored, for health checks.
        """
        self._ingest = ingest
        self._others = others or OtherSignals(ingest)
        self._slots = places or ReadLimiter(
            MAX_CONCURRENT_READS,
            protected=MAX_CONCURRENT_READS // 2,
            max_extra=MAX_SLOW_READS,
        )
        self._max_message_bytes = max_message_bytes
        self._calls = 0
        self._has_warned = False
        self._max_calls = max_calls
        self._gate = gate
        self._includes_metadata = includes_metadata
        self._server = grpc.aio.server(
            options=_options(max_connections, max_message_bytes)
        )
        handlers = {_SERVICE: self._handler(self._store)}
        for signal in OTHER_SIGNALS:
            handlers[signal.grpc_service] = self._handler(self._signal_acceptor(signal))
        self._server.add_generic_rpc_handlers(
            (
                *(
                    grpc.method_handlers_generic_handler(service, {"Export": handler})
                    for service, handler in handlers.items()
                ),
                health_handler(handlers.keys(), problem),
            )
        )

    async def start(
        self,
        host: str,
        port: int,
        certificates: Certificates | None = None,
        *,
        ipv6_loopback: bool = False,
    ) -> int:
        """Start listening and return the bound port, or raise `PortInUseError`.

        `host` is an IP address or ``localhost``. Port 0 picks a free port. With
        `ipv6_loopback`, the same port is also bound on ``::1``.
        """
        bound = self._bind(host, port, certificates)
        if ipv6_loopback:
            self._bind("::1", bound, certificates)
        await self._server.start()
        return bound

    def _bind(self, host: str, port: int, certificates: Certificates | None) -> int:
        address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        try:
            bound = (
                self._server.add_secure_port(address, _credentials(certificates))
                if certificates
                else self._server.add_insecure_port(address)
            )
        except RuntimeError as error:
            raise PortInUseError(
                f"port {port} of {host} is in use; choose another with --otlp-grpc"
            ) from error
        return int(bound)

    async def aclose(self, grace_s: float) -> None:
        """Stop accepting calls and give in-flight calls `grace_s` to finish."""
        await self._server.stop(grace_s)

    async def _store(self, body: bytes) -> bytes:
        decoded = await self._ingest.accept(body, decode_protobuf, "grpc")
        return export_response_protobuf(
            decoded.rejected_spans, decoded.rejected_because
        )

    def _signal_acceptor(self, signal: Signal) -> _Accept:
        async def accept(body: bytes) -> bytes:
            return await self._others.accept(signal, body, is_json=False)

        return accept

    def _handler(self, accept: _Accept) -> Any:  # noqa: ANN401 - grpcio is untyped
        async def export(_messages: object, context: Any) -> bytes:  # noqa: ANN401 - grpcio is untyped
            self._calls += 1
            try:
                return await self._export(context, accept)
            finally:
                self._calls -= 1

        # Register as client-streaming. For a unary method, grpcio reads the message
        # before calling the handler, without a timeout.
        return grpc.stream_unary_rpc_method_handler(export)

    async def _export(self, context: Any, accept: _Accept) -> bytes:  # noqa: ANN401 - grpcio is untyped
        ledger = self._ingest.ledger
        # A peer has the form ipv4:127.0.0.1:80 or ipv6:%5B::1%5D:80.
        address = unquote(context.peer()).partition(":")[2].rpartition(":")[0]
        metadata = _metadata(context) if self._includes_metadata else ()
        set_client(address.strip("[]"), metadata)
        if denial := self._gate and self._gate.deny(dict(_metadata(context))):
            ledger.refuse("unauthorized")
            self._ingest.auth_failures.record(context.peer(), denial.message)
            await _abort(context, _STATUSES[denial.rpc_code], denial.message)
        try:
            with Reservation(self._ingest.held) as share:
                # Not in a variable, because grpcio keeps the frame of an aborted call.
                return await accept(await self._read(context, share))
        except TooLargeError:
            ledger.refuse("too_large")
            problem = f"decompressed message exceeds {self._max_message_bytes} bytes"
            await _abort(context, grpc.StatusCode.RESOURCE_EXHAUSTED, problem)
            raise
        except BusyError as error:
            ledger.refuse("busy")
            await _abort_retryable(context, str(error))
            raise
        except TimeoutError:
            ledger.refuse("too_slow")
            await _abort_retryable(context, "timed out reading the request message")
            raise
        except StoreUnavailableError as error:
            await _abort_retryable(context, str(error))
            raise
        except (OtlpDecodeError, MalformedBodyError) as error:
            if isinstance(error, MalformedBodyError):
                ledger.refuse("malformed")
            await _abort(context, grpc.StatusCode.INVALID_ARGUMENT, str(error))
            raise

    async def _read(self, context: Any, share: Reservation) -> bytes:  # noqa: ANN401 - grpcio is untyped
        if self._calls > self._max_calls:
            raise BusyError("too many concurrent calls; retry later")
        try:
            async with self._slots.take():
                body = await context.read()
        except asyncio.CancelledError:
            # grpcio itself rejects an unknown compression, and only cancels the handler.
            self._ingest.ledger.refuse("unsupported_compression_or_cancelled")
            if not self._has_warned:
                self._has_warned = True
                _log.warning(_CANCELLED_WARNING)
            raise
        if body is grpc.aio.EOF:
            # grpcio does not say whether it rejected the message or the client left.
            self._ingest.ledger.refuse("too_large_or_disconnected")
            raise OtlpDecodeError("call ended without a request message")
        MEMORY.make_room_for_request(len(body))
        share.hold(len(body))
        coding = _CODINGS.get(body[:1], "identity")
        return await self._ingest.inflate(body, coding, self._max_message_bytes, share)


def _metadata(context: Any) -> list[tuple[str, str]]:  # noqa: ANN401 - grpcio is untyped
    metadata = context.invocation_metadata() or ()
    return [(name, value) for name, value in metadata if isinstance(value, str)]


def _credentials(certificates: Certificates) -> Any:  # noqa: ANN401 - grpcio is untyped
    def renewed() -> Any:  # noqa: ANN401 - grpcio is untyped
        return _configuration(certificates) if certificates.renew() else None

    return grpc.dynamic_ssl_server_credentials(
        _configuration(certificates),
        renewed,
        require_client_authentication=certificates.files.client_ca_file is not None,
    )


def _configuration(certificates: Certificates) -> Any:  # noqa: ANN401 - grpcio is untyped
    files = certificates.files
    return grpc.ssl_server_certificate_configuration(
        [(files.key_file.read_bytes(), files.cert_file.read_bytes())],
        files.client_ca_file and files.client_ca_file.read_bytes(),
    )


def _options(
    max_connections: int | None, max_message_bytes: int
) -> tuple[tuple[str, int], ...]:
    options = (
        ("grpc.max_receive_message_length", max_message_bytes),
        # The receiver decompresses messages itself, within the memory budget.
        ("grpc.per_message_decompression", 0),
        # Probing enlarges the flow-control window of every call to megabytes. Without it,
        # the window is the lookahead while a call waits, and 1 MiB more while it is read.
        ("grpc.http2.bdp_probe", 0),
        ("grpc.http2.lookahead_bytes", 256 * 1024),
        # Two stacks that shared a port would each receive half of the spans.
        ("grpc.so_reuseport", 0),
        ("grpc.server_handshake_timeout_ms", int(SLOT_TIMEOUT_S * 1000)),
        ("grpc.max_connection_idle_ms", CONNECTION_IDLE_S * 1000),
        ("grpc.keepalive_time_ms", KEEPALIVE_S * 1000),
        # By default, gRPC disconnects clients that send keepalive pings while idle.
        ("grpc.keepalive_permit_without_calls", 1),
        ("grpc.http2.min_ping_interval_without_data_ms", MIN_PING_INTERVAL_S * 1000),
    )
    if max_connections is None:
        return options
    return (*options, ("grpc.max_allowed_incoming_connections", max_connections))


async def _abort_retryable(context: Any, message: str) -> None:  # noqa: ANN401 - grpcio is untyped
    """Abort a call with UNAVAILABLE and a ``RetryInfo``.

    Clients always retry after UNAVAILABLE, but not always after RESOURCE_EXHAUSTED.
    """
    retry = RetryInfo(retry_delay=Duration(seconds=RETRY_AFTER_S))
    detail = AnyMessage()
    detail.Pack(retry)
    code = grpc.StatusCode.UNAVAILABLE
    status = RpcStatus(code=code.value[0], message=message, details=[detail])
    await _abort(
        context,
        code,
        message,
        ("grpc-status-details-bin", status.SerializeToString()),
        # The Python SDK reads this key.
        ("google.rpc.retryinfo-bin", retry.SerializeToString()),
    )


async def _abort(
    context: Any,  # noqa: ANN401 - grpcio is untyped
    code: grpc.StatusCode,
    message: str,
    *trailing: tuple[str, bytes],
) -> None:
    try:
        await context.abort(code, message, trailing)
    except grpc.aio.InternalError as error:
        # The client disconnected, which grpcio would report as an internal error.
        raise asyncio.CancelledError from error
