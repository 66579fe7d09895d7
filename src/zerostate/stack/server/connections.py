"""Timeouts, idle eviction and shortcuts for HTTP connections."""

import asyncio
import heapq
import math
from collections.abc import Container, Iterable
from functools import partial
from operator import attrgetter
from typing import Any, Final, cast, final

import httptools
from starlette.responses import PlainTextResponse
from typing_extensions import override
from uvicorn.protocols.http.flow_control import CLOSE_HEADER, HIGH_WATER_LIMIT
from uvicorn.protocols.http.httptools_impl import (
    HttpToolsProtocol,
    RequestResponseCycle,
)
from uvicorn.server import ServerState

from zerostate.stack.server.descriptors import DescriptorBudget
from zerostate.stack.server.drain_body import IS_RECEIVED
from zerostate.stack.server.shortcut import (
    ADD_SHORTCUT,
    BodyHandler,
    Shortcut,
    serialise,
)
from zerostate.stack.server.sockets import SEND_TIMEOUT_MS, USER_TIMEOUT

HEAD_TIMEOUT_S: Final = 30.0
"""Timeout for reading request headers, measured from the connect or their first byte.
Browsers keep preconnected sockets idle for about 10 s."""

MAX_HEAD_BYTES: Final = 64 * 1024
"""Maximum size of an incomplete request head or trailer section."""

MAX_PIPELINED: Final = 256
"""Maximum number of requests that may wait for an earlier one on their connection."""

TLS_SHUTDOWN_TIMEOUT_S: Final = 1.0
"""Timeout for the TLS shutdown handshake. Idle clients never complete it, and would hold
their file descriptors."""

MIN_IDLE_S: Final = 1.0
"""Minimum idle time before a connection is evicted, since a request may be in transit."""


@final
class ConnectionTracker(ServerState):
    """A uvicorn server state that evicts idle connections.

    Connections are limited only by file descriptors. When those run low, the longest
    idle connections are closed; their clients reconnect on demand.
    """

    def __init__(self, descriptors: DescriptorBudget) -> None:
        """Create a tracker. The `descriptors` budget may be shared with other servers."""
        super().__init__()
        self._descriptors = descriptors
        self.incomplete: Final[dict[Connection, bytes]] = {}
        """The first parts of requests that can take a shortcut if the rest follows soon."""

    def parse_incomplete(self) -> None:
        """Subject the `incomplete` requests to the usual timeouts and memory limits."""
        for connection in tuple(self.incomplete):
            connection.parse_incomplete()

    def evict_idle(self, now_s: float) -> None:
        """Close idle connections if too many descriptors are in use.

        Call this several times per second, with the event loop's time.
        """
        excess = self._descriptors.count_excess()
        if not excess:
            return
        idle = [
            connection
            for connection in self.connections
            if isinstance(connection, Connection)
            and connection.idle
            and connection.idle_since_s <= now_s - MIN_IDLE_S
        ]
        for connection in heapq.nsmallest(excess, idle, attrgetter("idle_since_s")):
            connection.timeout_keep_alive_handler()

    def abort_all(self) -> None:
        for connection in tuple(self.connections):
            connection.transport.abort()


@final
class Connection(HttpToolsProtocol):
    """uvicorn's HTTP/1.1 protocol, with limits on request heads and half-close support.

    A client that half-closes after its request still receives the response, unless it
    is a browser: browsers close the connection when the user navigates away.
    """

    def __init__(self, *arguments: Any, **keywords: Any) -> None:  # noqa: ANN401 - uvicorn's
        super().__init__(*arguments, **keywords)
        self.idle_since_s = self.loop.time()
        self._head_due_s: float | None = None
        self._close_due_s: float | None = None
        self._close_timer: asyncio.TimerHandle | None = None
        self._timer_due_s = math.inf
        self._send_timer: asyncio.TimerHandle | None = None
        self._client_finished = False
        self._head_bytes = 0
        self._last_byte = b""
        self._serving: RequestResponseCycle | None = None
        self._shortcuts: dict[str, Shortcut] = {}
        """By path."""
        self._incomplete = cast("ConnectionTracker", self.server_state).incomplete
        self._next_head = b""
        self._reset_parser()

    def _reset_parser(self) -> None:
        self.parser = httptools.HttpRequestParser(self)
        self.parser.set_dangerous_leniencies(lenient_data_after_close=True)

    @property
    def idle(self) -> bool:
        """Whether no request is in flight or partially received."""
        return self._between_requests and self._head_due_s is None

    @property
    def _between_requests(self) -> bool:
        cycle: RequestResponseCycle | None = self.cycle
        return cycle is None or cycle.response_complete

    @property
    def _is_in_head(self) -> bool:
        cycle: RequestResponseCycle | None = self.cycle
        return cycle is None or not cycle.more_body

    @override
    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]  # as uvicorn's
        super().connection_made(transport)
        if self.client and "." in self.client[0]:
            # A socket on ``::`` reports an IPv4 client as ``::ffff:192.0.2.1``.
            self.client = self.client[0].removeprefix("::ffff:"), self.client[1]
        self._close_at(self.idle_since_s + HEAD_TIMEOUT_S)

    @override
    def connection_lost(self, exc: Exception | None) -> None:
        self.parse_incomplete()
        self._shortcuts.clear()
        super().connection_lost(exc)
        if self._close_timer:
            self._close_timer.cancel()
        if self._send_timer:
            self._send_timer.cancel()
        # uvicorn notifies only the newest request. If requests are pipelined, an earlier
        # one is being served, and would write to the closed transport.
        if self._serving and not self._serving.response_complete:
            self._serving.disconnected = True
            self._serving.message_event.set()

    @override
    def pause_writing(self) -> None:
        super().pause_writing()
        if not USER_TIMEOUT:
            self._abort_if_stalled(math.inf)

    @override
    def resume_writing(self) -> None:
        super().resume_writing()
        if self._send_timer:
            self._send_timer.cancel()

    def _abort_if_stalled(self, earlier_bytes: float) -> None:
        unsent_bytes = self.transport.get_write_buffer_size()
        if unsent_bytes >= earlier_bytes:
            self.transport.abort()
        else:
            self._send_timer = self.loop.call_later(
                SEND_TIMEOUT_MS / 1000, self._abort_if_stalled, unsent_bytes
            )

    @override
    def _start_asgi_task(self, cycle: RequestResponseCycle, app: Any) -> None:
        self._serving = cycle
        super()._start_asgi_task(cycle, app)

    @override
    def data_received(self, data: bytes) -> None:  # type: ignore[override]  # transports pass only bytes
        self._unset_keepalive_if_required()
        if self._shortcuts and IS_RECEIVED in self.scope:
            if self._incomplete:
                data = self._incomplete.pop(self, b"") + data
            if self._take_shortcut(data):
                return
        self._receive(data)

    def parse_incomplete(self) -> None:
        if data := self._incomplete.pop(self, None):
            self._receive(data)

    def _take_shortcut(self, data: bytes) -> bool:
        """Start or buffer the request in `data`, and return whether a shortcut applies."""
        for shortcut in self._shortcuts.values():
            if extent := shortcut.find_body(data):
                break
        else:
            return False
        if not self.cycle.response_complete or self.flow.write_paused:
            return False
        if len(data) == extent[1]:
            self.cycle = self._serving = shortcut.cycle
            self.cycle.response_complete = False
            serving = self._serve(shortcut, data[extent[0] :])
            self.tasks.add(self.loop.create_task(serving, context=shortcut.context))
            return True
        # Many clients write the head and the body separately.
        if len(data) < min(extent[1], HIGH_WATER_LIMIT):
            self._incomplete[self] = data
            return True
        return False

    async def _serve(self, shortcut: Shortcut, body: bytes) -> None:
        cycle = shortcut.cycle
        try:
            response = await shortcut.handler(body)
        except (Exception, asyncio.CancelledError):
            self.logger.exception("Exception in request handler")
            response = PlainTextResponse("Internal Server Error", 500)
            cycle.keep_alive = False
        self.tasks.discard(asyncio.current_task())
        if cycle.disconnected:
            return
        headers = self.server_state.default_headers
        if cycle.keep_alive:
            self.transport.write(serialise(response, headers))
        else:
            self.transport.write(serialise(response, [*headers, CLOSE_HEADER]))
            self.transport.close()
        cycle.response_complete = True
        self.on_response_complete()

    def _add_shortcut(self, head: bytes, handler: BodyHandler) -> None:
        cycle = self._serving
        if cycle and (shortcut := Shortcut.of(head, handler, cycle)):
            self._shortcuts[cycle.scope["path"]] = shortcut

    def _receive(self, data: bytes) -> None:
        # The scope is None before the first request.
        scope = cast("Container[str] | None", self.scope)
        if data.startswith(b"POST ") and (scope is None or IS_RECEIVED in scope):
            self._next_head = data[: data.find(b"\r\n\r\n", 0, MAX_HEAD_BYTES) + 4]
        self._head_bytes += len(data)
        if self._is_in_head:
            data = _with_crlf(self._last_byte, data)
        self._last_byte = data[-1:]
        if not self._parse(data) or self._head_bytes > MAX_HEAD_BYTES:
            self.logger.warning("Invalid HTTP request received.")
            self.send_400_response("Invalid HTTP request received.")
        if self._between_requests and not self.transport.is_closing():
            if self._head_due_s is None:
                self._head_due_s = self.loop.time() + HEAD_TIMEOUT_S
            self._close_at(self._head_due_s)

    def _parse(self, data: bytes) -> bool:
        """Feed `data` to the parser, and return whether it is valid."""
        while True:
            try:
                self.parser.feed_data(data)
            except httptools.HttpParserError:
                return False
            except httptools.HttpParserUpgrade as upgrade:
                if self.scope["method"] == "CONNECT":
                    return False
                # Java's client offers HTTP/2 in its first request. The parser skips the
                # body of such a request, so it must see it again without the offer.
                data = self._head_without_upgrade() + data[upgrade.args[0] :]
                self._reset_parser()
            else:
                return True

    def _head_without_upgrade(self) -> bytes:
        version = self.parser.get_http_version().encode()
        lines = [b"%b %b HTTP/%b" % (self.parser.get_method(), self.url, version)]
        lines += (b"%b: %b" % pair for pair in self.headers if pair[0] != b"upgrade")
        return b"\r\n".join([*lines, b"", b""])

    @override
    def on_headers_complete(self) -> None:
        if len(self.pipeline) >= MAX_PIPELINED:
            raise httptools.HttpParserError("too many pipelined requests")
        self._head_bytes = 0
        head, self._next_head = self._next_head, b""
        if head:
            self.scope[ADD_SHORTCUT] = partial(self._add_shortcut, head)  # type: ignore[typeddict-unknown-key]  # an extension
        super().on_headers_complete()
        if not self.parser.should_upgrade():
            # Trailer fields must not be added to the request's headers.
            self.headers = []

    @override
    def on_body(self, body: bytes) -> None:
        self._head_bytes = 0
        super().on_body(body)

    @override
    def on_message_complete(self) -> None:
        super().on_message_complete()
        self.scope[IS_RECEIVED] = True  # type: ignore[typeddict-unknown-key]  # an extension

    @override
    def eof_received(self) -> bool:  # type: ignore[override]  # as asyncio's
        self._client_finished = True
        self.parse_incomplete()
        if self.transport.get_extra_info("sslcontext"):
            # TLS connections cannot be half closed.
            return False
        if self._between_requests or self.cycle.more_body:
            return False
        return not _is_browser(self.cycle.scope["headers"])

    @override
    def timeout_keep_alive_handler(self) -> None:
        super().timeout_keep_alive_handler()
        self._schedule_tls_abort()

    @override
    def shutdown(self) -> None:
        self.parse_incomplete()
        super().shutdown()
        self._schedule_tls_abort()

    def _schedule_tls_abort(self) -> None:
        if self.transport.is_closing() and self.transport.get_extra_info("sslcontext"):
            self.loop.call_later(TLS_SHUTDOWN_TIMEOUT_S, self.transport.abort)

    @override
    def on_response_complete(self) -> None:
        self._head_due_s = None
        self.idle_since_s = self.loop.time()
        if self.pipeline or self.transport.is_closing():
            super().on_response_complete()
        else:
            self.flow.resume_reading()
            self._close_at(self.idle_since_s + self.timeout_keep_alive)
        if self._client_finished and self._between_requests:
            self.transport.close()

    @override
    def _should_upgrade(self) -> bool:
        # Keeps uvicorn from dispatching a request that `_parse` is going to replay.
        return True

    @override
    def _unset_keepalive_if_required(self) -> None:
        self._close_due_s = None

    def _close_at(self, due_s: float) -> None:
        """Set the idle deadline. An earlier timer is kept, to save one per request."""
        self._close_due_s = due_s
        if due_s < self._timer_due_s:
            if self._close_timer:
                self._close_timer.cancel()
            self._timer_due_s = due_s
            self._close_timer = self.loop.call_at(due_s, self._close_if_due)

    def _close_if_due(self) -> None:
        now_s, self._timer_due_s = self._timer_due_s, math.inf
        if self._close_due_s is None:
            return
        if self._close_due_s <= now_s:
            self.timeout_keep_alive_handler()
        else:
            self._close_at(self._close_due_s)


def _is_browser(headers: Iterable[tuple[bytes, bytes]]) -> bool:
    return any(
        name == b"user-agent" and value.startswith(b"Mozilla/")
        for name, value in headers
    )


def _with_crlf(previous: bytes, data: bytes) -> bytes:
    """Convert the bare line feeds of a request head in `data`, which follows `previous`.

    RFC 9112, section 2.2, allows them, and shell scripts send them. A body is unchanged.
    """
    first_cr = data.find(b"\r")
    start = previous + (data if first_cr < 0 else data[:first_cr])
    head, blank, _ = start.partition(b"\n\n")
    if previous == b"\r" or (first_cr >= 0 and not blank):
        return data
    end = len(head) + len(blank) - len(previous)
    return data[:end].replace(b"\n", b"\r\n") + data[end:]
