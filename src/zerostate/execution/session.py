"""The phases of one task that involve a worker process."""

from collections.abc import Callable
from functools import partial
from typing import Any, Final, final

import trio

from zerostate import errors
from zerostate.clock import Clock
from zerostate.evidence.receipt import OUTCOME_OK
from zerostate.execution._wasmtime.settings import engine_version
from zerostate.execution.awake_clock import AwakeClock
from zerostate.execution.config import ExecutionConfig
from zerostate.execution.limit_messages import deadline_message
from zerostate.execution.manifest import Manifest
from zerostate.execution.modules import CompileCost, ModuleStore, cache_key
from zerostate.execution.order import (
    LimitWarning,
    Usage,
    near_limits,
    seconds_until_warning,
)
from zerostate.execution.pool import WorkerLease
from zerostate.execution.program_spans import ProgramSpans
from zerostate.execution.tracing import (
    CodeOrigin,
    ExecutionSpan,
    ExecutionTracer,
    current_traceparent,
    record_busy_time,
    record_code,
    record_exit,
    record_live_stderr,
    record_near_limit,
    record_starved,
    record_stderr,
    record_usage,
)
from zerostate.execution.worker_process import (
    Reply,
    failure_of,
    reply_within,
    sleep_awake,
)
from zerostate.semconv import spans
from zerostate.units import NS_PER_S

MEASURE_TIMEOUT_S: Final = 5.0
"""Timeout for the ``measure`` command, which frees up to 1 GiB."""

LOAD_TIMEOUT_S: Final = 10.0
"""Timeout for the ``load`` command; 64 MiB of native code takes about 0.2 s."""


@final
class TaskSession:
    """One task on one worker. Call `prepare`, `run` and `measure` once each, in order.

    An uncached module is compiled before a worker is acquired, so workers stay
    available to other tasks.
    """

    def __init__(
        self,
        lease: WorkerLease,
        manifest: Manifest,
        modules: ModuleStore,
        *,
        config: ExecutionConfig,
        tracer: ExecutionTracer,
        clock: Clock,
    ) -> None:
        self._lease = lease
        self._manifest = manifest
        self._modules = modules
        self._config = config
        self._tracer = tracer
        self._clock = clock
        self._awake = AwakeClock(trio.current_time)
        self._run_started_s = 0.0
        self._compile_cost = CompileCost()
        self._wall_time_ns = 0
        self._input_bytes = 0
        self._has_run = False
        self.current_span = spans.EXECUTION_TASK
        self.exit_code = 0
        """The module's exit code; 0 if it did not exit by itself."""

        self.trap = ""
        """The trap kind; empty if there was no trap or it is unknown."""

        self.stdout = b""
        """Standard output of a failed module."""

        self.stderr = b""

        self.traces_program = False
        """Whether the program's own phases and log lines are recorded."""

        self.run_time_ns = 0
        """Duration of instantiation and execution, without suspensions of the node."""

    async def prepare(self) -> None:
        """Acquire a worker early if the module appears to be compiled already.

        Raises:
            WorkerLostError: No worker could be started.
        """
        if self._modules.contains(self._key) or self._lease.may_have_loaded(self._key):
            await self._lease.acquire()

    async def run(self, module: bytes, stdin: bytes, seed: bytes) -> bytes:
        """Compile, instantiate and execute the module, and return its output.

        On cancellation the worker is left busy, and the pool kills it.

        Raises:
            ExecutionError: The task failed. The span of the failing phase records the
                error.
        """
        self._input_bytes = len(stdin)
        started_ns, waited_ns = self._clock.monotonic_ns(), self._lease.waited_ns
        try:
            self.current_span = spans.EXECUTION_COMPILE
            await self._compile(module)
            self.current_span = spans.EXECUTION_INSTANTIATE
            await self._instantiate(stdin, seed)
            self.current_span = spans.EXECUTION_EXECUTE
            return await self._execute()
        finally:
            ended_ns = self._clock.monotonic_ns()
            waited_ns = self._lease.waited_ns - waited_ns
            self._wall_time_ns = ended_ns - started_ns - waited_ns
            if self._has_run:
                self.run_time_ns = round(self._ran_s() * NS_PER_S)

    async def measure(self) -> Usage:
        """Return the resource usage, or upper bounds if the worker is already lost.

        Raises:
            WorkerLostError: The worker died during measurement; use `upper_bound`.
        """
        self.current_span = spans.EXECUTION_MEASURE
        with self._tracer.trace_resource_measurement() as span:
            if not (self._lease.is_leased and self._lease.worker.is_idle):
                usage = self.upper_bound()
            else:
                reply = await self._request_host("measure", timeout_s=MEASURE_TIMEOUT_S)
                usage = self._usage(
                    fuel_used=reply.fuel_used,
                    memory_peak_bytes=reply.memory_peak_bytes,
                    output_bytes=reply.output_bytes,
                )
            record_usage(span, usage)
            return usage

    def upper_bound(self) -> Usage:
        """Return the maximum possible usage."""
        limits = self._manifest.limits
        return self._usage(
            fuel_used=limits.fuel if self._has_run else 0,
            memory_peak_bytes=limits.memory_bytes if self._has_run else 0,
            output_bytes=limits.output_bytes if self._has_run else 0,
        )

    def _usage(
        self, *, fuel_used: int, memory_peak_bytes: int, output_bytes: int
    ) -> Usage:
        return Usage(
            fuel_used=fuel_used,
            memory_peak_bytes=memory_peak_bytes,
            cpu_time_ns=self._lease.cpu_time_ns + self._compile_cost.cpu_time_ns,
            wall_time_ns=self._wall_time_ns,
            input_bytes=self._input_bytes,
            output_bytes=output_bytes,
        )

    async def _compile(self, module: bytes) -> None:
        with self._tracer.trace_wasm_compile(
            module_sha256=self._manifest.module_sha256,
            size_bytes=len(module),
            engine_version=engine_version(),
        ) as span:
            origin: CodeOrigin = "held"
            reply = await self._load(b"") if self._lease.is_leased else None
            if reply is None or not reply.is_loaded:
                origin, code = await self._native_code(
                    module, lambda: record_starved(span)
                )
                await self._lease.acquire()
                reply = await self._load(code)
            record_code(span, origin)
            record_busy_time(span, self._compile_cost.busy_ns + reply.busy_ns)

    async def _native_code(
        self, module: bytes, on_starved: Callable[[], None]
    ) -> tuple[CodeOrigin, bytes]:
        if cached := await self._modules.read_cached(self._key):
            return "kept", cached
        # Do not hold a worker during compilation.
        await self._lease.release()
        native = await self._modules.compile(
            self._key,
            module,
            stack_bytes=self._manifest.limits.stack_bytes,
            traceparent=current_traceparent(),
            cost=self._compile_cost,
            on_starved=on_starved,
        )
        return "kept" if native.was_cached else "compiled", native.code

    @property
    def _key(self) -> str:
        limits = self._manifest.limits
        return cache_key(self._manifest.module_sha256, limits.stack_bytes)

    def _follow_worker(self) -> None:
        """Exclude the time that a worker of low priority yields to other programs."""
        if self._config.worker_nice:
            self._awake.follow_cpu(self._lease.worker.read_cpu_s)

    async def _load(self, code: bytes) -> Reply:
        fields = {
            "key": self._key,
            "stack_bytes": self._manifest.limits.stack_bytes,
            "cpu_s": LOAD_TIMEOUT_S + self._run_timeout_s,
        }
        reply = await self._request_host("load", fields, code, timeout_s=LOAD_TIMEOUT_S)
        _raise_on_failure(reply)
        if reply.is_loaded:
            self._lease.worker.mark_loaded(self._key)
        return reply

    async def _instantiate(self, stdin: bytes, seed: bytes) -> None:
        manifest = self._manifest
        with self._tracer.trace_wasm_instantiate(
            memory_limit_bytes=manifest.limits.memory_bytes
        ) as span:
            self._has_run = True
            self._follow_worker()
            self._run_started_s = self._awake.now_s()
            reply = await self._request_guest(
                "instantiate",
                {
                    "limits": manifest.limits.model_dump(exclude={"stack_bytes"}),
                    "argv": [manifest.name, *manifest.args],
                    "env": manifest.env,
                    "files": manifest.files,
                    "entry_point": manifest.entry_point,
                    "seed": seed.hex(),
                    "follows_cpu": self._config.worker_nice > 0,
                },
                stdin,
            )
            record_busy_time(span, reply.busy_ns)
            if reply.outcome != OUTCOME_OK:
                self._record_result(reply, span)
            _raise_on_failure(reply)

    async def _execute(self) -> bytes:
        limits = self._manifest.limits
        with self._tracer.trace_wasm_execute(
            entry_point=self._manifest.entry_point, fuel_limit=limits.fuel
        ) as span:
            reply = await self._execute_with_warning(span)
            record_busy_time(span, reply.busy_ns)
            self._record_result(reply, span)
            record_exit(
                span,
                exit_code=None if reply.trap else reply.exit_code,
                trap=reply.trap,
            )
            for near in near_limits(
                limits,
                # After a trap, fuel_used is the billed budget, not the actual usage.
                fuel_used=reply.fuel_used if reply.fuel_is_exact else 0,
                memory_bytes=reply.memory_peak_bytes,
                output_bytes=reply.output_bytes,
            ):
                record_near_limit(span, near)
            _raise_on_failure(reply)
            return reply.body

    async def _execute_with_warning(self, span: ExecutionSpan) -> Reply:
        """Send ``execute``, and record an event if the run nears its deadline."""
        reply: Reply | None = None
        failure: errors.ExecutionError | None = None

        def on_stderr(tail: bytes) -> None:
            # Retained in case the worker is lost.
            self.stderr = tail
            record_live_stderr(span, tail)

        def on_running(frame: Reply) -> None:
            if frame.stderr:
                on_stderr(frame.stderr)
            if frame.body:
                program.add(frame.body)

        program = ProgramSpans(self._tracer, span, self._manifest)
        fields = {"marks": self.traces_program and span.is_recording()}
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._warn_near_deadline, span)
            # Catch it here so that the nursery does not wrap it in an ExceptionGroup.
            try:
                reply = await self._request_guest("execute", fields, b"", on_running)
                failure = failure_of(reply)
            except errors.ExecutionError as exc:
                failure = exc
            finally:
                program.close(
                    fuel_used=reply.fuel_used
                    if reply and reply.fuel_is_exact
                    else None,
                    omitted=reply.omitted_marks if reply else 0,
                    failure=failure,
                )
            nursery.cancel_scope.cancel()
        if reply is None:
            raise failure or errors.WorkerLostError("execute: no reply")
        if self.stderr:
            on_stderr(reply.stderr)
        return reply

    async def _warn_near_deadline(self, span: ExecutionSpan) -> None:
        limits = self._manifest.limits
        used_ns = round(self._ran_s() * NS_PER_S)
        await sleep_awake(seconds_until_warning(limits, wall_ns=used_ns), self._awake)
        record_near_limit(span, LimitWarning("wall", self._ran_s() / limits.wall_s))

    def _ran_s(self) -> float:
        return self._awake.now_s() - self._run_started_s

    @property
    def _run_timeout_s(self) -> float:
        return self._manifest.limits.wall_s + self._config.kill_grace_s

    async def _request_guest(
        self,
        command: str,
        fields: dict[str, Any] | None = None,
        body: bytes = b"",
        on_running: Callable[[Reply], None] | None = None,
    ) -> Reply:
        """Send a command that runs module code.

        A worker lost after the deadline is reported as a `DeadlineError`, because
        stopping a module can kill its worker.
        """
        limits = self._manifest.limits
        try:
            return await self._request(
                command,
                fields,
                body,
                timeout_s=self._run_timeout_s,
                on_running=on_running,
            )
        except (errors.DeadlineError, errors.WorkerLostError) as exc:
            if self._ran_s() < limits.wall_s:
                raise
            raise errors.DeadlineError(deadline_message(limits.wall_s)) from exc

    async def _request_host(
        self,
        command: str,
        fields: dict[str, Any] | None = None,
        body: bytes = b"",
        *,
        timeout_s: float,
    ) -> Reply:
        """Send a command that runs no module code, so that a timeout is a worker fault."""
        self._follow_worker()
        try:
            return await self._request(command, fields, body, timeout_s=timeout_s)
        except errors.DeadlineError as exc:
            raise errors.WorkerLostError(str(exc)) from exc

    async def _request(
        self,
        command: str,
        fields: dict[str, Any] | None = None,
        body: bytes = b"",
        *,
        timeout_s: float,
        on_running: Callable[[Reply], None] | None = None,
    ) -> Reply:
        header = {
            "command": command,
            "traceparent": current_traceparent(),
            **(fields or {}),
        }
        request = partial(self._lease.worker.request, header, body, on_running)
        try:
            return await reply_within(timeout_s, request, self._awake)
        except trio.TooSlowError as exc:
            await self._lease.worker.kill()
            raise errors.DeadlineError(
                f"{command}: timed out after {timeout_s:g} s; the worker process was killed"
            ) from exc

    def _record_result(self, reply: Reply, span: ExecutionSpan) -> None:
        self.exit_code = reply.exit_code
        self.trap = reply.trap
        self.stdout = b"" if reply.outcome == OUTCOME_OK else reply.body
        self.stderr = reply.stderr
        record_stderr(span, reply.stderr)


def _raise_on_failure(reply: Reply) -> None:
    if failure := failure_of(reply):
        raise failure
