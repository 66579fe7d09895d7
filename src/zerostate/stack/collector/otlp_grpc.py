"""The OTLP/gRPC receiver (OTLP specification 1.x, "OTLP/gRPC").

grpcio carries bytes only, so that both receivers share one decoder and one path.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final, final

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
from zerostate.stack.access.ingest_auth import Gate
from zerostate.stack.collector.ingest import Ingest
from zerostate.stack.collector.memory_budget import BusyError
from zerostate.stack.collector.other_signals import OtherSignals
from zerostate.stack.collector.otlp_http import RETRY_AFTER_S
from zerostate.stack.collector.receive_slots import PATIENCE_S, Places
from zerostate.stack.otlp import (
    OTHER_SIGNALS,
    Signal,
    decode_protobuf,
    export_response_protobuf,
)

MAX_MESSAGE_BYTES: Final = 8 * 1024 * 1024
"""Longest message, decompressed; grpcio answers RESOURCE_EXHAUSTED above it. A full
batch of the SDK is below 1 MiB, one of the Collector (8192 spans) about 4 MiB."""

MAX_CONCURRENT_READS: Final = 32
"""Messages received at once; other calls wait, with their messages at the sender. grpcio
receives and decompresses by itself, before we can enter what a call holds, so that this
many longest messages, 256 MiB, come on top of `MAX_HELD_BYTES` for a moment."""

MAX_CALLS: Final = 4096
"""Calls under way, most of which wait: each takes some 20 KiB."""

KEEPALIVE_S: Final = 60
"""How often clients that say nothing are asked whether they are there, in seconds."""

CONNECTION_IDLE_S: Final = 600
"""How long a connection without calls is kept, in seconds. Clients open another one by
themselves."""

MIN_PING_INTERVAL_S: Final = 10
"""How often a client without calls may ask whether we are there, in seconds."""

_SERVICE: Final = "opentelemetry.proto.collector.trace.v1.TraceService"

_STATUSES: Final = {one.value[0]: one for one in grpc.StatusCode}

_Accept = Callable[[bytes], Awaitable[bytes]]


@final
class GrpcReceiver:
    """Serves ``TraceService/Export`` and the other signals' services on one port."""

    def __init__(
        self,
        ingest: Ingest,
        *,
        others: OtherSignals | None = None,
        places: Places | None = None,
        max_calls: int = MAX_CALLS,
        max_connections: int | None = None,
        max_message_bytes: int = MAX_MESSAGE_BYTES,
        gate: Gate | None = None,
    ) -> None:
        """Prepare the server; needs a running event loop.

        Args:
            ingest: The path into the store.
            others: Where logs and metrics go; None for nobody else's, without a store.
            places: For messages on their way; None for the usual number.
            max_calls: Calls under way; more are asked to try again.
            max_connections: Connections; more are refused. None for no limit.
            max_message_bytes: Longest message, decompressed.
            gate: Decides who may send; None for everybody.
        """
        self._ingest = ingest
        self._others = others or OtherSignals(ingest)
        self._places = places or Places(MAX_CONCURRENT_READS)
        self._calls = 0
        self._max_calls = max_calls
        self._gate = gate
        self._server = grpc.aio.server(
            options=_options(max_connections, max_message_bytes)
        )
        handlers = {_SERVICE: self._handler(self._store)}
        for signal in OTHER_SIGNALS:
            handlers[signal.grpc_service] = self._handler(self._take(signal))
        self._server.add_generic_rpc_handlers(
            tuple(
                grpc.method_handlers_generic_handler(service, {"Export": handler})
                for service, handler in handlers.items()
            )
        )

    async def start(
        self, host: str, port: int, certificates: Certificates | None = None
    ) -> int:
        """Listen, and return the port that it became.

        Args:
            host: An IP address or ``localhost``.
            port: The port, 0 for any that is free.
            certificates: Those to encrypt with; None for no encryption.

        Raises:
            PortInUseError: The port cannot be listened on.
        """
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
        await self._server.start()
        return int(bound)

    async def aclose(self, grace_s: float) -> None:
        """Take no more calls and give those under way `grace_s` to end."""
        await self._server.stop(grace_s)

    async def _store(self, body: bytes) -> bytes:
        decoded = await self._ingest.accept(body, decode_protobuf, "grpc")
        return export_response_protobuf(
            decoded.rejected_spans, decoded.rejected_because
        )

    def _take(self, signal: Signal) -> _Accept:
        async def take(body: bytes) -> bytes:
            return await self._others.accept(signal, body, is_json=False)

        return take

    def _handler(self, accept: _Accept) -> Any:  # noqa: ANN401 - grpcio is untyped
        async def export(_messages: object, context: Any) -> bytes:  # noqa: ANN401 - likewise
            self._calls += 1
            try:
                return await self._export(context, accept)
            finally:
                self._calls -= 1

        # As a stream of one message: grpcio reads a single one before it calls us, and
        # waits for it without end.
        return grpc.stream_unary_rpc_method_handler(export)

    async def _export(self, context: Any, accept: _Accept) -> bytes:  # noqa: ANN401 - grpcio is untyped
        ledger = self._ingest.ledger
        if denial := self._gate and self._gate.deny(_headers(context)):
            ledger.refuse("unauthorized")
            self._ingest.refused_senders.tell(context.peer(), denial.message)
            await _refuse(context, _STATUSES[denial.rpc_code], denial.message)
        try:
            with self._ingest.held.share() as share:
                body = await self._read(context)
                share.hold(len(body))
                return await accept(body)
        except BusyError as error:
            ledger.refuse("busy")
            await _ask_to_retry(context, str(error))
            raise
        except TimeoutError:
            ledger.refuse("too_slow")
            await _ask_to_retry(context, "the message did not arrive in time")
            raise
        except StoreUnavailableError as error:
            await _ask_to_retry(context, str(error))
            raise
        except OtlpDecodeError as error:
            await _refuse(context, grpc.StatusCode.INVALID_ARGUMENT, str(error))
            raise

    async def _read(self, context: Any) -> bytes:  # noqa: ANN401 - grpcio is untyped
        if self._calls > self._max_calls:
            raise BusyError("too many calls at once; try again later")
        async with self._places.take():
            body = await context.read()
        if body is grpc.aio.EOF:
            self._ingest.ledger.refuse("disconnected")
            raise OtlpDecodeError("the call ended before its message")
        return bytes(body)


def _headers(context: Any) -> dict[str, str]:  # noqa: ANN401 - grpcio is untyped
    """Return a call's metadata, of which names that end in ``-bin`` have bytes."""
    found = context.invocation_metadata() or ()
    return {name: value for name, value in found if isinstance(value, str)}


def _credentials(certificates: Certificates) -> Any:  # noqa: ANN401 - grpcio is untyped
    def renewed() -> Any:  # noqa: ANN401 - likewise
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
        # Two stacks that share a port would each get half of the spans.
        ("grpc.so_reuseport", 0),
        ("grpc.server_handshake_timeout_ms", int(PATIENCE_S * 1000)),
        ("grpc.max_connection_idle_ms", CONNECTION_IDLE_S * 1000),
        ("grpc.keepalive_time_ms", KEEPALIVE_S * 1000),
        # Clients that ask us in turn: by default they are cut off for it.
        ("grpc.keepalive_permit_without_calls", 1),
        ("grpc.http2.min_ping_interval_without_data_ms", MIN_PING_INTERVAL_S * 1000),
    )
    if max_connections is None:
        return options
    return (*options, ("grpc.max_allowed_incoming_connections", max_connections))


async def _ask_to_retry(context: Any, message: str) -> None:  # noqa: ANN401 - grpcio is untyped
    """End a call with UNAVAILABLE and a ``RetryInfo``.

    Senders try again after UNAVAILABLE, not always after RESOURCE_EXHAUSTED.
    """
    retry = RetryInfo(retry_delay=Duration(seconds=RETRY_AFTER_S))
    detail = AnyMessage()
    detail.Pack(retry)
    code = grpc.StatusCode.UNAVAILABLE
    status = RpcStatus(code=code.value[0], message=message, details=[detail])
    await _refuse(
        context,
        code,
        message,
        ("grpc-status-details-bin", status.SerializeToString()),
        # Where Python's SDK looks for it.
        ("google.rpc.retryinfo-bin", retry.SerializeToString()),
    )


async def _refuse(
    context: Any,  # noqa: ANN401 - grpcio is untyped
    code: grpc.StatusCode,
    message: str,
    *trailing: tuple[str, bytes],
) -> None:
    try:
        await context.abort(code, message, trailing)
    except grpc.aio.InternalError as error:
        # The client is gone. grpcio would report a bug.
        raise asyncio.CancelledError from error
