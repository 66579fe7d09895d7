"""Task execution settings of a node."""

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate.errors import ConfigError
from zerostate.execution.frames import MAX_INPUT_BYTES, MAX_MODULE_BYTES
from zerostate.execution.manifest import (
    MAX_MEMORY_BYTES,
    MAX_WALL_S,
    MIN_MEMORY_BYTES,
)
from zerostate.execution.priority import MAX_NICE

MAX_WORKERS: Final = 64

MIN_TIMEOUT_S: Final = 0.1
"""Minimum for the worker timeouts; a worker cannot respond faster."""

MAX_COMPILE_TIMEOUT_S: Final = 600.0
"""Maximum `ExecutionConfig.compile_timeout_s`.

The largest module takes several minutes to compile on a slow machine.
"""

MIN_TASK_WALL_S: Final = 0.1

DEFAULT_TASK_WALL_S: Final = 600


@dataclass(frozen=True, slots=True, kw_only=True)
class ExecutionConfig:
    """Concurrency and size limits for task execution.

    Each task sets its resource limits in its manifest, capped by these settings and by
    `zerostate.execution.manifest`.

    Raises:
        ConfigError: Lists every invalid field.
    """

    workers: int = 1
    """Number of worker processes, and therefore of concurrent tasks (1 to 64)."""

    worker_nice: int = 0
    """Increment of the nice value of workers and the compiler (0 to 19). Above 0, their
    time limits exclude waits for a core."""

    max_waiting: int = 16
    """Maximum tasks queued for a worker or for compilation; further tasks are rejected."""

    max_module_bytes: int = MAX_MODULE_BYTES
    """Maximum module size. Compilation takes about 2 s of CPU time per MB."""

    max_input_bytes: int = MAX_INPUT_BYTES
    """Maximum input size, including files."""

    max_task_wall_s: float = DEFAULT_TASK_WALL_S
    """Maximum wall-clock limit that a manifest may request, in seconds (0.1 to 86,400)."""

    max_task_memory_bytes: int = MAX_MEMORY_BYTES
    """Maximum memory limit that a manifest may request (64 KiB to 1 GiB)."""

    start_timeout_s: float = 10.0
    """Timeout for starting a worker process, which takes about 0.2 s."""

    compile_timeout_s: float = 180.0
    """Timeout for compilation, which fuel does not limit. The largest module takes 50 s of CPU time.
    """

    kill_grace_s: float = 1.0
    """Grace period after a task's deadline before an unresponsive worker is killed."""

    capabilities: tuple[str, ...] = ("wasm",)
    """Capabilities that a manifest may require."""

    requires_signed_manifest: bool = False
    """Whether a manifest must be in an envelope signed by its requester.

    Otherwise plain JSON inside a signed message is also accepted.
    """

    cache_dir: Path | None = None
    """Directory for compiled modules, which must be private to this user.

    By default, a temporary directory that is deleted when the node stops.
    """

    max_cache_entries: int = 64
    """Maximum number of cached modules; the least recently used is evicted first."""

    max_cache_bytes: int = 256 << 20
    """Maximum total size of the cached modules on disk."""

    def __post_init__(self) -> None:
        problems = [
            f"execution.{name}: must be between {low} and {high}, got {value}"
            for name, value, low, high in (
                ("workers", self.workers, 1, MAX_WORKERS),
                ("worker_nice", self.worker_nice, 0, MAX_NICE),
                ("max_waiting", self.max_waiting, 0, 10_000),
                ("max_module_bytes", self.max_module_bytes, 8, MAX_MODULE_BYTES),
                ("max_input_bytes", self.max_input_bytes, 0, MAX_INPUT_BYTES),
                (
                    "max_task_wall_s",
                    self.max_task_wall_s,
                    MIN_TASK_WALL_S,
                    MAX_WALL_S,
                ),
                (
                    "max_task_memory_bytes",
                    self.max_task_memory_bytes,
                    MIN_MEMORY_BYTES,
                    MAX_MEMORY_BYTES,
                ),
                ("start_timeout_s", self.start_timeout_s, MIN_TIMEOUT_S, 600),
                (
                    "compile_timeout_s",
                    self.compile_timeout_s,
                    MIN_TIMEOUT_S,
                    MAX_COMPILE_TIMEOUT_S,
                ),
                ("kill_grace_s", self.kill_grace_s, MIN_TIMEOUT_S, 60),
                ("max_cache_entries", self.max_cache_entries, 0, 10_000),
                ("max_cache_bytes", self.max_cache_bytes, 0, 1 << 40),
            )
            if not low <= value <= high
        ]
        if not self.capabilities:
            problems.append(
                'execution.capabilities: must not be empty; use at least "wasm"'
            )
        if problems:
            raise ConfigError(*problems)
