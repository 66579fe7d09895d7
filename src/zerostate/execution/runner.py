"""The task pipeline: validate, compile, instantiate, execute, measure and sign."""

import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import final, overload

import trio

from zerostate.clock import Clock
from zerostate.errors import ExecutionError, ExecutorBusyError, WorkerLostError
from zerostate.evidence.identity import Identity
from zerostate.evidence.receipt import (
    OUTCOME_OK,
    Receipt,
    receipt_sha256,
    seal_receipt,
)
from zerostate.execution._wasmtime.settings import engine_config_sha256, engine_version
from zerostate.execution.config import ExecutionConfig
from zerostate.execution.contents import sha256_of
from zerostate.execution.fork_server import ForkServer
from zerostate.execution.manifest import COMMAND, Manifest
from zerostate.execution.modules import CacheCounts, ModuleCache, ModuleStore, mac_key
from zerostate.execution.order import (
    TaskExecution,
    TaskOrder,
    Usage,
    check_order,
    local_order,
)
from zerostate.execution.pool import WorkerLease, WorkerPool
from zerostate.execution.session import TaskSession
from zerostate.execution.tracing import (
    ExecutionSpan,
    ExecutionTracer,
    current_trace_id,
    record_manifest,
    record_outcome,
    record_receipt,
)
from zerostate.ids import GuildId, TaskId, TraceIdHex
from zerostate.units import Minor

__all__ = ["TaskExecution", "TaskOrder", "TaskRun", "TaskRunner", "open_runner"]


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskRun:
    """The outcome and resource usage of one run, successful or not."""

    started_unix_ns: int
    ended_unix_ns: int
    output: bytes
    stdout: bytes = b""
    """Standard output of a failed module; otherwise empty."""
    stderr: bytes = b""
    exit_code: int
    trap: str
    usage: Usage
    failure: ExecutionError | None
    run_time_ns: int = 0
    """Run time counted against the wall-clock limit, which excludes compilation."""

    @property
    def outcome(self) -> str:
        """``ok``, or the code of the failure."""
        return OUTCOME_OK if self.failure is None else self.failure.code


@final
class TaskRunner:
    def __init__(
        self,
        config: ExecutionConfig,
        identity: Identity,
        pool: WorkerPool,
        modules: ModuleStore,
        *,
        tracer: ExecutionTracer,
        clock: Clock,
    ) -> None:
        self._config = config
        self._identity = identity
        self._pool = pool
        self._modules = modules
        self._tracer = tracer
        self._clock = clock
        self._in_flight = 0
        self._sessions: dict[TaskId, TaskSession] = {}

    @property
    def tracer(self) -> ExecutionTracer:
        return self._tracer

    def current_span(self, task_id: TaskId) -> str | None:
        """Return the name of a running task's innermost span, even if it is unsampled."""
        session = self._sessions.get(task_id)
        return None if session is None else session.current_span.name

    @property
    def cache_counts(self) -> CacheCounts:
        return self._modules.counts

    @property
    def unfiltered(self) -> str:
        """Why the workers' seccomp filter is inactive; empty if it is active."""
        return self._pool.unfiltered

    @overload
    async def execute(self, order: TaskOrder, /) -> TaskExecution: ...

    @overload
    async def execute(
        self,
        task_id: TaskId,
        guild_id: GuildId,
        wasm_bytes: bytes,
        entry: str = COMMAND,
        /,
        *,
        task_input: bytes = b"",
    ) -> TaskExecution: ...

    async def execute(
        self,
        order: TaskOrder | TaskId,
        guild_id: GuildId | None = None,
        wasm_bytes: bytes = b"",
        entry: str = COMMAND,
        /,
        *,
        task_input: bytes = b"",
    ) -> TaskExecution:
        """Run a task on the next free worker and sign a receipt for the outcome.

        A cached module waits only for a worker. Other modules are compiled first, one
        at a time. The second overload submits a task from this node to itself, with the
        default limits and a price of zero.

        Opens an ``execution.task`` span with a child for each of the six phases. A
        failed run is also measured and signed, at the failure price in the terms, and
        the exception carries the receipt. On cancellation nothing is signed, and the
        worker is killed and replaced.

        Raises:
            ManifestError: The order is invalid or exceeds this node's limits; lists
                every problem. Nothing was run and there is no receipt.
            ExecutorBusyError: The task queue is full. Nothing was run.
            ExecutionError: The task failed; the subclass identifies the cause.
            ValueError: `guild_id` is missing.
        """
        if isinstance(order, TaskOrder):
            with self._tracer.trace_task_execution(
                order.task_id,
                order.guild_id,
                input_bytes=len(order.input),
                origin=order.origin,
            ) as span:
                return await self._execute(order, span)
        if guild_id is None:
            raise ValueError("guild_id is required")
        with self._tracer.trace_task_execution(
            order, guild_id, input_bytes=len(task_input)
        ) as span:
            own = local_order(
                self._identity,
                order,
                guild_id,
                wasm_bytes,
                entry,
                task_input=task_input,
                trace_id=TraceIdHex(current_trace_id()),
            )
            return await self._execute(own, span)

    async def run_again(
        self, manifest: Manifest, module: bytes, task_input: bytes
    ) -> TaskRun:
        """Run a module under its manifest without pricing it or signing a receipt.

        The phase spans are children of the current span.

        Raises:
            ExecutorBusyError: The task queue is full. Nothing was run.
            WorkerLostError: No worker could be started.
        """
        async with self._session(manifest) as session:
            return await self._run(session, manifest, module, task_input)

    async def _execute(self, order: TaskOrder, span: ExecutionSpan) -> TaskExecution:
        manifest = self._validate(order)
        async with self._session(manifest) as session:
            self._sessions[order.task_id] = session
            session.traces_program = True
            try:
                run = await self._run(session, manifest, order.module, order.input)
            finally:
                self._sessions.pop(order.task_id, None)
        price = manifest.price.price(run.usage.fuel_used, run.outcome)
        receipt = self._sign_receipt(order, manifest, run, price)
        record_outcome(
            span,
            outcome=run.outcome,
            output_sha256=_sha256(run.output),
            size=len(run.output),
            usage=run.usage,
        )
        if run.failure is not None:
            run.failure.receipt = receipt
            run.failure.stdout = run.stdout
            run.failure.stderr = run.stderr
            raise run.failure
        return TaskExecution(
            output=run.output,
            stderr=run.stderr,
            usage=run.usage,
            receipt=receipt,
            price=price,
        )

    def _validate(self, order: TaskOrder) -> Manifest:
        sha256 = _sha256(order.manifest)
        with self._tracer.trace_manifest_validation(manifest_sha256=sha256) as span:
            manifest = check_order(order, self._config)
            record_manifest(
                span, name=manifest.name, module_sha256=manifest.module_sha256
            )
            return manifest

    @asynccontextmanager
    async def _session(self, manifest: Manifest) -> AsyncIterator[TaskSession]:
        with self._admit():
            async with WorkerLease(self._pool, self._clock) as lease:
                yield TaskSession(
                    lease,
                    manifest,
                    self._modules,
                    config=self._config,
                    tracer=self._tracer,
                    clock=self._clock,
                )

    @contextmanager
    def _admit(self) -> Iterator[None]:
        if self._in_flight >= self._config.workers + self._config.max_waiting:
            raise ExecutorBusyError(
                f"{self._in_flight} tasks are already running or queued, which is the limit (executor"
                " settings workers and max_waiting); try again later"
            )
        self._in_flight += 1
        try:
            yield
        finally:
            self._in_flight -= 1

    async def _run(
        self,
        session: TaskSession,
        manifest: Manifest,
        module: bytes,
        task_input: bytes,
    ) -> TaskRun:
        await session.prepare()
        started_unix_ns = self._clock.wall_ns()
        output = b""
        failure: ExecutionError | None = None
        seed = manifest.seed(sha256_of(task_input))
        try:
            output = await session.run(module, task_input, seed)
        except ExecutionError as exc:
            failure = exc
        try:
            usage = await session.measure()
        except WorkerLostError as exc:
            failure, output = failure or exc, b""
            usage = session.upper_bound()
        return TaskRun(
            started_unix_ns=started_unix_ns,
            ended_unix_ns=max(started_unix_ns, self._clock.wall_ns()),
            output=output,
            stdout=session.stdout,
            stderr=session.stderr,
            exit_code=session.exit_code,
            trap=session.trap,
            usage=usage,
            failure=failure,
            run_time_ns=session.run_time_ns,
        )

    def _sign_receipt(
        self, order: TaskOrder, manifest: Manifest, run: TaskRun, price: Minor
    ) -> bytes:
        with self._tracer.trace_receipt_generation(outcome=run.outcome) as span:
            receipt = Receipt(
                task_id=order.task_id,
                trace_id=order.trace_id,
                guild_id=order.guild_id,
                requester=order.requester,
                executor=self._identity.peer_id,
                manifest_sha256=_sha256(order.manifest),
                module_sha256=manifest.module_sha256,
                input_sha256=_sha256(order.input),
                output_sha256=_sha256(run.output),
                outcome=run.outcome,
                exit_code=run.exit_code,
                fuel_used=run.usage.fuel_used,
                memory_peak_bytes=run.usage.memory_peak_bytes,
                cpu_time_ns=run.usage.cpu_time_ns,
                wall_time_ns=run.usage.wall_time_ns,
                started_unix_ns=run.started_unix_ns,
                ended_unix_ns=run.ended_unix_ns,
                engine_version=engine_version(),
                engine_config_sha256=engine_config_sha256(manifest.limits.stack_bytes),
                price=price,
                trap=run.trap,
                input_bytes=len(order.input),
                output_bytes=len(run.output),
            )
            sealed = seal_receipt(self._identity, receipt)
            record_receipt(span, envelope=sealed, sha256=receipt_sha256(sealed))
            return sealed


@asynccontextmanager
async def open_runner(
    config: ExecutionConfig,
    identity: Identity,
    *,
    tracer: ExecutionTracer,
    clock: Clock,
) -> AsyncIterator[TaskRunner]:
    """Start the workers and yield a runner; all processes are stopped on exit.

    Besides the workers, this starts a compiler process and a fork server. Call it from
    a trio thread that outlives the runner, because the kernel kills the workers when
    the thread that started them exits.

    Raises:
        ConfigError: The cache directory cannot be created or is not private.
        WorkerLostError: A worker failed to start.
    """
    with (
        _open_cache(config, identity) as cache,
        closing(ForkServer(config.worker_nice)) as fork_server,
    ):
        pool = WorkerPool(config, fork_server, role="run", size=config.workers)
        compilers = WorkerPool(config, fork_server, role="compile", size=1)
        modules = ModuleStore(config, cache, compilers)
        try:
            await pool.start()
            await compilers.start()
            # The compiler starts in the background; the first compilation waits for it.
            await pool.wait_ready()
            yield TaskRunner(
                config, identity, pool, modules, tracer=tracer, clock=clock
            )
        finally:
            await pool.aclose()
            await compilers.aclose()
            with trio.CancelScope(shield=True):
                await modules.wait_idle()


@contextmanager
def _open_cache(config: ExecutionConfig, identity: Identity) -> Iterator[ModuleCache]:
    with tempfile.TemporaryDirectory(prefix="zerostate-modules-") as temporary:
        yield ModuleCache(
            Path(temporary) if config.cache_dir is None else config.cache_dir,
            key=mac_key(identity),
            max_entries=config.max_cache_entries,
            max_bytes=config.max_cache_bytes,
        )


def _sha256(data: bytes) -> str:
    return sha256_of(data).hex()
