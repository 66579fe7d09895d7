"""Whether spans can be stored now, for those who watch over a stack."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final, final

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from zerostate.clock import Clock, SystemClock
from zerostate.errors import StoreUnavailableError
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.store import Accepted, ProtobufWriter
from zerostate.units import NS_PER_S

MIN_FREE_BYTES: Final = 1024 * 1024
"""Free bytes below which a disk counts as full: a batch of an SDK must fit."""

FAILURE_COUNTS_S: Final = 60
"""How long a failed write counts, in seconds, unless one succeeds. It must end by itself:
who is told that a stack is unwell may send nothing more that could succeed."""


@final
class WatchedWriter:
    """A `Writer` that remembers how its last write went."""

    def __init__(
        self,
        writer: ProtobufWriter,
        free_bytes: Callable[[], int],
        clock: Clock | None = None,
    ) -> None:
        """Watch over a writer.

        Args:
            writer: Where the spans go.
            free_bytes: Tells how much room its disk has.
            clock: The time; None for the machine's.
        """
        self._writer = writer
        self._free_bytes = free_bytes
        self._clock = clock or SystemClock()
        self._failure = ""
        self._failed_ns = 0

    async def write(self, batch: TraceBatch) -> None:
        """See `Writer.write`."""
        with self._watching():
            await self._writer.write(batch)

    async def write_protobuf(self, body: bytes) -> Accepted:
        """See `ProtobufWriter.write_protobuf`."""
        with self._watching():
            return await self._writer.write_protobuf(body)

    @contextmanager
    def _watching(self) -> Iterator[None]:
        try:
            yield
        except StoreUnavailableError as error:
            self._failure = str(error)
            self._failed_ns = self._clock.monotonic_ns()
            raise
        self._failure = ""

    def problem(self) -> str:
        """Return why spans cannot be stored, or nothing when they can."""
        try:
            if self._free_bytes() < MIN_FREE_BYTES:
                return "the disk is full"
        except OSError as error:
            return f"{error.filename}: {error.strerror}; start the stack again"
        age_ns = self._clock.monotonic_ns() - self._failed_ns
        if age_ns > FAILURE_COUNTS_S * NS_PER_S:
            return ""
        return self._failure


def health_route(
    problem: Callable[[], str],
    firing_alerts: Callable[[], int] | None = None,
    warnings: Callable[[], Mapping[str, str]] = dict,
) -> Route:
    """Return ``GET /healthz``: 200, or 503 with what `problem` returns if anything.

    Either tells how many alerts are firing, if a stack has rules for them. These are about
    other programs, so they do not make it unwell. With `warnings` about damaged files the
    status is "degraded", still with 200: a restart repairs nothing.
    """

    async def healthz(_request: Request) -> Response:
        alerts = {"firingAlerts": firing_alerts()} if firing_alerts else {}
        damage = {"warnings": list(texts.values())} if (texts := warnings()) else {}
        if found := problem():
            told = {"status": "unavailable", "problem": found, **alerts, **damage}
            return JSONResponse(told, 503)
        return JSONResponse(
            {"status": "degraded" if damage else "ok", **alerts, **damage}
        )

    return Route("/healthz", healthz, methods=["GET"])


def readiness_route(problem: Callable[[], str]) -> Route:
    """Return ``GET /readyz``: 200, or 503 with reasons, in the words of a peer's."""

    async def readyz(_request: Request) -> Response:
        if found := problem():
            return JSONResponse({"status": "not ready", "reasons": [found]}, 503)
        return JSONResponse({"status": "ok"})

    return Route("/readyz", readyz, methods=["GET"])
