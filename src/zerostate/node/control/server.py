"""The local control API of a running node: JSON lines over a Unix socket.

A request is ``{"id", "method", "params"}``. The server sends any number of ``{"id",
"progress": {"stage", "text", "data"}}`` lines, then either ``{"id", "result"}`` or
``{"id", "error": {"code", "message", "data"}}``; an error may include a ``hint``.

Each connection handles one request at a time, and connections are served concurrently.
Access is controlled by the permissions of the socket's directory. A request is
cancelled when its client disconnects, unless its method must run to completion.
"""

import errno
import json
import logging
import math
import os
import select
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Collection,
    Mapping,
)
from contextlib import aclosing, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar, final

import trio

from zerostate.errors import (
    ConfigError,
    InternalError,
    InvalidQueryError,
    ZeroStateError,
)
from zerostate.node.progress import Progress
from zerostate.p2p.background import open_background, start_clean

if TYPE_CHECKING:
    # py-libp2p brings the trio-stubs of trio-typing, which shadow trio's own types.
    from trio_typing import TaskStatus

MAX_REQUEST_BYTES: Final = 1 << 20
"""Maximum length of a request line; a longer one closes the connection."""

MAX_CONNECTIONS: Final = 256
"""Maximum number of concurrent connections.

Further connections wait in the listen queue; beyond `BACKLOG`, ``connect`` blocks.
"""

BACKLOG: Final = 128
"""Length of the listen queue (the traditional ``somaxconn`` on Linux)."""

ACCEPT_RETRY_DELAY_S: Final = 0.1
"""Delay before retrying ``accept`` after running out of file descriptors or memory."""

RECHECK_S: Final = 0.5
"""Interval for polling for a disconnect while the socket stays readable.

That is the case when the client has sent unread data or shut down its write side.
"""

_RESOURCE_ERRNOS: Final = frozenset(
    {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}
)
_READ_BYTES: Final = 1 << 16
_SOCKET_MODE: Final = 0o600

Params = Mapping[str, object]
Method = Callable[[Params, Progress], Awaitable[Mapping[str, object]]]
"""A request handler. A `ZeroStateError` that it raises becomes an error response."""

_Id = TypeVar("_Id")

_logger: Final = logging.getLogger("zerostate.node.control")


class CommandError(ZeroStateError):
    """A method failure that carries a partial result.

    Attributes:
        reported_code: Error code sent to the client.
        data: JSON-serialisable partial result.
    """

    code = "command"

    def __init__(
        self,
        code: str,
        message: str,
        data: Mapping[str, object],
        hint: str | None = None,
    ) -> None:
        super().__init__(message)
        self.hint = hint
        self.reported_code = code
        self.data = data


@final
class ControlServer:
    def __init__(
        self,
        path: Path,
        methods: Mapping[str, Method],
        *,
        non_cancellable: Collection[str] = (),
    ) -> None:
        """Configure the server; call `serve` to start it.

        Methods named in `non_cancellable` continue after their client disconnects, and their
        progress is discarded. All others are cancelled.
        """
        self._path = path
        self._methods = methods
        self._non_cancellable = non_cancellable

    async def serve(
        self, *, task_status: "TaskStatus[None]" = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Serve until cancelled; the socket file is removed on exit.

        Raises:
            ConfigError: The socket cannot be created.
        """
        listener = await self._listen()
        slots = trio.Semaphore(MAX_CONNECTIONS)
        try:
            async with trio.open_nursery() as nursery:
                task_status.started()
                while True:
                    # Acquire first: every accepted connection uses a file descriptor.
                    await slots.acquire()
                    stream = await self._accept(listener)
                    nursery.start_soon(self._serve_connection, stream, slots)
        finally:
            listener.socket.close()
            self._path.unlink(missing_ok=True)

    async def _listen(self) -> trio.SocketListener:
        sock = trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_STREAM)
        try:
            self._path.unlink(missing_ok=True)
            await sock.bind(str(self._path))
            self._path.chmod(_SOCKET_MODE)
            sock.listen(BACKLOG)
        except OSError as exc:
            sock.close()
            raise ConfigError(
                f"{self._path}: cannot create the control socket ({exc})"
            ) from exc
        return trio.SocketListener(sock)

    async def _accept(self, listener: trio.SocketListener) -> trio.SocketStream:
        """Accept the next connection, retrying indefinitely while resources are exhausted."""
        is_logged = False
        while True:
            try:
                return await listener.accept()
            except OSError as exc:
                if exc.errno not in _RESOURCE_ERRNOS:
                    raise
                if not is_logged:
                    _logger.warning(
                        "%s: cannot accept control connections (%s); retrying"
                        " every %s s",
                        self._path,
                        os.strerror(exc.errno),
                        ACCEPT_RETRY_DELAY_S,
                    )
                is_logged = True
            await trio.sleep(ACCEPT_RETRY_DELAY_S)

    async def _serve_connection(
        self, stream: trio.SocketStream, slots: trio.Semaphore
    ) -> None:
        try:
            async with stream, aclosing(_lines(stream)) as lines:
                async for line in lines:
                    await self._handle_request(stream, line)
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            _logger.debug("control client disconnected")
        finally:
            slots.release()

    async def _handle_request(self, stream: trio.SocketStream, line: bytes) -> None:
        request_id: object = None

        async def send(reply: Mapping[str, object]) -> None:
            data = json.dumps({"id": request_id, **reply}).encode() + b"\n"
            await _send(stream, data)

        async def progress(
            stage: str, text: str, data: Mapping[str, object] | None = None, /
        ) -> None:
            reported: dict[str, object] = {"stage": stage, "text": text}
            if data is not None:
                reported["data"] = data
            await send({"progress": reported})

        try:
            request = _decode(line)
            request_id = request.get("id")
            name, params = self._parse(request)
            if name in self._non_cancellable:
                result = await self._methods[name](params, _ignore_disconnect(progress))
            else:
                call = partial(self._methods[name], params, progress)
                result = await _cancel_on_disconnect(stream, call)
        except CommandError as exc:
            await send({"error": _error(exc.reported_code, exc, exc.data)})
        except ZeroStateError as exc:
            await send({"error": _error(exc.code, exc, {})})
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            raise
        except Exception as exc:  # a failing request must not stop the node
            _logger.exception("a control method failed")
            await send({"error": _error(InternalError.code, exc, {})})
        else:
            await send({"result": result})

    def _parse(self, request: Params) -> tuple[str, Params]:
        name = request.get("method")
        if not isinstance(name, str) or name not in self._methods:
            known = ", ".join(sorted(self._methods))
            raise InvalidQueryError(
                f"method: unknown method {name!r}; supported: {known}"
            )
        params = request.get("params", {})
        if not isinstance(params, dict):
            raise InvalidQueryError("params: must be a JSON object")
        return name, params


async def _send(stream: trio.SocketStream, data: bytes) -> None:
    await trio.lowlevel.checkpoint_if_cancelled()
    # A direct write saves an event loop iteration; `send_all` handles any error.
    with suppress(OSError):
        data = data[os.write(stream.socket.fileno(), data) :]
    if data:
        await stream.send_all(data)


def _decode(line: bytes) -> Params:
    try:
        request = json.loads(line)
    except (RecursionError, ValueError) as exc:
        raise InvalidQueryError("request must be a single line of JSON") from exc
    if not isinstance(request, dict):
        raise InvalidQueryError("request must be a JSON object")
    return request


async def _cancel_on_disconnect(
    stream: trio.SocketStream, call: Callable[[], Awaitable[Mapping[str, object]]]
) -> Mapping[str, object]:
    """Return the result of `call`, cancelling it if the client disconnects.

    Raises:
        trio.BrokenResourceError: The client disconnected.
    """

    async def watch() -> None:
        await wait_disconnected(stream.socket)
        nursery.cancel_scope.cancel()

    async with open_background() as nursery:
        start_clean(nursery, watch)
        return await call()
    raise trio.BrokenResourceError("client disconnected")


def _ignore_disconnect(progress: Progress) -> Progress:
    """Wrap `progress` so that it discards updates after the client disconnects."""

    async def report(
        stage: str, text: str, data: Mapping[str, object] | None = None, /
    ) -> None:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            await progress(stage, text, data)

    return report


def _error(code: str, exc: Exception, data: Mapping[str, object]) -> dict[str, object]:
    error: dict[str, object] = {"code": code, "message": str(exc), "data": data}
    if isinstance(exc, ZeroStateError) and exc.hint:
        error["hint"] = exc.hint
    return error


async def _lines(stream: trio.SocketStream) -> AsyncGenerator[bytes, None]:
    buffer = bytearray()
    while chunk := await stream.receive_some(_READ_BYTES):
        buffer += chunk
        while (end := buffer.find(b"\n")) >= 0:
            yield bytes(buffer[:end])
            del buffer[: end + 1]
        if len(buffer) > MAX_REQUEST_BYTES:
            _logger.warning("a control request exceeds %d bytes", MAX_REQUEST_BYTES)
            return


async def wait_disconnected(sock: trio.socket.SocketType) -> None:
    """Wait until the client closes a Unix stream socket, without reading from it.

    A half-close (``shutdown``) does not count, because the client still expects a
    response. No other task may be waiting for `sock` to become readable.
    """
    while not _is_disconnected(sock):
        await trio.lowlevel.wait_readable(sock.fileno())
        if not _is_disconnected(sock):
            await trio.sleep(RECHECK_S)


def _is_disconnected(sock: trio.socket.SocketType) -> bool:
    poller = select.poll()
    # POLLHUP is reported even with an empty event mask.
    poller.register(sock.fileno(), 0)
    return bool(poller.poll(0))


def text(params: Params, name: str) -> str:
    """Return the non-empty string parameter `name`, or raise `InvalidQueryError`."""
    value = params.get(name)
    if not isinstance(value, str) or not value or "\0" in value:
        raise InvalidQueryError(f"{name}: must be a non-empty string")
    return value


def identifier(params: Params, name: str, parse: Callable[[str], _Id]) -> _Id:
    """Return the parameter `name` converted by `parse`, or raise `InvalidQueryError`."""
    try:
        return parse(text(params, name))
    except ValueError as exc:
        raise InvalidQueryError(f"{name}: {exc}") from exc


def number(
    params: Params,
    name: str,
    default: float | None = None,
    maximum: float = math.inf,
) -> float:
    """Return the parameter `name` as a number in (0, `maximum`], or raise `InvalidQueryError`."""
    value = params.get(name, default)
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise InvalidQueryError(f"{name}: must be a number, got {value!r}")
    if not math.isfinite(value):
        raise InvalidQueryError(f"{name}: must be a finite number, got {value!r}")
    if not 0 < value <= maximum:
        raise InvalidQueryError(f"{name}: must be > 0 and <= {maximum}, got {value}")
    return float(value)


def integer(
    params: Params,
    name: str,
    default: int,
    maximum: int | None = None,
    *,
    minimum: int = 1,
) -> int:
    """Return the integer parameter `name` within inclusive bounds, or raise `InvalidQueryError`."""
    value = params.get(name, default)
    upper_bound = "" if maximum is None else f" and <= {maximum}"
    if (
        isinstance(value, bool)
        or not isinstance(value, int)
        or not minimum <= value <= (value if maximum is None else maximum)
    ):
        raise InvalidQueryError(
            f"{name}: must be an integer >= {minimum}{upper_bound}, got {value!r}"
        )
    return value


def flag(params: Params, name: str) -> bool:
    """Return the boolean parameter `name` (default false), or raise `InvalidQueryError`."""
    value = params.get(name, False)
    if not isinstance(value, bool):
        raise InvalidQueryError(f"{name}: must be true or false, got {value!r}")
    return value
