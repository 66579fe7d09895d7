"""uvicorn, run as a part of a program rather than as the program."""

import asyncio
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, final

import uvicorn
from starlette.types import ASGIApp
from typing_extensions import override

from zerostate.stack.access.certificates import Certificates
from zerostate.stack.server.connections import Clients, Connection
from zerostate.stack.server.descriptors import Descriptors
from zerostate.stack.server.drain_body import UnreadBodies
from zerostate.stack.server.sockets import BACKLOG

ACCEPTED_AT_ONCE: Final = 64
"""Connections accepted before the event loop does something else."""

HANDSHAKE_TIMEOUT_S: Final = 10.0
"""Longest wait for a client to begin an encrypted connection, in seconds. Until then it cannot
give way to others."""

KEEP_ALIVE_S: Final = 75
"""How long an idle connection is kept: longer than exporters wait between batches,
so that they do not write into a connection that is just being closed."""


@final
class WebServer(uvicorn.Server):
    """Serves one ASGI application on a socket that is already listening."""

    def __init__(
        self,
        app: ASGIApp,
        listening: socket.socket,
        drain_s: float,
        descriptors: Descriptors | None = None,
        certificates: Certificates | None = None,
    ) -> None:
        """Prepare to serve.

        Args:
            app: The application; gets no lifespan events.
            listening: The socket; closed when serving ends.
            drain_s: How long requests under way may take after `stop`, in seconds.
            descriptors: What connections may use; None takes what the process has.
            certificates: Those to encrypt with; None for no encryption.
        """
        super().__init__(
            uvicorn.Config(
                UnreadBodies(app),
                http=Connection,
                ws="none",
                lifespan="off",
                interface="asgi3",
                # Logging is the program's business.
                log_config=None,
                access_log=False,
                # Nobody stands before us whose headers we would believe.
                proxy_headers=False,
                server_header=False,
                backlog=ACCEPTED_AT_ONCE,
                timeout_keep_alive=KEEP_ALIVE_S,
                # Only for what goes on without a client, which is worth an error.
                timeout_graceful_shutdown=int(drain_s) + 1,
                ssl_context_factory=certificates
                and (lambda _config, _default: certificates.server_context()),
            )
        )
        self._clients = Clients(descriptors or Descriptors.of_process())
        self.server_state = self._clients
        self._listening = listening
        self._drain_s = drain_s
        self.ready: Final = asyncio.Event()

    async def run_until_stopped(self) -> None:
        """Serve until `stop`, then drain."""
        await self.serve(sockets=[self._listening])

    def stop(self) -> None:
        """Take no more connections and let requests under way end.

        Clients that are still sending when the time is over are cut off.
        """
        self.should_exit = True
        asyncio.get_running_loop().call_later(self._drain_s, self._clients.cut_off)

    @override
    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Leave signals alone: the program has several servers and one handler."""
        yield

    @override
    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        if self.config.is_ssl:
            await self._listen_encrypted()
        else:
            await super().startup(sockets=sockets)
        # asyncio takes one number for both: how many it accepts at once, and how many
        # may wait for that.
        self._listening.listen(BACKLOG)
        self.ready.set()

    async def _listen_encrypted(self) -> None:
        """Do as uvicorn does, which lets a client begin its encryption for a minute."""

        def connection() -> Connection:
            return Connection(
                config=self.config, server_state=self.server_state, app_state={}
            )

        server = await asyncio.get_running_loop().create_server(
            connection,
            sock=self._listening,
            ssl=self.config.ssl,
            ssl_handshake_timeout=HANDSHAKE_TIMEOUT_S,
            backlog=ACCEPTED_AT_ONCE,
        )
        self.servers = [server]
        self.started = True

    @override
    async def on_tick(self, counter: int) -> bool:
        self._clients.make_room(asyncio.get_running_loop().time())
        return await super().on_tick(counter)
