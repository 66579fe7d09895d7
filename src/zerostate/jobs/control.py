"""Client for a node's control socket (JSON lines over a Unix socket)."""

import asyncio
import json
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, final

from zerostate._base.failures import ReportedError
from zerostate.errors import NodeNotRunningError, PeerLostError, ProcessError

MAX_LINE_BYTES: Final = 1 << 20
"""Maximum size of a response line. Typical results are a few KB."""

_CONNECT_TIMEOUT_S: Final = 5.0

Progress = Callable[[str, str, Mapping[str, object]], None]
"""Progress callback: stage (``guild.formed``), message, and structured data such as ids."""


class ControlError(ReportedError):
    """Error response to a control request.

    Attributes:
        data: Additional details, such as the trace id of a failed task.
    """

    def __init__(
        self, code: str, message: str, data: Mapping[str, object], hint: object = None
    ) -> None:
        super().__init__(code, message, hint)
        self.data = data


@final
class ControlClient:
    """Control socket client that opens one connection per call."""

    def __init__(
        self,
        name: str,
        path: Path,
        *,
        unreachable: type[PeerLostError | NodeNotRunningError] = PeerLostError,
    ) -> None:
        """Create a client for the node `name` without connecting.

        `unreachable` is raised if the connection fails (e.g. a stale socket) or closes
        before the response arrives.
        """
        self._name = name
        self._path = path
        self._unreachable = unreachable

    async def call(
        self,
        method: str,
        params: Mapping[str, object],
        *,
        timeout_s: float,
        on_progress: Progress | None = None,
    ) -> Mapping[str, object]:
        """Send a request and return its result.

        After a timeout or cancellation the node may still process the request.

        Raises:
            ControlError: The node returned an error.
            PeerLostError: The connection failed or closed early; see `unreachable`.
            ProcessError: The request timed out or the response is malformed.
        """
        reader, writer = await self._connect()
        try:
            async with asyncio.timeout(timeout_s):
                request = {"id": 1, "method": method, "params": params}
                writer.write(json.dumps(request).encode() + b"\n")
                await writer.drain()
                return await self._read_response(reader, method, on_progress)
        except TimeoutError:
            raise ProcessError(
                f"{self._name} did not respond to {method!r} within {timeout_s:g} s"
            ) from None
        except OSError as exc:
            raise self._disconnected(method) from exc
        finally:
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()

    def _disconnected(self, method: str) -> PeerLostError | NodeNotRunningError:
        return self._unreachable(f"{self._name} disconnected during {method!r}")

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        try:
            async with asyncio.timeout(_CONNECT_TIMEOUT_S):
                return await asyncio.open_unix_connection(
                    self._path, limit=MAX_LINE_BYTES
                )
        except OSError as exc:
            reason = str(exc) or f"timed out after {_CONNECT_TIMEOUT_S:g} s"
            raise self._unreachable(
                f"cannot connect to the node at {self._path}: {reason}"
            ) from exc

    async def _read_response(
        self,
        reader: asyncio.StreamReader,
        method: str,
        on_progress: Progress | None,
    ) -> Mapping[str, object]:
        while True:
            match await self._read_line(reader, method):
                case {"progress": {"stage": str(stage), "text": str(text), **rest}}:
                    if on_progress is not None:
                        on_progress(stage, text, _object(rest.get("data")))
                case {"result": dict(result)}:
                    return result
                case {"error": {"code": str(code), "message": str(message), **rest}}:
                    raise ControlError(
                        code, message, _object(rest.get("data")), rest.get("hint")
                    )
                case _:
                    raise ProcessError(
                        f"{self._name} sent an invalid response to {method!r}"
                    )

    async def _read_line(self, reader: asyncio.StreamReader, method: str) -> object:
        try:
            line = await reader.readline()
            if not line:
                raise self._disconnected(method)
            return json.loads(line)
        except (RecursionError, ValueError) as exc:
            raise ProcessError(
                f"{self._name} sent a malformed line in response to {method!r}"
            ) from exc


def _object(value: object) -> Mapping[str, object]:
    return value if isinstance(value, dict) else {}
