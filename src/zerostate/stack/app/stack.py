"""The stack as one process: receivers, store, query API and page, wired."""

import asyncio
import gc
import logging
import os
import shutil
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import Final, final

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import BaseRoute
from starlette.types import ASGIApp

from zerostate._base.sqlite import ensure_temporary_directory
from zerostate.stack.access.tokens import TOKENS_FILE, Tokens
from zerostate.stack.alerts import Alerting, AlertsApi, WatchedRules
from zerostate.stack.api.jaeger.remote_sampling import remote_sampling
from zerostate.stack.api.native.logs import LogsApi
from zerostate.stack.api.native.pipeline_stats import flow_routes
from zerostate.stack.api.native.status import about_route
from zerostate.stack.api.native.trace_import import ImportApi
from zerostate.stack.api.partial_results import PartialResults, damage_warnings
from zerostate.stack.api.prometheus.exposition import unsuffixed
from zerostate.stack.api.prometheus.self_metrics import FlowMetrics
from zerostate.stack.api.prometheus.span_metrics import PrometheusApi
from zerostate.stack.api.routes import query_routes
from zerostate.stack.api.tempo import tempo_routes
from zerostate.stack.app.listeners import Doors, open_doors
from zerostate.stack.app.receivers import Receivers
from zerostate.stack.app.saved_retention import (
    describe_retention,
    save_retention,
    with_saved_retention,
)
from zerostate.stack.collector import (
    Ingest,
    Ledger,
    WatchedWriter,
    health_route,
    readiness_route,
)
from zerostate.stack.config.settings import StackConfig, StackUrls
from zerostate.stack.pipelines import DEFAULT as DEFAULT_CONFIGURATION
from zerostate.stack.pipelines import (
    Configuration,
    Pipelines,
    read_configuration,
    refuse_loops,
)
from zerostate.stack.server.cancel_on_disconnect import LeftClients
from zerostate.stack.server.cpu_limiter import take_short_turns
from zerostate.stack.server.descriptors import Descriptors
from zerostate.stack.server.http_server import WebServer
from zerostate.stack.server.request_limit import RequestLimit
from zerostate.stack.server.sd_notify import Supervisor
from zerostate.stack.store import ProtobufWriter, Store, open_store
from zerostate.stack.store.factory import damaged_files
from zerostate.stack.store.segments.write.segment_store import READ_ONLY
from zerostate.stack.ui import AccessGuard, ui_routes

DRAIN_DEADLINE_S: Final = 10.0
"""From the first signal to the end of the process, whatever is still going on."""

_REQUESTS_DRAIN_S: Final = 5.0
"""Part of the deadline that requests under way may take."""

_GC_THRESHOLDS: Final = (50_000, 20, 100)
"""Decoded spans live long and hold no cycles; Python's own thresholds (700, 10, 10) would
look through them for garbage with each batch."""

_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)

_log: Final = logging.getLogger(__name__)


def run(config: StackConfig, *, on_ready: Callable[[StackUrls], None]) -> None:
    """Run a stack until SIGTERM or SIGINT; to be called on the main thread.

    SIGHUP does nothing: a stack outlives the terminal that it was started from.

    The first signal drains: no new requests, those under way are finished, the log is
    closed, within `DRAIN_DEADLINE_S`. A second one ends the process at once. Neither
    loses a span that was acknowledged.

    Args:
        config: What to run.
        on_ready: Called once every port answers.

    Raises:
        PortInUseError: A port is taken; names it and its option.
        ConfigError: The address or a port cannot be listened on.
        StoreLockedError: Another process uses the data directory.
        StoreCorruptError: The data directory holds files of another version.
        StoreUnavailableError: The data directory cannot be used, or the server that
            traces are kept on cannot be reached.
    """
    take_short_turns()
    asyncio.run(_Stack(config, on_ready).run())


@final
class _Stack:
    def __init__(
        self, config: StackConfig, on_ready: Callable[[StackUrls], None]
    ) -> None:
        self._config = config
        self._on_ready = on_ready
        self._stopping = asyncio.Event()
        self._supervisor = Supervisor()

    async def run(self) -> None:
        config = self._config
        rules = WatchedRules(config.alerts) if config.alerts else None
        file = config.pipelines
        configuration = read_configuration(file) if file else DEFAULT_CONFIGURATION
        for one in configuration.left_out:
            _log.warning("%s: %s", config.pipelines, one)
        async with AsyncExitStack() as resources:
            doors = resources.enter_context(open_doors(config, configuration))
            self._handle_signals(resources)
            gc.set_threshold(*_GC_THRESHOLDS)
            config = self._config = with_saved_retention(config)
            if not config.read_only:
                ensure_temporary_directory(config.data_dir)
            store = open_store(
                config.store, config.data_dir, config.bounds, read_only=config.read_only
            )
            resources.push_async_callback(store.aclose)
            save_retention(config)
            await self._serve(store, rules, configuration, doors)

    async def _serve(
        self,
        store: Store,
        rules: WatchedRules | None,
        configuration: Configuration,
        doors: Doors,
    ) -> None:
        tokens = Tokens(self._config.data_dir / TOKENS_FILE)
        needs_token = any(one.protection == "token" for one in doors.ports)
        urls = replace(
            doors.urls(),
            has_lasting_tokens=len(tokens) > 0,
            token=tokens.add_temporary() if needs_token else None,
            oldest_ns=store.counters.oldest_ns,
            retention=describe_retention(self._config),
        )
        writer = WatchedWriter(store, partial(_free_bytes, self._config))
        # A read-only stack is healthy, but its receivers are not ready.
        is_read_only = self._config.read_only
        problem = (lambda: "") if is_read_only else writer.problem
        ingest_problem = (lambda: READ_ONLY) if is_read_only else writer.problem
        refuse_loops(configuration.all_pipelines, [one.number for one in doors.ports])
        pipelines = Pipelines(
            configuration.pipelines,
            writer,
            self._config.data_dir / "pipelines",
            configuration.extensions,
            log_pipelines=configuration.log_pipelines,
            log_store=store.log_writer,
        )
        sampling = remote_sampling(configuration)

        def entry(receiver: str) -> ProtobufWriter:
            start = pipelines.entry(receiver)
            return sampling.watching(start) if sampling else start

        ingest = Ingest(pipelines, Ledger(pipelines=pipelines.accounts))
        alerting = rules and Alerting(
            rules,
            reader=store.reader,
            directory=self._config.data_dir,
            page_url=urls.ui,
        )
        metrics = FlowMetrics(ingest.ledger, pipelines)
        own_routes = [
            about_route(self._config, urls, problem),
            ImportApi(ingest, None if is_read_only else self._config.data_dir).route(),
            *flow_routes(ingest.ledger, pipelines, store),
            *PrometheusApi(
                store.reader, own_lines=partial(_own_lines, metrics, store)
            ).routes(),
        ]
        page = RequestLimit(
            LeftClients(_page_app(store, problem, alerting, own_routes))
        )
        guard = AccessGuard(
            page,
            host=doors.page.port.host,
            tokens=tokens if doors.page.port.protection == "token" else None,
        )
        descriptors = Descriptors.of_process()
        asyncio.get_running_loop().set_exception_handler(descriptors.handle_loop_error)
        receivers = Receivers(
            ingest,
            entry,
            tokens,
            pipelines,
            problem=ingest_problem,
            max_connections=descriptors.for_connections,
        )
        servers = [doors.page.web_server(guard, _REQUESTS_DRAIN_S, descriptors)]
        if sampling and doors.sampling:
            app = sampling.app(doors.sampling.port, tokens)
            servers.append(
                doors.sampling.web_server(app, _REQUESTS_DRAIN_S, descriptors)
            )
        for door in doors.receivers:
            if door.port.protocol == "http":
                app = receivers.http_app(door.port)
                servers.append(door.web_server(app, _REQUESTS_DRAIN_S, descriptors))
        try:
            for door in doors.receivers:
                if door.port.protocol == "grpc":
                    # grpcio binds by itself; ours held the port until now.
                    door.listening.close()
                    await receivers.take_calls(door.port, door.certificates)
            async with asyncio.TaskGroup() as tasks:
                working = [
                    tasks.create_task(pipelines.run()),
                    tasks.create_task(self._supervisor.tell_alive()),
                ]
                if alerting:
                    working.append(tasks.create_task(alerting.run()))
                await self._serve_until_stopped(servers, receivers, store, urls)
                for one in working:
                    one.cancel()
        finally:
            await receivers.aclose(0)
            if alerting:
                alerting.close()

    async def _serve_until_stopped(
        self,
        servers: list[WebServer],
        receivers: Receivers,
        store: Store,
        urls: StackUrls,
    ) -> None:
        async with asyncio.TaskGroup() as tasks:
            tending = tasks.create_task(store.tend())
            for server in servers:
                tasks.create_task(server.run_until_stopped())
            for server in servers:
                await server.ready.wait()
            self._on_ready(urls)
            self._supervisor.tell("READY=1")
            await self._stopping.wait()
            self._supervisor.tell("STOPPING=1")
            tending.cancel()
            for server in servers:
                server.stop()
            # All at the same time, or the deadline would pass before the last has begun.
            tasks.create_task(receivers.aclose(_REQUESTS_DRAIN_S))

    def _handle_signals(self, resources: AsyncExitStack) -> None:
        loop = asyncio.get_running_loop()
        deadline = threading.Timer(DRAIN_DEADLINE_S, _end_late)
        deadline.daemon = True
        for number in _SIGNALS:
            loop.add_signal_handler(number, self._stop, number, deadline)
            resources.callback(loop.remove_signal_handler, number)
        # Sent when a terminal closes, and by operators who want settings read again.
        loop.add_signal_handler(signal.SIGHUP, _log.info, "SIGHUP: nothing to do")
        resources.callback(loop.remove_signal_handler, signal.SIGHUP)
        resources.callback(deadline.cancel)

    def _stop(self, number: signal.Signals, deadline: threading.Timer) -> None:
        if self._stopping.is_set():
            # Every acknowledged span is on disk, so that nothing needs us any more.
            os._exit(128 + number)
        self._stopping.set()
        deadline.start()


def _end_late() -> None:
    # A thread of its own, for the event loop may be what is stuck.
    _log.error("not everything ended within %.0f s; ending anyway", DRAIN_DEADLINE_S)
    os._exit(1)


def _free_bytes(config: StackConfig) -> int:
    # A server looks after its own disk.
    return sys.maxsize if config.store else shutil.disk_usage(config.data_dir).free


def _own_lines(metrics: FlowMetrics, store: Store, *, is_open: bool) -> Iterator[str]:
    yield from metrics.lines(is_open=is_open)
    yield from unsuffixed(
        "gauge",
        "zerostate_store_damaged_files",
        "Segment files that are damaged, missing or quarantined; results are partial.",
        [({"signal": name}, count) for name, count in damaged_files(store).items()],
        is_open=is_open,
    )


def _page_app(
    store: Store,
    problem: Callable[[], str],
    alerting: Alerting | None,
    own_routes: list[BaseRoute],
) -> ASGIApp:
    def warnings() -> dict[str, str]:
        return damage_warnings(damaged_files(store))

    app = Starlette(
        routes=[
            *own_routes,
            health_route(
                problem, alerting.firing_count if alerting else None, warnings
            ),
            readiness_route(problem),
            *AlertsApi(
                alerting, store.reader, lambda: store.counters.oldest_ns
            ).routes(),
            *LogsApi(store.logs, store.reader).routes(),
            *query_routes(store.reader),
            *tempo_routes(store.reader),
            *ui_routes(),
        ],
        exception_handlers={404: _say_what_is_here},
    )
    return PartialResults(app, warnings)


async def _say_what_is_here(request: Request, _error: Exception) -> Response:
    return PlainTextResponse(
        f"Nothing is at {request.url.path}. Traces are at /search. Spans go to the port "
        "for OTLP, which is 4318 unless --otlp-http says otherwise.\n",
        404,
    )
