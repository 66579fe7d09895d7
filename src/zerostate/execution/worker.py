"""The worker process, which either compiles or runs modules.

Workers are forked by `zerostate.execution.fork_server_main` and exchange frames over
standard input and output, one command at a time. The ``compile`` role handles
``compile``; the ``run`` role handles ``load``, ``instantiate``, ``execute`` and
``measure``. A worker that runs untrusted code never compiles, because its output would
be cached. An internal error exits the process, and the node starts a replacement.

Each command carries the ``traceparent`` of its span, which is echoed in the reply and
printed on a crash.
"""

import ctypes
import os
import sys
import time
import traceback
from base64 import b64encode
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import asdict
from functools import partial
from typing import Any, BinaryIO, Final, Protocol, final

from zerostate.execution._wasmtime.deadline import WATCHDOG, Watchdog
from zerostate.execution._wasmtime.engine import (
    CompiledModule,
    NotRunnableError,
    compile_module,
)
from zerostate.execution._wasmtime.guest import RunInputs
from zerostate.execution._wasmtime.run import Run, RunLimits, RunResult
from zerostate.execution._wasmtime.warm_up import (
    warm_up_compiler,
    warm_up_runtime,
)
from zerostate.execution.captured_output import MAX_SHOWN_BYTES
from zerostate.execution.confinement import allow_cpu_s, confine
from zerostate.execution.frames import (
    PREFIX_BYTES,
    RUNNING,
    decode_header,
    decode_prefix,
    encode_frame,
)
from zerostate.execution.seccomp import install
from zerostate.execution.stderr_marks import MarkParser

MAX_LOADED_MODULES: Final = 8
"""Maximum number of modules that stay loaded; the least recently used is evicted first."""

MAX_LOADED_BYTES: Final = 128 << 20
"""Maximum total native code size of the loaded modules."""

STDERR_INTERVAL_S: Final = 1.0
"""Interval at which a running module's standard error is sent, if it has changed."""

COMPILE_ROLE: Final = "compile"

_PR_SET_NAME: Final = 15
"""The ``prctl`` option that sets the process name (linux/prctl.h)."""

Reply = tuple[dict[str, Any], bytes]
"""A reply as (header, body)."""

_OK: Final[dict[str, Any]] = {"outcome": "ok"}


class CommandHandler(Protocol):
    def handle(self, header: dict[str, Any], body: bytes) -> Reply:
        """Execute one command; raise `NotRunnableError` if the module is invalid."""


@final
class CompileHandler:
    def handle(self, header: dict[str, Any], body: bytes) -> Reply:
        if header["command"] != "compile":
            raise RuntimeError(
                f"unexpected command for a compiler: {header['command']}"
            )
        allow_cpu_s(header["cpu_s"])
        return _OK, compile_module(body, stack_bytes=header["stack_bytes"])


@final
class RunHandler:
    """Handles the commands of a run, with an LRU cache of modules and at most one run.

    While a module executes, another thread passes `RUNNING` frames to `notify`.
    """

    def __init__(
        self, notify: Callable[[dict[str, Any], bytes], None] = lambda *_frame: None
    ) -> None:
        self._notify = notify
        # Not the deadline's watchdog, which a blocked write would delay.
        self._ticker = Watchdog(repeat_s=STDERR_INTERVAL_S)
        self._loaded: OrderedDict[str, CompiledModule] = OrderedDict()
        self._compiled: CompiledModule | None = None
        self._run: Run | None = None
        self._commands: Final = {
            "load": self._load,
            "instantiate": self._instantiate,
            "execute": self._execute,
            "measure": self._measure,
        }

    def handle(self, header: dict[str, Any], body: bytes) -> Reply:
        return self._commands[header["command"]](header, body)

    def _load(self, header: dict[str, Any], body: bytes) -> Reply:
        """Load the module from `body`, or select an already loaded one if `body` is empty."""
        allow_cpu_s(header["cpu_s"])
        self._reset()
        key = header["key"]
        if body:
            self._loaded[key] = CompiledModule(body, stack_bytes=header["stack_bytes"])
        elif key not in self._loaded:
            return {**_OK, "is_loaded": False}, b""
        self._loaded.move_to_end(key)
        self._compiled = self._loaded[key]
        while self._exceeds_capacity():
            self._loaded.popitem(last=False)
        return {**_OK, "is_loaded": True}, b""

    def _exceeds_capacity(self) -> bool:
        loaded_bytes = sum(module.size_bytes for module in self._loaded.values())
        return len(self._loaded) > MAX_LOADED_MODULES or loaded_bytes > MAX_LOADED_BYTES

    def _instantiate(self, header: dict[str, Any], body: bytes) -> Reply:
        if self._compiled is None:
            raise RuntimeError("instantiate called before load")
        inputs = RunInputs(
            arguments=header["argv"],
            environment=header["env"],
            data=body,
            has_files=header["files"],
            seed=bytes.fromhex(header["seed"]),
        )
        if header.get("follows_cpu"):
            WATCHDOG.follow_cpu()
        run = self._run = Run(self._compiled, RunLimits(**header["limits"]), inputs)
        return _run_phase(run, lambda: run.instantiate(header["entry_point"]))

    def _execute(self, header: dict[str, Any], _body: bytes) -> Reply:
        if self._run is None:
            raise RuntimeError("execute called before instantiate")
        run, sent, marks = self._run, b"", MarkParser()

        def send_stderr() -> None:
            nonlocal sent
            # The module keeps writing, so a tail may be torn; the next one replaces it.
            tail, body = run.stderr[-MAX_SHOWN_BYTES:], marks.take()
            if tail != sent or body:
                sent = tail
                self._notify(
                    {"outcome": RUNNING, "stderr": b64encode(tail).decode()}, body
                )

        execute = partial(run.execute, marks if header.get("marks") else None)
        with self._ticker.guard(STDERR_INTERVAL_S, send_stderr):
            reply, output = _run_phase(run, execute)
        if body := marks.take():
            self._notify({"outcome": RUNNING}, body)
        return {**reply, "omitted_marks": marks.omitted}, output

    def _measure(self, _header: dict[str, Any], _body: bytes) -> Reply:
        # A module that failed to link has a run. One that failed to load has none, and
        # used no fuel or memory.
        used = asdict(self._run.measure()) if self._run is not None else {}
        self._reset()
        return {**_OK, **used}, b""

    def _reset(self) -> None:
        if self._run is not None:
            self._run.close()
        self._run = None
        self._compiled = None


def serve(source: BinaryIO, sink: BinaryIO, handler: CommandHandler) -> None:
    while len(prefix := source.read(PREFIX_BYTES)) == PREFIX_BYTES:
        header_bytes, body_bytes = decode_prefix(prefix)
        header = decode_header(source.read(header_bytes))
        traceparent = header.get("traceparent", "")
        started_ns = time.perf_counter_ns()
        try:
            reply, body = handler.handle(header, source.read(body_bytes))
        except NotRunnableError as exc:
            reply, body = {"outcome": exc.code, "message": str(exc)}, b""
        except Exception:  # noqa: BLE001  # top-level handler: report and exit
            traceback.print_exc()
            sys.stderr.write(f"in {header.get('command')}, trace {traceparent}\n")
            sys.exit(1)
        busy_ns = time.perf_counter_ns() - started_ns
        _send(sink, {**reply, "busy_ns": busy_ns, "traceparent": traceparent}, body)


def work(role: str, *, parent_pid: int, artefact: bytes) -> None:
    """Confine this process, then serve commands on its standard streams.

    `role` is ``run`` or ``compile``. `parent_pid` is the fork server's, and `artefact`
    is the result of `zerostate.execution._wasmtime.warm_up.prepare`.
    """
    confine(parent_pid)
    ctypes.CDLL(None).prctl(_PR_SET_NAME, f"worker {role}".encode())
    # Redirect stdout to stderr, so that stray prints cannot corrupt the protocol.
    sink = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    handler: CommandHandler = (
        CompileHandler() if role == COMPILE_ROLE else RunHandler(partial(_send, sink))
    )
    warm_up = (
        warm_up_compiler if role == COMPILE_ROLE else partial(warm_up_runtime, artefact)
    )
    # Warm up before the filter to trigger lazy loading, and after it as a self-test.
    warm_up()
    unfiltered = install()
    warm_up()
    _send(sink, {**_OK, "message": unfiltered}, b"")
    serve(sys.stdin.buffer, sink, handler)


def _run_phase(run: Run, phase: Callable[[], RunResult]) -> Reply:
    """Run one phase of module code and return its result and output as a reply."""
    try:
        result = phase()
    except NotRunnableError as exc:
        result = RunResult(exc.code, message=str(exc))
    output = run.output if result.outcome == _OK["outcome"] else run.stdout
    stderr = b64encode(run.stderr).decode()
    return {**asdict(result), **asdict(run.measure()), "stderr": stderr}, output


def _send(sink: BinaryIO, header: dict[str, Any], body: bytes) -> None:
    cpu_ns = time.process_time_ns()
    sink.writelines(encode_frame({**header, "cpu_ns": cpu_ns}, body))
    sink.flush()
