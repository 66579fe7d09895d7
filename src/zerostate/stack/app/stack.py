"""The stack process: its startup, its servers and its graceful shutdown."""

import asyncio
import gc
import logging
import os
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, final

from starlette.types import ASGIApp

from zerostate._base.platform.memory import total_bytes
from zerostate._base.sqlite import ensure_temporary_directory
from zerostate.stack.access.audit import WINDOW_S, AuditLog
from zerostate.stack.access.local_token import publish_local_token
from zerostate.stack.access.token_file import inactive_tokens, restrict_token_file
from zerostate.stack.access.tokens import TOKENS_FILE, Tokens
from zerostate.stack.alerts import WatchedRules
from zerostate.stack.app.components import Components
from zerostate.stack.app.listeners import Listeners, open_listeners
from zerostate.stack.app.receive_only import (
    ReceivingComponents,
    refuse_per_process_components,
)
from zerostate.stack.app.receivers import Receivers
from zerostate.stack.app.saved_retention import (
    describe_retention,
    save_retention,
    with_saved_retention,
)
from zerostate.stack.config.memory_limit import budget_within, effective_limit_bytes
from zerostate.stack.config.settings import StackConfig, StackUrls
from zerostate.stack.pipelines import DEFAULT as DEFAULT_CONFIGURATION
from zerostate.stack.pipelines import (
    Configuration,
    read_configuration,
    refuse_loops,
)
from zerostate.stack.server.allocator import trim_allocators
from zerostate.stack.server.cancel_on_disconnect import CancelOnDisconnect
from zerostate.stack.server.cpu_limiter import reduce_switch_interval
from zerostate.stack.server.descriptors import DescriptorBudget
from zerostate.stack.server.event_loop import on_stop_signal, run_loop
from zerostate.stack.server.http_server import WebServer
from zerostate.stack.server.memory_budget import MEMORY, TOTAL_BYTES
from zerostate.stack.server.periodic import PERIODIC
from zerostate.stack.server.request_limit import RequestLimit
from zerostate.stack.server.reverse_proxy import BehindProxy
from zerostate.stack.server.sd_notify import SystemdNotifier
from zerostate.stack.store import Store, open_store
from zerostate.stack.store.context.cancellation import RetainingExecutor
from zerostate.stack.ui import AccessGuard

DRAIN_DEADLINE_S: Final = 10.0
"""Maximum time from the first stop signal to process exit."""

_REQUESTS_DRAIN_S: Final = 5.0
"""The part of `DRAIN_DEADLINE_S` that is available to in-flight requests."""

_GC_THRESHOLDS: Final = (50_000, 20, 100)
"""Garbage collection thresholds. Decoded spans are long-lived and acyclic; with the
defaults (700, 10, 10), they would be rescanned on every batch."""

_log: Final = logging.getLogger(__name__)


def run(config: StackConfig, *, on_ready: Callable[[StackUrls], None]) -> None:
    """Run a stack until it receives a stop signal. Must be called on the main thread.

    The first signal starts a graceful shutdown, which stops accepting requests, drains
    those in flight and closes the store within `DRAIN_DEADLINE_S`. A second signal
    exits immediately. Neither loses acknowledged spans. SIGHUP is ignored, so that the
    stack survives its terminal.

    Args:
        config: The stack's settings.
        on_ready: Called once all ports accept connections.

    Raises:
        PortInUseError: A port is in use; reports the port and its option.
        ConfigError: The address or a port cannot be bound.
        StoreLockedError: Another process has locked the data directory.
        StoreCorruptError: The data directory is corrupt or has an unsupported format.
        StoreUnavailableError: The data directory is inaccessible, or the database
            server is unreachable.
    """
    reduce_switch_interval()
    budget_bytes = effective_limit_bytes(config.memory_limit_bytes, TOTAL_BYTES)
    # Pipelines such as tail sampling may need more than a budget that nobody has chosen.
    hard_bytes = budget_bytes if config.memory_limit_bytes else total_bytes()
    hard_bytes = max(budget_bytes, hard_bytes)
    MEMORY.set_limit(min(budget_bytes, budget_within(hard_bytes)), hard_bytes)
    run_loop(_Stack(config, on_ready).run())


@final
class _Stack:
    def __init__(
        self, config: StackConfig, on_ready: Callable[[StackUrls], None]
    ) -> None:
        self._config = config
        self._on_ready = on_ready
        self._stopping = asyncio.Event()
        self._notifier = SystemdNotifier()
        self._audit = AuditLog(config.audit_log) if config.audit_log else None

    async def run(self) -> None:
        asyncio.get_running_loop().set_default_executor(RetainingExecutor())
        config = self._config
        rules = WatchedRules(config.alerts)
        file = config.pipelines
        configuration = read_configuration(file) if file else DEFAULT_CONFIGURATION
        if config.receive_only:
            refuse_per_process_components(configuration)
        for warning in configuration.left_out:
            _log.warning("%s: %s", config.pipelines, warning)
        async with AsyncExitStack() as resources:
            listeners = resources.enter_context(open_listeners(config, configuration))
            self._handle_signals(resources)
            gc.set_threshold(*_GC_THRESHOLDS)
            config = self._config = with_saved_retention(config)
            if not config.read_only:
                ensure_temporary_directory(config.data_dir)
                restrict_token_file(config.data_dir)
            store = open_store(
                config.store,
                config.data_dir,
                config.bounds,
                read_only=config.read_only,
                receive_only=config.receive_only,
            )
            resources.push_async_callback(store.aclose)
            save_retention(config)
            refuse_loops(
                configuration.all_pipelines, [port.number for port in listeners.ports]
            )
            await self._serve(store, rules, configuration, listeners)

    async def _serve(
        self,
        store: Store,
        rules: WatchedRules,
        configuration: Configuration,
        listeners: Listeners,
    ) -> None:
        tokens = Tokens(self._config.data_dir / TOKENS_FILE)
        _warn_of_inactive_tokens(self._config.data_dir)
        urls = self._urls(store, listeners, tokens)
        components = (
            ReceivingComponents(self._config, store, configuration)
            if self._config.receive_only
            else Components(self._config, store, rules, configuration, urls)
        )
        descriptors = _descriptor_budget()
        receivers = components.write_path.receivers(tokens, self._audit, descriptors)
        servers = [
            *self._web_servers(components, listeners, tokens, descriptors),
            *_otlp_http_servers(listeners, receivers, descriptors),
        ]
        page = listeners.page
        try:
            await _start_grpc(listeners, receivers)
            with publish_local_token(
                tokens.add_local(), page.local_hosts, page.port.number
            ):
                async with self._in_background(components.background_work()):
                    await self._serve_until_stopped(servers, receivers, store, urls)
        finally:
            await receivers.aclose(0)
            await components.aclose()

    def _web_servers(
        self,
        components: Components | ReceivingComponents,
        listeners: Listeners,
        tokens: Tokens,
        descriptors: DescriptorBudget,
    ) -> list[WebServer]:
        """Create the servers of the web UI, remote sampling and the health checks."""
        app = self._guarded(components.ui_app(), listeners, tokens)
        servers = [listeners.page.web_server(app, _REQUESTS_DRAIN_S, descriptors)]
        sampling, problem = (
            components.write_path.sampling,
            components.write_path.problem,
        )
        if sampling and listeners.sampling:
            app = sampling.app(listeners.sampling.port, tokens, self._audit)
            servers.append(
                listeners.sampling.web_server(app, _REQUESTS_DRAIN_S, descriptors)
            )
        servers += listeners.health_servers(problem, _REQUESTS_DRAIN_S, descriptors)
        return servers

    @asynccontextmanager
    async def _in_background(
        self, services: Iterable[Callable[[], Coroutine[object, object, None]]]
    ) -> AsyncIterator[None]:
        async with asyncio.TaskGroup() as tasks:
            runs = self._notifier.run_watchdog, self._flush_audit_log, *services
            background = [tasks.create_task(each()) for each in runs]
            yield
            for task in background:
                task.cancel()

    async def _flush_audit_log(self) -> None:
        if audit := self._audit:

            async def flush() -> None:
                audit.flush()

            try:
                await PERIODIC.repeat("audit_log", flush, WINDOW_S, delay_s=WINDOW_S)
            finally:
                audit.flush()

    def _guarded(self, page: ASGIApp, listeners: Listeners, tokens: Tokens) -> ASGIApp:
        guard = AccessGuard(
            RequestLimit(CancelOnDisconnect(page)),
            host=listeners.page.port.host,
            tokens=tokens if listeners.page.port.protection == "token" else None,
            audit=self._audit,
            triage_users=self._config.triage_users,
            notify_users=self._config.notify_users,
            is_open=self._config.open_all,
            deletion_tokens=tokens,
        )
        config = self._config
        return BehindProxy(
            guard, config.public_url, config.trusted_proxies, config.user_header
        )

    def _urls(self, store: Store, listeners: Listeners, tokens: Tokens) -> StackUrls:
        needs_token = any(port.protection == "token" for port in listeners.ports)
        return replace(
            listeners.urls(),
            has_lasting_tokens=len(tokens) > 0,
            token=tokens.add_temporary() if needs_token else None,
            oldest_ns=store.counters.oldest_ns,
            retention=describe_retention(self._config),
        )

    async def _serve_until_stopped(
        self,
        servers: list[WebServer],
        receivers: Receivers,
        store: Store,
        urls: StackUrls,
    ) -> None:
        async with asyncio.TaskGroup() as tasks:
            maintenance = tasks.create_task(store.tend())
            for server in servers:
                tasks.create_task(server.run_until_stopped())
            for server in servers:
                await server.ready.wait()
            trim_allocators()  # Imports leave megabytes of freed memory.
            self._on_ready(urls)
            self._notifier.notify("READY=1")
            await self._stopping.wait()
            self._notifier.notify("STOPPING=1")
            maintenance.cancel()
            for server in servers:
                server.stop()
            # Drain concurrently, or the deadline could pass before the last one starts.
            tasks.create_task(receivers.aclose(_REQUESTS_DRAIN_S))

    def _handle_signals(self, resources: AsyncExitStack) -> None:
        deadline = threading.Timer(DRAIN_DEADLINE_S, _force_exit)
        deadline.daemon = True
        resources.enter_context(on_stop_signal(partial(self._stop, deadline)))
        resources.callback(deadline.cancel)

    def _stop(self, deadline: threading.Timer, number: int) -> None:
        if self._stopping.is_set():
            # Every acknowledged span is on disk, so exiting immediately is safe.
            os._exit(128 + number)
        self._stopping.set()
        deadline.start()


def _warn_of_inactive_tokens(data_dir: Path) -> None:
    if inactive := inactive_tokens(data_dir):
        _log.warning(
            "tokens from a backup are inactive (%d), because they may have been revoked "
            "since; see `zerostate token list`, and run `zerostate token restore NAME` or "
            "`zerostate token revoke NAME`, with --data %s",
            len(inactive),
            data_dir,
        )


async def _start_grpc(listeners: Listeners, receivers: Receivers) -> None:
    for listener in listeners.receivers:
        if listener.port.protocol == "grpc":
            # grpcio binds its own sockets; these only reserved the port.
            with listener.handing_over():
                await receivers.start_grpc(
                    listener.port,
                    listener.certificates,
                    ipv6_loopback=bool(listener.ipv6),
                )


def _otlp_http_servers(
    listeners: Listeners, receivers: Receivers, descriptors: DescriptorBudget
) -> list[WebServer]:
    return [
        each.web_server(
            receivers.http_app(each.port, listeners.page.url),
            _REQUESTS_DRAIN_S,
            descriptors,
        )
        for each in listeners.receivers
        if each.port.protocol == "http"
    ]


def _descriptor_budget() -> DescriptorBudget:
    descriptors = DescriptorBudget.of_process()
    asyncio.get_running_loop().set_exception_handler(descriptors.handle_loop_error)
    return descriptors


def _force_exit() -> None:
    # Runs in a separate thread, because the event loop may be stuck.
    _log.error("shutdown timed out after %.0f s; forcing exit", DRAIN_DEADLINE_S)
    os._exit(1)
