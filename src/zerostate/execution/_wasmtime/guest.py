"""The guest environment of one run: memory, files, arguments and clocks."""

import struct
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, final

from zerostate.execution._wasmtime.clock import (
    EVENT_BYTES,
    SUBSCRIPTION_BYTES,
    poll,
)
from zerostate.execution._wasmtime.disk import (
    APPENDS,
    ERROR_FILE,
    IS_STREAM,
    KEEPS_TAIL,
    READS,
    WRITES,
    Disk,
    DiskPlan,
)
from zerostate.execution._wasmtime.errnos import BADF, INVAL, NOTSUP, SUCCESS
from zerostate.execution._wasmtime.files import FIRST_DIRECTORY, Files, OpenFile
from zerostate.execution._wasmtime.guest_memory import GuestMemory
from zerostate.execution._wasmtime.memory import MemoryLedger
from zerostate.execution._wasmtime.paths import Paths
from zerostate.execution._wasmtime.tree import File, Tree
from zerostate.execution.bundle import Bundle, pack, unpack
from zerostate.execution.frames import MAX_STDERR_BYTES

MAX_SUBSCRIPTIONS: Final = 4096
"""Maximum number of subscriptions in one ``poll_oneoff`` call."""

INITIAL_STDOUT_BYTES: Final = 4096
"""Initial capacity of standard output."""

StderrWatcher = Callable[[bytes | None], bool]
"""Receives each write to standard error, and returns whether it wants further ones.

The data is None if the write exceeds the retained tail.
"""


class ExitedError(Exception):
    def __init__(self, exit_code: int) -> None:
        super().__init__(exit_code)
        self.exit_code = exit_code


@dataclass(frozen=True, slots=True, kw_only=True)
class RunInputs:
    arguments: Sequence[str]

    environment: Mapping[str, str] = field(default_factory=dict)
    data: bytes = b""
    """Standard input, the argument of a byte function, or a bundle."""

    has_files: bool = False
    """Whether input and output are bundles."""

    seed: bytes

    def plan(self, output_bytes: int) -> DiskPlan:
        return DiskPlan(
            self.arguments,
            [f"{name}={value}" for name, value in sorted(self.environment.items())],
            input_bytes=len(self.data),
            output_bytes=output_bytes,
        )


@final
class Guest:
    """The state of one run, and the host functions that do not involve files.

    Args:
        memory: The ledger of the module's memory, which must already be allocated.
        disk_address: Base address of the disk's memory, which must already be allocated.

    Raises:
        BundleError: The task uses files, but its input is not a valid bundle.
    """

    def __init__(
        self,
        inputs: RunInputs,
        plan: DiskPlan,
        *,
        memory: MemoryLedger,
        disk_address: int,
    ) -> None:
        bundle = unpack(inputs.data) if inputs.has_files else Bundle(inputs.data, {})
        self.stdin: Final = bundle.stream
        """Standard input, or the argument of a byte function."""

        self.result: bytes | None = None
        """The return value of a byte function; None for a command."""

        self.disk: Final = Disk(
            plan, address=disk_address, data=inputs.data, seed=inputs.seed
        )
        self._has_files: Final = inputs.has_files
        self.memory: Final = GuestMemory(memory)
        self.files: Final = Files(self.memory, self.disk, Tree(self.disk))
        self.paths: Final = Paths(self.files)
        # A bundle's contents are contiguous and end at the end of the data.
        contents = (bundle.stream, *bundle.files.values())
        start = len(inputs.data) - sum(map(len, contents))
        stdin = self.disk.add_input(start, len(bundle.stream))
        self._stdout: Final = self.disk.add()
        # Preallocate, so that the first writes do not call into Python.
        self.disk.ensure_capacity(
            self._stdout, min(INITIAL_STDOUT_BYTES, plan.output_bytes)
        )
        self._on_stderr: StderrWatcher | None = None
        for fd, (file, access) in enumerate(
            (
                (stdin, READS),
                (self._stdout, WRITES | APPENDS),
                (ERROR_FILE, WRITES | KEEPS_TAIL),
            )
        ):
            self.files.open(fd, OpenFile(File(0, file)), access | IS_STREAM)
        if inputs.has_files:
            self.files.open(FIRST_DIRECTORY, OpenFile(self.files.tree.root), 0)
            self._add_files(bundle, start + len(bundle.stream))

    def _add_files(self, bundle: Bundle, start: int) -> None:
        for name, content in bundle.files.items():
            self.files.tree.add_input(name, start, len(content))
            start += len(content)

    def watch_stderr(self, watcher: StderrWatcher | None) -> None:
        self._on_stderr = watcher
        self.disk.watch_error(is_watched=watcher is not None)

    def error_written(self, size: int, total: int) -> None:
        self.disk.set_error_size(size)
        if total and self._on_stderr is not None:
            is_whole = total <= MAX_STDERR_BYTES
            data = bytes(self.disk.content(ERROR_FILE)[-total:]) if is_whole else None
            if not self._on_stderr(data):
                self.watch_stderr(None)

    @property
    def stdout(self) -> bytes:
        return bytes(self.disk.content(self._stdout))

    @property
    def stderr(self) -> bytes:
        return bytes(self.disk.content(ERROR_FILE)[-MAX_STDERR_BYTES:])

    @property
    def output(self) -> bytes:
        """A byte function's return value, or a command's standard output.

        If the task uses files, this is bundled with all created or modified files.
        """
        if not self._has_files:
            return self.stdout if self.result is None else self.result
        stream = self.disk.content(self._stdout) if self.result is None else self.result
        written = self.files.tree.written()
        return pack(
            stream, {name: self.disk.content(file.on_disk) for name, file in written}
        )

    def poll_oneoff(
        self, subscriptions_ptr: int, events_ptr: int, count: int, result: int
    ) -> int:
        if not 0 < count <= MAX_SUBSCRIPTIONS:
            return INVAL
        self.memory.check(events_ptr, count * EVENT_BYTES)
        self.memory.check(result, 4)
        subscriptions = self.memory.read(subscriptions_ptr, count * SUBSCRIPTION_BYTES)
        packed_events, self.disk.now_ns = poll(
            self.disk.now_ns, subscriptions, self.files.ready
        )
        self.memory.write(events_ptr, packed_events)
        self.memory.write(result, struct.pack("<I", len(packed_events) // EVENT_BYTES))
        return SUCCESS

    def proc_exit(self, exit_code: int) -> int:
        raise ExitedError(exit_code)

    def proc_raise(self, _signal: int) -> int:
        return NOTSUP

    def sock_accept(self, *_arguments: int) -> int:
        return BADF

    sock_recv = sock_send = sock_shutdown = sock_accept
