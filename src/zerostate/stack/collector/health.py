"""Health and readiness checks that report whether spans can be stored."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final, TypeVar, final

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from zerostate.clock import Clock, SystemClock
from zerostate.errors import StoreUnavailableError
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.store import Accepted, ProtobufWriter
from zerostate.stack.store.contract import WriteStalledError
from zerostate.units import NS_PER_S

MIN_FREE_BYTES: Final = 1024 * 1024
"""Free space below which the disk is reported as full. One SDK batch must fit."""

FULL_DISK: Final = "the disk is full"

FAILURE_TTL_S: Final = 60
"""How long a failed write is reported if no later write succeeds.

The failure must expire, because a load balancer stops sending writes to an unhealthy stack.
"""

MAX_STALL_S: Final = 30
"""Writes that stall for longer show a fault. Shorter stalls are overload, which a restart
would make worse."""

_Result = TypeVar("_Result")


@final
class WatchedWriter:
    """A `Writer` wrapper that records the outcome of the last write for health checks."""

    def __init__(
        self,
        writer: ProtobufWriter,
        free_bytes: Callable[[], int],
        clock: Clock | None = None,
    ) -> None:
        """Wrap `writer`; `free_bytes` returns the free space on its disk."""
        self._writer = writer
        self._free_bytes = free_bytes
        self._clock = clock or SystemClock()
        self._failure = ""
        self._failed_ns = 0
        self._stalled_ns: int | None = None
        self._last_stall_ns = 0
        self.on_stall: Callable[[], None] = lambda: None

    async def write(self, batch: TraceBatch) -> None:
        await self._record_outcome(self._writer.write(batch))

    async def write_protobuf(self, body: bytes) -> Accepted:
        return await self._record_outcome(self._writer.write_protobuf(body))

    async def _record_outcome(self, writing: Awaitable[_Result]) -> _Result:
        try:
            result = await writing
        except StoreUnavailableError as error:
            self._record_failure(error)
            raise
        self._failure, self._stalled_ns = "", None
        return result

    def _record_failure(self, error: StoreUnavailableError) -> None:
        now_ns = self._clock.monotonic_ns()
        if isinstance(error, WriteStalledError):
            self.on_stall()
            is_new = now_ns - self._last_stall_ns > FAILURE_TTL_S * NS_PER_S
            self._last_stall_ns = now_ns
            if self._stalled_ns is None or is_new:
                self._stalled_ns = now_ns
            if now_ns - self._stalled_ns < MAX_STALL_S * NS_PER_S:
                return
        self._failure, self._failed_ns = str(error), now_ns

    def problem(self) -> str:
        """Return the reason why spans cannot be stored, or an empty string."""
        try:
            if self._free_bytes() < MIN_FREE_BYTES:
                return FULL_DISK
        except OSError as error:
            return f"{error.filename}: {error.strerror}; restart the stack"
        age_ns = self._clock.monotonic_ns() - self._failed_ns
        if age_ns > FAILURE_TTL_S * NS_PER_S:
            return ""
        return self._failure


def health_route(
    problem: Callable[[], str],
    firing_alerts: Callable[[], int] | None = None,
    warnings: Callable[[], Mapping[str, str]] = dict,
    details: Callable[[], Mapping[str, object]] = dict,
) -> Route:
    """Return the ``GET /healthz`` route, which responds with 503 if `problem` returns a reason.

    The response includes the number of firing alerts if rules are configured. Alerts
    concern other services and do not affect the status. With `warnings`, such as of
    corrupt files, the status is "degraded" but the code stays 200, because a restart would
    not help. `details` returns further fields.
    """

    async def healthz(_request: Request) -> Response:
        fields = dict(details())
        if firing_alerts:
            fields["firingAlerts"] = firing_alerts()
        damage = (
            {"warnings": list(messages.values())} if (messages := warnings()) else {}
        )
        if reason := problem():
            body = {"status": "unavailable", "problem": reason, **fields, **damage}
            return JSONResponse(body, 503)
        return JSONResponse(
            {"status": "degraded" if damage else "ok", **fields, **damage}
        )

    return Route("/healthz", healthz, methods=["GET"])


def readiness_route(problem: Callable[[], str]) -> Route:
    """Return the ``GET /readyz`` route, which uses the same response format as a node."""

    async def readyz(_request: Request) -> Response:
        if reason := problem():
            return JSONResponse({"status": "not ready", "reasons": [reason]}, 503)
        return JSONResponse({"status": "ok"})

    return Route("/readyz", readyz, methods=["GET"])
