"""The OTLP/HTTP receiver (OTLP specification 1.x, "OTLP/HTTP")."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final, final

from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.cors import CORSMiddleware
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from zerostate.errors import OtlpDecodeError, StoreUnavailableError
from zerostate.stack.access.ingest_auth import UNAUTHENTICATED, Gate
from zerostate.stack.collector.health import health_route, readiness_route
from zerostate.stack.collector.http_body import (
    INVALID_ARGUMENT,
    MAX_BODY_BYTES,
    MAX_DECODED_BYTES,
    UNAVAILABLE,
    USUAL_BOUNDS,
    BodyBounds,
    RefusedError,
    read_body,
)
from zerostate.stack.collector.ingest import Ingest
from zerostate.stack.collector.memory_budget import BusyError
from zerostate.stack.collector.other_signals import OtherSignals
from zerostate.stack.otlp import (
    OTHER_SIGNALS,
    DecodedRequest,
    Signal,
    decode_json,
    decode_protobuf,
    export_response_json,
    export_response_protobuf,
    status_json,
    status_protobuf,
)
from zerostate.stack.server.cors import origins_pattern

__all__ = ["MAX_BODY_BYTES", "MAX_DECODED_BYTES", "RETRY_AFTER_S", "otlp_http_app"]

READ_TIMEOUT_S: Final = 30.0
"""Longest wait for a whole body, in seconds: 8 MiB over a slow link."""

PREFLIGHT_MAX_AGE_S: Final = 7200
"""How long a browser may remember that a page may send, in seconds; the longest that
Chromium takes."""

RETRY_AFTER_S: Final = 1
"""What we ask senders to wait when we cannot take their spans now, in seconds."""


@dataclass(frozen=True, slots=True)
class _Encoding:
    """One of OTLP's two encodings, in both directions."""

    media_type: str
    decode: Callable[[bytes], DecodedRequest]
    response: Callable[[int, str], bytes]
    status: Callable[[int, str], bytes]

    def refuse(self, http_status: int, rpc_code: int, message: str) -> Response:
        headers = {
            UNAVAILABLE: {"Retry-After": str(RETRY_AFTER_S)},
            UNAUTHENTICATED[1]: {"WWW-Authenticate": "Bearer"},
        }.get(rpc_code)
        return Response(
            self.status(rpc_code, message), http_status, headers, self.media_type
        )


_PROTOBUF: Final = _Encoding(
    "application/x-protobuf", decode_protobuf, export_response_protobuf, status_protobuf
)
_JSON: Final = _Encoding(
    "application/json", decode_json, export_response_json, status_json
)
_ENCODINGS: Final = {one.media_type: one for one in (_PROTOBUF, _JSON)}


def otlp_http_app(
    ingest: Ingest,
    *,
    read_timeout_s: float = READ_TIMEOUT_S,
    cors_origins: Sequence[str] = (),
    cors_headers: Sequence[str] = ("*",),
    cors_max_age_s: int = PREFLIGHT_MAX_AGE_S,
    others: OtherSignals | None = None,
    problem: Callable[[], str] = str,
    gate: Gate | None = None,
    bounds: BodyBounds = USUAL_BOUNDS,
) -> Starlette:
    """Return the receiver's ASGI application.

    ``POST /v1/traces`` answers 200 only when the spans are stored; ``/v1/logs`` and
    ``/v1/metrics`` as `zerostate.stack.collector.other_signals` says.

    Args:
        ingest: The path into the store.
        read_timeout_s: How long a body may take to arrive, in seconds.
        cors_origins: Origins of web pages that may send, see `StackConfig`.
        cors_headers: Headers that they may send; ``*`` for any.
        cors_max_age_s: How long a browser may remember that, in seconds.
        others: Where logs and metrics go; None for nobody else's, without a store.
        problem: Tells ``GET /healthz`` and ``/readyz`` why spans cannot be stored; nothing if they can.
            With a `gate`, the answer has no reason in it.
        gate: Decides who may send; None for everybody.
        bounds: How long a body may be.
    """
    receiver = _Receiver(
        ingest, others or OtherSignals(ingest), read_timeout_s, gate, bounds
    )

    def health() -> str:
        found = problem()
        return "see the stack's page or its log" if found and gate else found

    exports = {f"/v1/{one.name}": receiver.take(one) for one in OTHER_SIGNALS}
    exports["/v1/traces"] = receiver.store
    return Starlette(
        routes=[
            *(
                Route(path, export, methods=["POST"])
                for path, export in exports.items()
            ),
            health_route(health),
            readiness_route(health),
        ],
        middleware=[_cors(cors_origins, cors_headers, cors_max_age_s)]
        if cors_origins
        else [],
        exception_handlers={404: _say_where},
    )


async def _say_where(request: Request, _error: Exception) -> Response:
    return PlainTextResponse(
        f"Nothing is at {request.url.path}; spans go to /v1/traces. The variable "
        "OTEL_EXPORTER_OTLP_ENDPOINT takes the address without this path, "
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT with it.\n",
        404,
    )


def _cors(origins: Sequence[str], headers: Sequence[str], max_age_s: int) -> Middleware:
    return Middleware(
        CORSMiddleware,
        # As a pattern, so that the page's own origin is answered, never "*", which
        # browsers refuse for what they send with credentials: all of `sendBeacon`.
        allow_origin_regex=origins_pattern(origins),
        allow_credentials=True,
        allow_methods=("POST",),
        allow_headers=headers,
        # A page from the internet may send to a stack on the user's own machine.
        allow_private_network=True,
        max_age=max_age_s,
    )


@final
class _Receiver:
    def __init__(
        self,
        ingest: Ingest,
        others: OtherSignals,
        read_timeout_s: float,
        gate: Gate | None,
        bounds: BodyBounds,
    ) -> None:
        self._ingest = ingest
        self._others = others
        self._read_timeout_s = read_timeout_s
        self._gate = gate
        self._bounds = bounds

    async def store(self, request: Request) -> Response:
        """Answer an export of spans."""

        async def accept(body: bytes, encoding: _Encoding) -> bytes:
            decoded = await self._ingest.accept(body, encoding.decode)
            return encoding.response(decoded.rejected_spans, decoded.rejected_because)

        return await self._export(request, accept)

    def take(self, signal: Signal) -> Callable[[Request], Awaitable[Response]]:
        """Return what answers exports of `signal`."""

        async def accept(body: bytes, encoding: _Encoding) -> bytes:
            is_json = encoding is _JSON
            return await self._others.accept(signal, body, is_json=is_json)

        async def take(request: Request) -> Response:
            return await self._export(request, accept)

        return take

    async def _export(
        self, request: Request, accept: Callable[[bytes, _Encoding], Awaitable[bytes]]
    ) -> Response:
        media_type = request.headers.get("content-type", "").partition(";")[0]
        encoding = _ENCODINGS.get(media_type.strip().lower())
        if encoding is None:
            self._ingest.ledger.refuse("unsupported_media_type")
            known = ", ".join(_ENCODINGS)
            message = f"Content-Type must be one of {known}"
            return _JSON.refuse(415, INVALID_ARGUMENT, message)
        try:
            self._check(request)
            with self._ingest.held.share() as share:
                body = await read_body(
                    request, self._ingest, share, self._read_timeout_s, self._bounds
                )
                reply = await accept(body, encoding)
        except BusyError as error:
            self._ingest.ledger.refuse("busy")
            return encoding.refuse(503, UNAVAILABLE, str(error))
        except RefusedError as refusal:
            self._ingest.ledger.refuse(refusal.reason)
            return encoding.refuse(refusal.http_status, refusal.rpc_code, str(refusal))
        except OtlpDecodeError as error:
            return encoding.refuse(400, INVALID_ARGUMENT, str(error))
        except StoreUnavailableError as error:
            return encoding.refuse(503, UNAVAILABLE, str(error))
        return Response(reply, media_type=encoding.media_type)

    def _check(self, request: Request) -> None:
        if denial := self._gate and self._gate.deny(request.headers):
            address = request.client.host if request.client else ""
            self._ingest.refused_senders.tell(address, denial.message)
            raise RefusedError(
                "unauthorized", denial.http_status, denial.rpc_code, denial.message
            )
