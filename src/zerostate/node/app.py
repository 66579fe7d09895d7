"""Composition root of a node: builds its layers and runs them until cancelled."""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

import trio

import zerostate
from zerostate.clock import Clock, SystemClock
from zerostate.errors import ConfigError
from zerostate.evidence.identity import Identity
from zerostate.execution.config import ExecutionConfig
from zerostate.execution.runner import open_runner
from zerostate.execution.tracing import ExecutionTracer
from zerostate.guild import (
    EXECUTES,
    GuildTracer,
    open_guilds,
)
from zerostate.node.account import AccountMonitor
from zerostate.node.channels import open_payments
from zerostate.node.config import NodeConfig
from zerostate.node.control.node import NON_CANCELLABLE, Commands
from zerostate.node.control.recovery import TaskRecovery
from zerostate.node.control.server import ControlServer
from zerostate.node.control.tasks import TaskCommands
from zerostate.node.duplicates import DuplicateIdentities
from zerostate.node.group.roster import ROSTER_NAME
from zerostate.node.group.service import Group
from zerostate.node.layers import Layers
from zerostate.node.local_executor import LocalExecutor
from zerostate.node.ops.status_snapshot import NodeStatus, snapshot_status
from zerostate.node.peer_names import PeerNames
from zerostate.node.sampling import node_sampler
from zerostate.node.signals import Drain, delaying_cancellation
from zerostate.node.spans import SpanReturns, peer_resource
from zerostate.node.spans.backend import Backend
from zerostate.node.spans.journal import JOURNAL_NAME
from zerostate.node.storage.archive import TaskArchive
from zerostate.node.storage.bans import Bans
from zerostate.node.storage.data_dir import IDENTITY_NAME, lock_data_dir
from zerostate.node.storage.earnings import Earnings, open_earnings
from zerostate.node.storage.executed_tasks import keep_saved
from zerostate.node.storage.history import open_history
from zerostate.node.storage.identity import load_or_create
from zerostate.node.storage.pending_tasks import PendingTaskStore
from zerostate.node.task.admission import ExecutorTerms
from zerostate.node.task.availability import ExecutorChecks, announce_leave
from zerostate.node.task.bids import Price
from zerostate.node.task.content_cache import ContentCache
from zerostate.node.task.context import ExecutorContext, RequesterContext
from zerostate.node.task.executor import Executor
from zerostate.node.task.payment import Debts, TaskPayments
from zerostate.node.task.proof import WITNESSES, Witness
from zerostate.node.task.requester import Requester
from zerostate.node.task.results import ResultOutbox, deliver_late_result
from zerostate.node.task.spot_checks import SpotChecker
from zerostate.node.tracing import NodeTracer
from zerostate.p2p import P2PTracer, PeerNode, open_peer_node
from zerostate.p2p.background import Supervisor, open_background, start_clean
from zerostate.p2p.host import HostOpener
from zerostate.payment import PaymentTracer
from zerostate.telemetry import (
    BatchConfig,
    TelemetryConfig,
    TelemetryHandle,
    TracerProvider,
    init_tracer,
)
from zerostate.telemetry.settings.effective import resolve
from zerostate.units import Minor

BANS_NAME: Final = "bans.json"

PENDING_NAME: Final = "begun"
"""Subdirectory of the data directory that stores pending tasks."""

EARNINGS_NAME: Final = "earnings.db"
"""Database in the data directory that stores the payments due for executed tasks."""

EXECUTED_NAME: Final = "executed.json"

HISTORY_NAME: Final = "executors.json"

MODULES_NAME: Final = "modules"

CHECKED_MODULES_NAME: Final = "checked-modules"
"""Subdirectory of the data directory that caches the compiled modules of spot checks."""

CONTENTS_NAME: Final = "contents"
"""Subdirectory of the data directory that caches the modules and files of requesters."""

RESULTS_NAME: Final = "results"

TASKS_NAME: Final = "tasks"
"""Subdirectory of the data directory that archives the evidence of submitted tasks."""

TELEMETRY_SHUTDOWN_S: Final = 2.0


@dataclass(frozen=True, slots=True)
class ReadyInfo:
    peers: PeerNode

    ops_url: str | None
    """Base URL of the health and metrics server, if it is enabled."""


async def run(
    config: NodeConfig,
    on_ready: Callable[[ReadyInfo], Awaitable[None]],
    drain: Drain | None = None,
) -> None:
    """Run one peer until cancelled.

    `on_ready` is called once, when the peer and its control socket are listening.

    Raises:
        ConfigError: The settings are unusable on this host. Nothing is left running.
        StoreLockedError: Another node is using ``data_dir``.
        PortInUseError: A listen address is already in use.
    """
    with lock_data_dir(config.data_dir):
        identity = load_or_create(config.data_dir / IDENTITY_NAME)
        telemetry = init_tracer(_telemetry_config(config, identity))
        try:
            if config.send_logs:
                telemetry.send_logs()
            elif config.collect_spans and config.export_spans:
                # The level excludes the node's own records, but not those of programs.
                with suppress(ConfigError):
                    telemetry.send_logs(logging.CRITICAL + 1)
            await _serve(config, identity, telemetry, on_ready, drain)
        finally:
            telemetry.shutdown(TELEMETRY_SHUTDOWN_S)


async def _serve(
    config: NodeConfig,
    identity: Identity,
    telemetry: TelemetryHandle,
    on_ready: Callable[[ReadyInfo], Awaitable[None]],
    drain: Drain | None,
) -> None:
    settings = resolve(_telemetry_config(config, identity))
    backend = Backend(settings, config.trace_backend, telemetry.stats)
    async with (
        _open_ops(config, telemetry) as (ops, ops_url),
        delaying_cancellation() as before_cancellation,
        open_layers(config, identity, telemetry.provider, backend=backend) as layers,
    ):
        # A cancellation closes the connections at once.
        before_cancellation(partial(_take_leave, layers))
        ops.observe(lambda: snapshot_status(config.bootstrap, layers))
        async with trio.open_nursery() as nursery:
            if layers.executing is not None:
                path = config.data_dir / EXECUTED_NAME
                start_clean(nursery, keep_saved, path, layers.executing.finished)
            if drain and layers.finish_tasks:
                start_clean(nursery, drain.run, layers.finish_tasks)
            tasks = TaskCommands(layers, nursery, trace_url=telemetry.trace_url)
            layers.debts.on_deferred_payment = tasks.on_deferred_payment
            layers.requester.late.on_late_result = tasks.on_late_result
            recovery = TaskRecovery(layers, tasks)
            await recovery.restore()
            commands = Commands(layers, tasks, config, telemetry)
            server = ControlServer(
                config.control_socket,
                commands.methods(),
                non_cancellable=NON_CANCELLABLE,
            )
            supervise = layers.upkeep.run
            if config.local_workers:
                local = LocalExecutor(config, layers.peers, layers.spans.peer_names)
                start_clean(nursery, supervise, "local executor", local.run)
                await local.wait_started()
            await nursery.start(server.serve)
            await on_ready(ReadyInfo(layers.peers, ops_url))
            start_clean(nursery, supervise, "reading the account", layers.account.run)
            start_clean(nursery, supervise, "paying debts", layers.debts.run)
            start_clean(nursery, recovery.run)
            start_clean(nursery, supervise, "expiring evidence", layers.archive.run)
            start_clean(nursery, supervise, "finding duplicates", layers.duplicates.run)
            if layers.group is not None and not layers.group.is_owner:
                start_clean(nursery, supervise, "group roster", layers.group.follow)
            if layers.earnings is not None:
                start_clean(
                    nursery, supervise, "checking for payments", layers.earnings.run
                )
            if health := layers.executor_health:
                start_clean(nursery, supervise, "checking health", health.run)
            await trio.sleep_forever()


async def _take_leave(layers: Layers) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(layers.spans.close)
        if layers.executing is not None:
            await announce_leave(layers.peers)


@asynccontextmanager
async def _open_ops(
    config: NodeConfig, telemetry: TelemetryHandle
) -> AsyncIterator[tuple[NodeStatus, str | None]]:
    """Start the health server before the peer listens; the URL is None if it is disabled."""
    ops = NodeStatus(telemetry, stuck_after_s=config.loop_stuck_after_s)
    address = config.ops_address
    if address is None:
        yield ops, None
        return
    # Deferred, so that a node without `ops_listen` does not import a web server.
    from zerostate.node.ops.server import serve_ops  # noqa: PLC0415  # see above

    with serve_ops(address, ops) as url:
        async with open_background() as nursery:
            nursery.start_soon(ops.run)
            yield ops, url


@asynccontextmanager
async def open_layers(
    config: NodeConfig,
    identity: Identity,
    provider: TracerProvider,
    *,
    opener: HostOpener | None = None,
    clock: Clock | None = None,
    backend: Backend | None = None,
) -> AsyncIterator[Layers]:
    """Start the layers of one peer, and shut them down on exit from the context.

    ``config.data_dir`` must exist. The transport `opener` defaults to libp2p.

    Raises:
        ConfigError: The settings are unusable on this host.
        StoreCorruptError: The stored bans or earnings are unreadable.
    """
    clock = clock or SystemClock()
    spans = SpanReturns(
        provider,
        sharing=config.share_spans,
        collects=config.collect_spans,
        backend=backend,
    )
    provider = spans.provider
    p2p_tracer, payment_tracer, node_tracer = _tracers(spans)
    async with AsyncExitStack() as stack:
        # Entered first, so that it records the spans that the shutdown ends.
        await stack.enter_async_context(
            spans.journal(config.data_dir / JOURNAL_NAME, config.export_delay_s)
        )
        peers = await stack.enter_async_context(
            open_peer_node(
                config.p2p_config,
                identity,
                tracer=p2p_tracer,
                clock=clock,
                opener=opener,
            )
        )
        upkeep = Supervisor()
        await stack.enter_async_context(spans.serve(peers, clock, upkeep))
        bans = Bans(config.data_dir / BANS_NAME, peers.access, clock)
        # Restore bans before any higher layer handles messages.
        bans.restore()
        group = _load_group(config, peers, clock, spans.peer_names)
        payments = await stack.enter_async_context(
            open_payments(
                config.payment_config,
                identity,
                peers,
                tracer=payment_tracer,
                clock=clock,
            )
        )
        channels = payments.channels
        guilds = await stack.enter_async_context(
            open_guilds(
                peers,
                config.guild_config,
                identity=identity,
                tracer=GuildTracer(provider),
                clock=clock,
            )
        )
        peers.relations.is_member = guilds.is_member_of_a_guild
        counts = [payments.stats, upkeep.stats]
        earnings: Earnings | None = None
        executor: Executor | None = None
        if EXECUTES in config.capabilities:
            tracer, execution = ExecutionTracer(provider), _execution_config(config)
            runner = await stack.enter_async_context(
                open_runner(execution, identity, tracer=tracer, clock=clock)
            )
            earnings = await stack.enter_async_context(
                open_earnings(
                    config.data_dir / EARNINGS_NAME,
                    is_paid=channels.is_paid,
                    clock=clock,
                )
            )
            results = ResultOutbox(config.data_dir / RESULTS_NAME, earnings, clock)
            await results.restore()
            executor = Executor(
                ExecutorContext(
                    peers=peers,
                    guilds=guilds,
                    runner=runner,
                    terms=_executor_terms(config, execution),
                    earnings=earnings,
                    results=results,
                    clock=clock,
                    contents=ContentCache(config.data_dir / CONTENTS_NAME, identity),
                    tracer=node_tracer,
                )
            )
            background = await stack.enter_async_context(open_background())
            send_results = partial(
                results.run, peers.connected, partial(deliver_late_result, peers)
            )
            start_clean(background, upkeep.run, "sending results", send_results)
            counts.append(earnings.stats)
            channels.expects = earnings.of
            channels.expects_stream = executor.streams
        if WITNESSES in config.capabilities:
            Witness(peers, guilds, identity, clock)
        payments.start()
        peers.discovery.advertise(config.capabilities)
        history = await stack.enter_async_context(
            open_history(config.data_dir / HISTORY_NAME)
        )
        archive = TaskArchive(
            config.data_dir / TASKS_NAME,
            max_age_s=config.evidence_max_age_s,
            max_bytes=config.evidence_max_bytes,
        )
        task_payments = TaskPayments(
            channels, tracer=payment_tracer, deposit=Minor(config.channel_deposit)
        )
        debts = Debts(task_payments, archive, peers, clock)
        counts.append(debts.stats)
        background = await stack.enter_async_context(open_background())
        checks = ExecutorChecks(peers, history, node_tracer, clock)
        parts = RequesterContext(
            peers=peers,
            guilds=guilds,
            identity=identity,
            payments=task_payments,
            debts=debts,
            history=history,
            archive=archive,
            pending=PendingTaskStore(config.data_dir / PENDING_NAME),
            clock=clock,
            tracer=node_tracer,
            background=background,
            checks=checks,
        )
        requester = Requester(parts, _spot_checker(config, parts, provider, background))
        start_clean(
            background,
            upkeep.run,
            "checking executors",
            partial(
                checks.run,
                requester.queue.wait_reasons,
                requester.queue.waits_for_funds,
            ),
        )
        requester.offers_payment = lambda: (
            config.payment and (group is None or group.roster.payment)
        )
        yield Layers(
            peers=peers,
            clock=clock,
            bans=bans,
            group=group,
            duplicates=DuplicateIdentities(peers, group),
            guilds=guilds,
            requester=requester,
            archive=archive,
            pending=parts.pending,
            payments=payments,
            account=AccountMonitor(channels, config.channel_deposit, debts.retry_now),
            debts=debts,
            earnings=earnings,
            executing=executor.executing if executor else None,
            executor_health=executor.health if executor else None,
            finish_tasks=executor.drain if executor else None,
            upkeep=upkeep,
            spans=spans,
            counts=tuple(counts),
        )


def _tracers(spans: SpanReturns) -> tuple[P2PTracer, PaymentTracer, NodeTracer]:
    p2p, node = P2PTracer(spans.provider, spans), NodeTracer(spans.provider)
    p2p.name_of = node.name_of = spans.peer_names.name_of
    node.keep_task = spans.keep
    return p2p, PaymentTracer(spans.provider), node


def _load_group(
    config: NodeConfig, peers: PeerNode, clock: Clock, names: PeerNames
) -> Group | None:
    if config.group is None:
        return None
    path = config.data_dir / ROSTER_NAME
    name, settings = config.service_name, config.group_settings
    group = Group(peers, config.group, path, clock, name=name, settings=settings)
    names.members = lambda: group.roster.members
    return group


def _execution_config(config: NodeConfig) -> ExecutionConfig:
    return ExecutionConfig(
        workers=config.workers,
        compile_timeout_s=config.compile_timeout_s,
        worker_nice=config.worker_nice,
        max_module_bytes=config.max_module_bytes,
        max_input_bytes=config.max_input_bytes,
        max_task_wall_s=config.max_task_wall_s,
        max_task_memory_bytes=config.max_task_memory_bytes,
        capabilities=config.capabilities,
        requires_signed_manifest=True,
        cache_dir=config.data_dir / MODULES_NAME,
    )


def _spot_checker(
    config: NodeConfig,
    parts: RequesterContext,
    provider: TracerProvider,
    nursery: trio.Nursery,
) -> SpotChecker:
    execution = ExecutionConfig(
        workers=config.workers,
        compile_timeout_s=config.compile_timeout_s,
        cache_dir=config.data_dir / CHECKED_MODULES_NAME,
    )
    tracer = ExecutionTracer(provider)
    sandbox = partial(
        open_runner, execution, parts.identity, tracer=tracer, clock=parts.clock
    )
    return SpotChecker(
        parts,
        sandbox,
        nursery,
        workers=config.workers,
        min_ratio=config.spot_check_ratio,
        default_by=config.spot_check_by,
    )


def _executor_terms(config: NodeConfig, execution: ExecutionConfig) -> ExecutorTerms:
    return ExecutorTerms(
        capabilities=config.capabilities,
        price=Price.if_set(config.price_base, config.price_per_gigafuel),
        max_module_bytes=execution.max_module_bytes,
        max_input_bytes=execution.max_input_bytes,
        max_wall_s=execution.max_task_wall_s,
        max_memory_bytes=execution.max_task_memory_bytes,
        workers=execution.workers,
        max_unpaid_tasks=config.max_unpaid_tasks,
    )


def _telemetry_config(config: NodeConfig, identity: Identity) -> TelemetryConfig:
    return TelemetryConfig(
        service_name=config.service_name,
        service_version=zerostate.__version__,
        otlp_endpoint=config.otlp_endpoint,
        jaeger_ui=config.jaeger_ui,
        enabled=config.tracing,
        sampler=node_sampler(config.sampling_rate, config.background_sampling_rate),
        batch=BatchConfig(delay_s=config.export_delay_s),
        exports=config.export_spans,
        resource_attributes=peer_resource(identity.peer_id),
    )
