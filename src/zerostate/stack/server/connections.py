"""Clients' HTTP connections: which may stay open, and for how long."""

import asyncio
import heapq
from collections.abc import Iterable
from operator import attrgetter
from typing import Any, Final, final

from typing_extensions import override
from uvicorn.protocols.http.h11_impl import H11Protocol, RequestResponseCycle
from uvicorn.server import ServerState

from zerostate.stack.server.descriptors import Descriptors

HEAD_TIMEOUT_S: Final = 30.0
"""Longest wait for a request's head, in seconds, from the start of the connection or the
head's first byte. Browsers connect ahead of need, and wait some 10 s."""

TLS_END_S: Final = 1.0
"""How long a client may take to agree that an encrypted connection ends, in seconds. Idle ones
do not look, and would keep their descriptors."""

MIN_IDLE_S: Final = 1.0
"""How long a connection is left alone in any case, in seconds: a request may be coming."""


@final
class Clients(ServerState):
    """uvicorn's state of one server, which keeps its connections within bounds.

    There may be as many as there are file descriptors. When these run out, connections
    idle for longest give way to new ones; their clients connect again when they have
    something to send.
    """

    def __init__(self, descriptors: Descriptors) -> None:
        """Keep within `descriptors`, which other servers may use too."""
        super().__init__()
        self._descriptors = descriptors

    def make_room(self, now_s: float) -> None:
        """Close idle connections if too many descriptors are in use.

        To be called several times a second.

        Args:
            now_s: The event loop's time.
        """
        excess = self._descriptors.count_excess()
        if not excess:
            return
        idle = [
            one
            for one in self.connections
            if isinstance(one, Connection)
            and one.idle
            and one.idle_since_s <= now_s - MIN_IDLE_S
        ]
        for connection in heapq.nsmallest(excess, idle, attrgetter("idle_since_s")):
            connection.timeout_keep_alive_handler()

    def cut_off(self) -> None:
        """Close all connections at once; requests end as if their clients had gone."""
        for connection in tuple(self.connections):
            connection.transport.abort()


@final
class Connection(H11Protocol):
    """uvicorn's protocol for one connection, for servers that have many.

    A client that says nothing is cut off in the end; one that has closed its side after
    a request still gets the answer, unless it is a browser: these close a connection when
    their reader has left.
    """

    def __init__(self, *arguments: Any, **named: Any) -> None:  # noqa: ANN401 - uvicorn's
        """Begin a connection; the arguments are uvicorn's."""
        super().__init__(*arguments, **named)
        self.idle_since_s = self.loop.time()
        self._head_due_s: float | None = None
        self._client_finished = False

    @property
    def idle(self) -> bool:
        """Whether no request is under way, nor the beginning of one."""
        return self._between_requests and self._head_due_s is None

    @property
    def _between_requests(self) -> bool:
        cycle: RequestResponseCycle | None = self.cycle
        return cycle is None or cycle.response_complete

    @override
    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]  # as uvicorn's
        super().connection_made(transport)
        self._close_at(self.idle_since_s + HEAD_TIMEOUT_S)

    @override
    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        if self._between_requests and not self.transport.is_closing():
            if self._head_due_s is None:
                self._head_due_s = self.loop.time() + HEAD_TIMEOUT_S
            # uvicorn's own timer ends with the first byte.
            self._close_at(self._head_due_s)

    @override
    def eof_received(self) -> bool:  # type: ignore[override]  # as asyncio's
        self._client_finished = True
        if self.transport.get_extra_info("sslcontext"):
            # TLS connections cannot be half closed.
            return False
        if self._between_requests or self.cycle.more_body:
            return False
        return not _is_browser(self.cycle.scope["headers"])

    @override
    def timeout_keep_alive_handler(self) -> None:
        super().timeout_keep_alive_handler()
        self._end_soon()

    @override
    def shutdown(self) -> None:
        super().shutdown()
        self._end_soon()

    def _end_soon(self) -> None:
        if self.transport.is_closing() and self.transport.get_extra_info("sslcontext"):
            self.loop.call_later(TLS_END_S, self.transport.abort)

    @override
    def on_response_complete(self) -> None:
        self._head_due_s = None
        self.idle_since_s = self.loop.time()
        super().on_response_complete()
        if self._client_finished and self._between_requests:
            self.transport.close()

    @override
    def _should_upgrade(self) -> bool:
        # Java's client offers HTTP/2 on each connection: nothing to warn of.
        return False

    def _close_at(self, due_s: float) -> None:
        self._unset_keepalive_if_required()
        self.timeout_keep_alive_task = self.loop.call_at(
            due_s, self.timeout_keep_alive_handler
        )


def _is_browser(headers: Iterable[tuple[bytes, bytes]]) -> bool:
    return any(
        name == b"user-agent" and value.startswith(b"Mozilla/")
        for name, value in headers
    )
