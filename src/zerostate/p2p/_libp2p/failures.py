"""Translation of libp2p exceptions, and isolation of failures caused by a single peer."""

import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, final

import trio
from libp2p.abc import IMuxedConn, INetConn, INetStream
from libp2p.exceptions import BaseLibp2pError, MultiError
from libp2p.tools.anyio_service.trio_manager import TrioManager

from zerostate.errors import P2PError
from zerostate.p2p._libp2p.stream_writer import write_directly
from zerostate.p2p._libp2p.yamux import (
    is_within_stream_limit,
    reduce_window_updates,
    yamux_stream,
)

if TYPE_CHECKING:
    from libp2p.network.swarm import Swarm

NETWORK_ERRORS: Final = (
    BaseLibp2pError,
    OSError,  # includes ConnectionError, which the relay code raises
    EOFError,
    trio.BrokenResourceError,
    trio.ClosedResourceError,
    trio.BusyResourceError,
)
"""Exceptions that libp2p is known to raise for network failures."""

END_TIMEOUT_S: Final = 1.0

_logger: Final = logging.getLogger("zerostate.p2p")


@contextmanager
def translate_errors(make: Callable[[str], P2PError]) -> Iterator[None]:
    """Translate a libp2p network error, bare or in a group, into ``make(reason)``.

    Other exceptions pass unchanged.
    """
    try:
        yield
    except NETWORK_ERRORS as exc:
        raise make(_reason(exc)) from exc
    except ExceptionGroup as group:
        if group.split(NETWORK_ERRORS)[1] is not None:
            raise
        raise make(_reason(group.exceptions[0])) from group


async def close_quietly(end: Callable[[], Awaitable[object]]) -> None:
    """Reset a stream or close a connection by calling `end`, suppressing errors.

    Shielded from cancellation and limited to `END_TIMEOUT_S`. Never raises.
    """
    deadline = trio.current_time() + END_TIMEOUT_S
    with trio.CancelScope(deadline=deadline, shield=True):
        try:
            await end()
        except Exception as exc:  # noqa: BLE001  # best-effort cleanup
            _logger.debug("failed to close: %r", exc)


def _reason(exc: BaseException) -> str:
    # The outer exceptions carry no detail.
    while (inner := _inner(exc)) is not None:
        exc = inner
    text = " ".join(str(exc).split())
    return f"{type(exc).__name__}: {text[:200]}" if text else type(exc).__name__


def _inner(exc: BaseException) -> BaseException | None:
    if isinstance(exc, MultiError) and exc.errors:
        return exc.errors[0]
    if isinstance(exc, BaseExceptionGroup):
        return exc.exceptions[0]
    return exc.__cause__


@final
class ExceptionBarrier:
    """Exception barrier that keeps one peer's failing stream or task from stopping the host.

    In libp2p 0.8.1, an exception in any stream handler or service task stops the
    service and with it the host; six bytes of invalid protobuf are enough. Cancellation
    propagates normally.

    ``transport.streams_broken`` and ``transport.tasks_broken`` count network failures
    such as disconnects. ``transport.streams_failed`` and ``transport.tasks_failed``
    count all others, caused by unexpected data or bugs. ``transport.streams_refused``
    counts streams beyond `zerostate.p2p._libp2p.yamux.MAX_STREAMS`.
    """

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()
        self._logged: set[tuple[str, type[Exception]]] = set()

    @property
    def counts(self) -> Mapping[str, int]:
        return dict(self._counts)

    def watch_streams(self, swarm: "Swarm") -> None:
        """Guard all streams that peers open on `swarm`, including their negotiation.

        Must be called after the host was assigned to `swarm`.
        """
        serve = swarm.common_stream_handler

        async def serve_guarded(stream: INetStream) -> None:
            if not is_within_stream_limit(stream.muxed_conn):
                self.count("transport.streams_refused")
                await close_quietly(stream.reset)
                return
            reduce_window_updates(yamux_stream(stream))
            write_directly(yamux_stream(stream))
            try:
                await serve(stream)
            except Exception as exc:  # noqa: BLE001  # top-level stream handler
                self.note("streams", stream.get_protocol() or "negotiation", exc)
                await close_quietly(stream.reset)

        swarm.set_stream_handler(serve_guarded)

    def watch_tasks(self, manager: object) -> None:
        """Guard each task of a running service, except its permanent loops.

        A failing connection task closes its connection. A daemon loop serves all peers
        and is essential to the service, so its failure still stops the host.
        """
        if not isinstance(manager, TrioManager):
            raise TypeError(f"expected a TrioManager, got {type(manager).__name__}")
        start = manager.run_task

        def run_guarded(
            run: Callable[..., Awaitable[object]],
            *args: object,
            daemon: bool = False,
            name: str | None = None,
            _internal: bool = False,
        ) -> None:
            if daemon or _internal:
                start(run, *args, daemon=daemon, name=name, _internal=_internal)
                return
            task_name = name or str(getattr(run, "__qualname__", type(run).__name__))

            async def guarded() -> None:
                try:
                    await run(*args)
                except Exception as exc:  # noqa: BLE001  # top-level task handler
                    self.note("tasks", task_name, exc)
                    owner = getattr(run, "__self__", None)
                    if isinstance(owner, INetConn | IMuxedConn):
                        await close_quietly(owner.close)

            start(guarded, name=task_name)

        manager.run_task = run_guarded  # type: ignore[method-assign, assignment]  # no public API; libp2p is pinned

    def count(self, name: str) -> None:
        self._counts[name] += 1

    def note(self, kind: str, label: str, exc: Exception) -> None:
        """Count and log a failure of `kind` ``streams`` or ``tasks``.

        `label` names the failed operation and must have low cardinality.
        """
        if _is_network_error(exc):
            self._counts[f"transport.{kind}_broken"] += 1
            _logger.debug("%s: %r", label, exc)
            return
        self._counts[f"transport.{kind}_failed"] += 1
        # Warn only once, because an untrusted peer could flood the log.
        is_first = (label, type(exc)) not in self._logged
        self._logged.add((label, type(exc)))
        level = logging.WARNING if is_first else logging.DEBUG
        _logger.log(level, "%s failed and was aborted", label, exc_info=exc)


def _is_network_error(exc: Exception) -> bool:
    if isinstance(exc, ExceptionGroup):
        return exc.split(NETWORK_ERRORS)[1] is None
    return isinstance(exc, NETWORK_ERRORS)
