"""Instantiation, execution and measurement of a module inside a worker process."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, final

from wasmtime import (
    Instance,
    Store,
    Trap,
    TrapCode,
    WasmtimeError,
)

from zerostate import errors
from zerostate.execution._wasmtime.deadline import WATCHDOG
from zerostate.execution._wasmtime.disk import OutputFullError
from zerostate.execution._wasmtime.engine import (
    CompiledModule,
    NotRunnableError,
    error_summary,
)
from zerostate.execution._wasmtime.entry import COMMAND, bind_entry, initialiser
from zerostate.execution._wasmtime.guest import ExitedError, Guest, RunInputs
from zerostate.execution._wasmtime.guest_memory import RevokedError
from zerostate.execution._wasmtime.memory import MemoryLedger
from zerostate.execution.limit_messages import deadline_message, limit_hint
from zerostate.execution.stderr_marks import MarkParser

MAX_TABLE_ELEMENTS: Final = 100_000
"""Maximum elements per table (8 bytes each), enough for the functions of 8 MiB of code."""

MAX_TABLES: Final = 4
"""Maximum tables per module; compilers emit one."""

_OVER_TABLE_LIMITS: Final = "exceeds table limits"
"""Suffix of the engine's error message, which omits the limits."""

_OK: Final = "ok"


@dataclass(frozen=True, slots=True)
class RunLimits:
    """Resource limits of one run; see `zerostate.execution.manifest.Limits`."""

    fuel: int
    memory_bytes: int
    wall_s: float
    output_bytes: int


@dataclass(frozen=True, slots=True)
class RunResult:
    outcome: str
    """``ok`` or an error code."""

    exit_code: int = 0
    trap: str = ""
    message: str = ""
    fuel_is_exact: bool = True
    """False after a trap, when wasmtime under-reports fuel (wasmtime issue 13802)."""


_INTERRUPTED: Final = RunResult(
    errors.TrapError.code, trap=TrapCode.INTERRUPT.name.lower(), fuel_is_exact=False
)


@dataclass(frozen=True, slots=True)
class Measurement:
    fuel_used: int
    memory_peak_bytes: int
    output_bytes: int


@final
class Run:
    """One run of a compiled module. Use once, then `close`."""

    def __init__(
        self, compiled: CompiledModule, limits: RunLimits, inputs: RunInputs
    ) -> None:
        self._compiled = compiled
        self._limits = limits
        self._remaining_s = limits.wall_s
        self._deadline_passed = False
        self._result: RunResult | None = None
        self._start: Callable[[], None] | None = None
        self._memory = MemoryLedger(limits.memory_bytes)
        self._inputs = inputs
        self._guest: Guest | None = None
        self._store = Store(compiled.engine)
        self._store.set_fuel(limits.fuel)
        self._store.set_limits(table_elements=MAX_TABLE_ELEMENTS, tables=MAX_TABLES)

    def instantiate(self, entry_point: str) -> RunResult:
        """Link the module, allocate its memory and run its start function, if any.

        Raises:
            NotRunnableError: The module has an unsupported import or no valid entry
                point, or its initial memory exceeds the limit.
        """
        links, instances = self._compiled.links, list[Instance]()

        def start() -> None:
            links.check()
            self._guest = self._open_guest()
            instances.append(links.instantiate(self._store))

        result = self._run_guarded(start)
        if result.outcome == _OK and instances and self._guest:
            (instance,) = instances
            self._start = bind_entry(self._store, instance, entry_point, self._guest)
            if entry_point != COMMAND:
                return self._run_guarded(initialiser(self._store, instance))
        return result

    def _open_guest(self) -> Guest:
        try:
            return self._compiled.links.open(
                self._store,
                self._inputs,
                self._memory,
                output_bytes=self._limits.output_bytes,
            )
        except errors.BundleError as exc:
            text = f"the input is not a valid bundle: {exc}"
            raise NotRunnableError(errors.ModuleError.code, text) from exc

    def execute(self, marks: MarkParser | None = None) -> RunResult:
        """Call the entry point and wait until it returns or is stopped.

        `marks` receives the writes to standard error, which the module cannot detect.
        """
        start, guest = self._start, self._guest
        if start is None or guest is None:
            raise RuntimeError("execute called before instantiate")
        if marks is None:
            return self._run_guarded(start)
        started_ns = time.monotonic_ns()
        guest.watch_stderr(
            lambda data: marks.feed(
                data,
                elapsed_ns=time.monotonic_ns() - started_ns,
                fuel=self._limits.fuel - self._store.get_fuel(),
            )
        )
        try:
            return self._run_guarded(start)
        finally:
            guest.watch_stderr(None)
            marks.finish()

    @property
    def output(self) -> bytes:
        return self._guest.output if self._guest else b""

    @property
    def stdout(self) -> bytes:
        """The module's standard output, even if it failed."""
        return self._guest.stdout if self._guest else b""

    @property
    def stderr(self) -> bytes:
        """The tail of the module's standard error, even if it failed."""
        return self._guest.stderr if self._guest else b""

    def measure(self) -> Measurement:
        """Return the usage so far, with the full fuel budget if the exact amount is unknown."""
        exact = self._result is None or self._result.fuel_is_exact
        left = self._store.get_fuel() if exact else 0
        return Measurement(
            fuel_used=self._limits.fuel - left,
            memory_peak_bytes=self._memory.peak_bytes,
            output_bytes=self._guest.disk.written_bytes if self._guest else 0,
        )

    def close(self) -> None:
        self._compiled.links.close()
        self._guest = None
        self._store.close()

    def _run_guarded(self, call: Callable[[], object]) -> RunResult:
        try:
            result = self._call(call)
        except RevokedError:
            result = _INTERRUPTED
        except NotRunnableError:
            if not self._deadline_passed:
                raise
            result = _INTERRUPTED
        self._result = self._attribute_to_limit(result)
        return self._result

    def _call(self, call: Callable[[], object]) -> RunResult:
        try:
            with self._deadline():
                call()
            return RunResult(_OK)
        except ExitedError as exc:
            return _exited(exc.exit_code)
        except OutputFullError:
            return RunResult(
                errors.OutputLimitError.code,
                trap=_trap_name(TrapCode.INTERRUPT),
                message=f"exceeded the output limit of {self._limits.output_bytes:,} bytes;"
                f" {limit_hint('output_bytes')}",
                fuel_is_exact=False,
            )
        except Trap as exc:
            if self._deadline_passed and exc.trap_code is TrapCode.MEMORY_OUT_OF_BOUNDS:
                return _INTERRUPTED
            return _trapped(exc)
        except WasmtimeError as exc:
            if not self._memory.denied_bytes:
                text = error_summary(exc)
                if text.endswith(_OVER_TABLE_LIMITS):
                    text += f" (at most {MAX_TABLE_ELEMENTS:,} elements)"
                raise NotRunnableError(errors.ModuleError.code, text) from exc
            return RunResult(errors.TrapError.code)

    def _attribute_to_limit(self, result: RunResult) -> RunResult:
        """Attribute `result` to the resource limit that caused it, if any."""
        exit_code, trap, exact = result.exit_code, result.trap, result.fuel_is_exact
        if result.outcome == errors.OutputLimitError.code:
            return result
        if self._deadline_passed and result.trap == _trap_name(TrapCode.INTERRUPT):
            code = errors.DeadlineError.code
            text = deadline_message(self._limits.wall_s)
        elif result.trap == _trap_name(TrapCode.OUT_OF_FUEL):
            code = errors.OutOfFuelError.code
            text = f"exceeded the fuel limit of {self._limits.fuel:,} units; {limit_hint('fuel')}"
        elif result.outcome != _OK and self._memory.denied_bytes:
            code = errors.MemoryLimitError.code
            text = (
                f"requested {self._memory.denied_bytes:,} bytes of memory, but the limit is"
                f" {self._limits.memory_bytes:,}; {limit_hint('memory_bytes')}"
            )
        elif result.trap == _trap_name(TrapCode.STACK_OVERFLOW):
            code = result.outcome
            text = (
                f"{result.message} after {self._compiled.stack_bytes:,} bytes; unless the"
                f" recursion is infinite, {limit_hint('stack_bytes')}"
            )
        else:
            return result
        return RunResult(code, exit_code, trap, text, exact)

    @contextmanager
    def _deadline(self) -> Iterator[None]:
        """Stop the module when its remaining wall-clock time has elapsed."""
        until_s = WATCHDOG.now_s() + self._remaining_s
        try:
            with WATCHDOG.guard(self._remaining_s, self._on_deadline):
                yield
        finally:
            self._remaining_s = max(0.0, until_s - WATCHDOG.now_s())

    def _on_deadline(self) -> None:
        # Epoch interruption would make loops up to twice as slow, so revoke the memory
        # instead. If the module never touches memory or is in a bulk copy, the worker
        # is lost.
        self._deadline_passed = True
        self._memory.revoke()


def _exited(exit_code: int) -> RunResult:
    if exit_code == 0:
        return RunResult(_OK)
    text = f"the module exited with exit code {exit_code}"
    return RunResult(errors.ExitCodeError.code, exit_code, message=text)


def _trapped(trap: Trap) -> RunResult:
    code = trap.trap_code
    name = _trap_name(code) if code is not None else "host"
    return RunResult(
        errors.TrapError.code,
        trap=name,
        message=f"the module trapped: {name.replace('_', ' ')}",
        fuel_is_exact=code is TrapCode.OUT_OF_FUEL,
    )


def _trap_name(code: TrapCode) -> str:
    return code.name.lower()
