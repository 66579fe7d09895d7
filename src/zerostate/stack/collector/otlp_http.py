"""The OTLP/HTTP receiver (OTLP specification 1.x, "OTLP/HTTP"), which also accepts Zipkin."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, partial
from http import HTTPStatus
from typing import Final, final

from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.cors import CORSMiddleware
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route
from starlette.types import Receive, Scope, Send
from typing_extensions import override

from zerostate.errors import OtlpDecodeError, StoreUnavailableError
from zerostate.stack.access.ingest_auth import (
    PERMISSION_DENIED,
    UNAUTHENTICATED,
    Authenticator,
)
from zerostate.stack.collector.health import health_route, readiness_route
from zerostate.stack.collector.http_body import (
    DEFAULT_BODY_LIMITS,
    INVALID_ARGUMENT,
    UNAVAILABLE,
    BodyLimits,
    RequestRejectedError,
    content_coding,
    decompress_body,
    read_body,
)
from zerostate.stack.collector.ingest import Ingest
from zerostate.stack.collector.other_signals import OtherSignals
from zerostate.stack.collector.reservation import BusyError, Reservation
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
from zerostate.stack.patterns import full_match
from zerostate.stack.server.cors import origins_pattern
from zerostate.stack.server.shortcut import ADD_SHORTCUT
from zerostate.stack.trace_files.zipkin_requests import (
    decode_zipkin_json,
    decode_zipkin_protobuf,
)

__all__ = ["RETRY_AFTER_S", "otlp_http_app"]

READ_TIMEOUT_S: Final = 30.0
"""Timeout for reading a request body, long enough for 8 MiB over a slow link."""

PREFLIGHT_MAX_AGE_S: Final = 7200
"""Lifetime of a cached CORS preflight response. This is Chromium's maximum."""

_MAX_SHOWN_ORIGIN_CHARS: Final = 200

RETRY_AFTER_S: Final = 2
"""Retry delay suggested to clients when the collector is overloaded or cannot store spans.

It replaces the backoff of the Python, Java and JavaScript SDKs, which drop a batch after five
or six attempts or 10 s. This delay spreads those over 8 s. With 1 s they would give up after
4 or 5 s, before the rate limit is next adjusted; a longer one would only cost them attempts.
"""


@dataclass(frozen=True, slots=True)
class _Encoding:
    media_type: str
    decode: Callable[[bytes], DecodedRequest]
    response: Callable[[int, str], bytes]
    status: Callable[[int, str], bytes]

    def error_response(self, http_status: int, rpc_code: int, message: str) -> Response:
        headers = {
            UNAVAILABLE: {"Retry-After": str(RETRY_AFTER_S)},
            UNAUTHENTICATED[1]: {"WWW-Authenticate": "Bearer"},
        }.get(rpc_code)
        return Response(
            self.status(rpc_code, message), http_status, headers, self.media_type
        )


@cache
def _full_success(media_type: str) -> Response:
    return Response(_ENCODINGS[media_type].response(0, ""), media_type=media_type)


_PROTOBUF: Final = _Encoding(
    "application/x-protobuf", decode_protobuf, export_response_protobuf, status_protobuf
)
_JSON: Final = _Encoding(
    "application/json", decode_json, export_response_json, status_json
)
_ENCODINGS: Final = {encoding.media_type: encoding for encoding in (_PROTOBUF, _JSON)}
_ZIPKIN_PROTOBUF_TYPES: Final = ("application/x-protobuf", "application/protobuf")


def otlp_http_app(
    ingest: Ingest,
    *,
    read_timeout_s: float = READ_TIMEOUT_S,
    cors_origins: Sequence[str] = (),
    cors_headers: Sequence[str] = ("*",),
    cors_max_age_s: int = PREFLIGHT_MAX_AGE_S,
    others: OtherSignals | None = None,
    problem: Callable[[], str] = str,
    gate: Authenticator | None = None,
    bounds: BodyLimits = DEFAULT_BODY_LIMITS,
    serves_otlp: bool = True,
    parses_zipkin_tags: bool = False,
    allows_shortcuts: bool = False,
) -> Starlette:
    """Return the receiver's ASGI application.

    ``POST /v1/traces`` responds with 200 only after the spans are stored. For
    ``/v1/logs`` and ``/v1/metrics``, see `zerostate.stack.collector.other_signals`.

    Args:
        ingest: The ingest path for spans.
        read_timeout_s: Timeout for reading a request body.
        cors_origins: The origins of the web pages that may export; see `StackConfig`.
        cors_headers: Allowed CORS request headers; ``*`` allows any.
        cors_max_age_s: Lifetime of a cached preflight response.
        others: Handler for logs and metrics. By default they are counted and dropped.
        problem: Health check for ``/healthz`` and ``/readyz``. Returns the reason why
            spans cannot be stored, or an empty string. With a `gate`, responses omit
            the reason.
        gate: Authenticates clients. None disables authentication.
        bounds: Body size limits.
        serves_otlp: Whether to accept OTLP as well as Zipkin's ``/api/v2/spans``.
        parses_zipkin_tags: Whether to convert Zipkin tags to numbers and booleans.
        allows_shortcuts: Whether repeated OTLP requests may bypass all middleware around
            the application; see `zerostate.stack.server.shortcut`.
    """
    receiver = _Receiver(
        ingest,
        others or OtherSignals(ingest),
        read_timeout_s,
        gate,
        bounds,
        origins=origins_pattern(cors_origins),
        allows_shortcuts=allows_shortcuts and not cors_origins,
    )

    def health() -> str:
        reason = problem()
        return "see the web UI or the server log" if reason and gate else reason

    # Routes are tried in order.
    exports = {"/v1/traces": receiver.store} | {
        f"/v1/{signal.name}": receiver.signal_handler(signal)
        for signal in OTHER_SIGNALS
    }
    zipkin = partial(receiver.store_zipkin, parses_tags=parses_zipkin_tags)
    exports = (exports if serves_otlp else {}) | {"/api/v2/spans": zipkin}
    app = _App(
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
        exception_handlers={404: _not_found} if serves_otlp else {},
    )
    app.direct_routes = {} if cors_origins else exports
    return app


@final
class _App(Starlette):
    """An application that passes POST requests for `direct_routes` straight to their handlers.

    Routing and the error middleware take a fifth of the time of a small request. The
    handlers need neither, because they return their errors as responses.
    """

    direct_routes: Mapping[str, Callable[[Request], Awaitable[Response]]]

    @override
    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope.get("method") == "POST" and (
            export := self.direct_routes.get(scope["path"])
        ):
            response = await export(Request(scope, receive))
            await response(scope, receive, send)
        else:
            await super().__call__(scope, receive, send)


async def _not_found(request: Request, _error: Exception) -> Response:
    return PlainTextResponse(
        f"Not found: {request.url.path}. Send spans to /v1/traces. Set "
        "OTEL_EXPORTER_OTLP_ENDPOINT to the URL without this path, or "
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT to the URL with it.\n",
        404,
    )


def _media_type(request: Request) -> str:
    return request.headers.get("content-type", "").partition(";")[0].strip().lower()


def _cors(origins: Sequence[str], headers: Sequence[str], max_age_s: int) -> Middleware:
    return Middleware(
        CORSMiddleware,
        # A pattern makes the response echo the request's origin. Browsers reject "*"
        # for requests with credentials, which include all `sendBeacon` requests.
        allow_origin_regex=origins_pattern(origins),
        allow_credentials=True,
        allow_methods=("POST",),
        allow_headers=headers,
        # Allow public websites to export to a stack on localhost.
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
        gate: Authenticator | None,
        bounds: BodyLimits,
        *,
        origins: str,
        allows_shortcuts: bool,
    ) -> None:
        """`origins` is the pattern of the allowed CORS origins."""
        self._origins = origins
        self._allows_shortcuts = allows_shortcuts
        self._ingest = ingest
        self._others = others
        self._read_timeout_s = read_timeout_s
        self._gate = gate
        self._bounds = bounds

    async def store(self, request: Request) -> Response:
        return await self._export_otlp(request, self._accept_spans)

    async def _accept_spans(self, body: bytes, encoding: _Encoding) -> bytes:
        # The server does not cancel a handler when its client disconnects.
        decoded = await self._ingest.accept(body, encoding.decode, shield=False)
        return encoding.response(decoded.rejected_spans, decoded.rejected_because)

    async def store_zipkin(self, request: Request, *, parses_tags: bool) -> Response:
        """Store Zipkin v2 spans. As in Zipkin, a body is JSON unless declared as protobuf."""
        is_protobuf = _media_type(request) in _ZIPKIN_PROTOBUF_TYPES
        decode = decode_zipkin_protobuf if is_protobuf else decode_zipkin_json

        async def accept(body: bytes, _encoding: _Encoding) -> bytes:
            decoded = await self._ingest.accept(
                body, partial(decode, parses_tags=parses_tags)
            )
            # The protocol has no partial success.
            if decoded.rejected_spans and not decoded.span_count:
                raise OtlpDecodeError(decoded.rejected_because)
            return b""

        response = await self._export(request, accept, _JSON)
        return response if response.body else Response(status_code=202)

    def signal_handler(
        self, signal: Signal
    ) -> Callable[[Request], Awaitable[Response]]:

        async def accept(body: bytes, encoding: _Encoding) -> bytes:
            is_json = encoding is _JSON
            return await self._others.accept(signal, body, is_json=is_json)

        async def handle(request: Request) -> Response:
            return await self._export_otlp(request, accept)

        return handle

    async def _export(
        self,
        request: Request,
        accept: Callable[[bytes, _Encoding], Awaitable[bytes]],
        encoding: _Encoding | None = None,
    ) -> Response:
        encoding = encoding or _ENCODINGS.get(_media_type(request))
        # Browsers send no preflight for types such as text/plain, nor after DNS rebinding,
        # but every POST has an Origin. SDKs send none, and may use any Host.
        origin = request.headers.get("origin")
        if origin is not None and not full_match(self._origins, origin):
            self._ingest.ledger.refuse("unauthorized")
            message = (
                f"pages from {origin[:_MAX_SHOWN_ORIGIN_CHARS]!r} may not export; "
                "allow that origin with --cors-origin, or in the receiver's cors setting"
            )
            return (encoding or _JSON).error_response(*PERMISSION_DENIED, message)
        if encoding is None:
            self._ingest.ledger.refuse("unsupported_media_type")
            supported = ", ".join(_ENCODINGS)
            message = f"Content-Type must be one of {supported}"
            return _JSON.error_response(415, INVALID_ARGUMENT, message)
        return await self._respond(request, accept, encoding)

    async def _export_otlp(
        self, request: Request, accept: Callable[[bytes, _Encoding], Awaitable[bytes]]
    ) -> Response:
        """Respond to `request`, and offer the server a shortcut for its repetitions."""
        response = await self._export(request, accept)
        add_shortcut = request.scope.pop(ADD_SHORTCUT, None)
        is_accepted = response.status_code == HTTPStatus.OK
        if add_shortcut and self._allows_shortcuts and is_accepted:
            encoding, coding = _ENCODINGS[_media_type(request)], content_coding(request)
            add_shortcut(partial(self._respond, request, accept, encoding, coding))
        return response

    async def _respond(
        self,
        request: Request,
        accept: Callable[[bytes, _Encoding], Awaitable[bytes]],
        encoding: _Encoding,
        coding: str = "",
        raw: bytes | None = None,
    ) -> Response:
        """Respond to `request`, or to one with the same head and the body `raw`."""
        ingest, bounds = self._ingest, self._bounds
        try:
            if self._gate:
                self._authenticate(request, self._gate)
            coding = coding or content_coding(request)
            with Reservation(ingest.held) as share:
                if raw is None:
                    timeout_s = self._read_timeout_s
                    raw = await read_body(request, share, timeout_s, bounds.as_sent)
                raw = await decompress_body(raw, coding, ingest, share, bounds)
                response_body = await accept(raw, encoding)
        except BusyError as error:
            self._ingest.ledger.refuse("busy")
            return encoding.error_response(503, UNAVAILABLE, str(error))
        except RequestRejectedError as rejection:
            self._ingest.ledger.refuse(rejection.reason)
            return encoding.error_response(
                rejection.http_status, rejection.rpc_code, str(rejection)
            )
        except OtlpDecodeError as error:
            return encoding.error_response(400, INVALID_ARGUMENT, str(error))
        except StoreUnavailableError as error:
            return encoding.error_response(503, UNAVAILABLE, str(error))
        if response_body == (success := _full_success(encoding.media_type)).body:
            return success
        return Response(response_body, media_type=encoding.media_type)

    def _authenticate(self, request: Request, gate: Authenticator) -> None:
        if denial := gate.deny(request.headers):
            address = request.client.host if request.client else ""
            self._ingest.auth_failures.record(address, denial.message)
            raise RequestRejectedError(
                "unauthorized", denial.http_status, denial.rpc_code, denial.message
            )
