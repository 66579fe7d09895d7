"""Module compilation and the on-disk cache of native code.

Cached native code is executed without validation, so each entry carries a MAC under a
node-specific key and is discarded if the MAC does not match. Compiled code is never
accepted from a peer. The cache directory must be private to the node's user.
"""

import hashlib
import hmac
import logging
import math
import os
import platform
import stat
import tempfile
from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final, final

import trio
from cachetools import FIFOCache

from zerostate.errors import (
    ConfigError,
    DeadlineError,
    ExecutionError,
    ModuleError,
    WorkerLostError,
)
from zerostate.evidence.identity import Identity
from zerostate.execution._wasmtime.settings import engine_config_sha256, engine_version
from zerostate.execution.awake_clock import AwakeClock
from zerostate.execution.config import ExecutionConfig
from zerostate.execution.pool import WorkerPool
from zerostate.execution.starvation import wait_until_starved
from zerostate.execution.worker_process import failure_of, reply_within

MAC_BYTES: Final = 32
"""Length of the HMAC-SHA-256 that precedes the code in each entry."""

SUFFIX: Final = ".native"
"""File name suffix of cache entries; other files in the directory are ignored."""

MAX_FAILED_MODULES: Final = 1_024
"""Maximum number of cached failures, about 500 bytes each; the oldest is evicted first."""

TIMEOUT_TTL_S: Final = 600.0
"""How long a compile timeout is cached. It expires because the host may have been busy."""

CPU_GRACE_S: Final = 1.0
"""CPU time allowed beyond the compile timeout, so that the timeout fires before RLIMIT_CPU."""

LARGE_MODULE_BYTES: Final = 256 << 10
"""Module size from which the compiler is replaced afterwards, because it retains its peak memory."""

_KEY_PURPOSE: Final = b"zerostate-module-cache/1"
_GROUP_OTHER_BITS: Final = stat.S_IRWXG | stat.S_IRWXO
_STARVED: Final = (
    "the executor's CPU is busy, and the compiler has a low priority;"
    " the setting worker_nice = 0 raises it"
)

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True)
class CacheCounts:
    hits: int = 0
    misses: int = 0
    refused: int = 0
    """Entries that failed the MAC check. They are deleted and also count as misses."""

    evicted: int = 0
    failed_writes: int = 0
    """Entries that could not be written; tasks continue without caching."""


def cache_key(module_sha256: str, stack_bytes: int) -> str:
    """Return the hex cache key of a module's native code.

    The key covers the module, the engine version, its settings and the CPU architecture.
    """
    parts = (
        module_sha256,
        engine_version(),
        engine_config_sha256(stack_bytes),
        platform.machine(),
    )
    return hashlib.sha256("\n".join(parts).encode()).hexdigest()


def mac_key(identity: Identity) -> bytes:
    """Derive a stable secret key from `identity`.

    The key is the hash of a signature over a dedicated message; the signature is never
    disclosed.
    """
    return hashlib.sha256(identity.sign(_KEY_PURPOSE)).digest()


@final
class ModuleCache:
    """An on-disk LRU cache of native code, limited by entry count and total size.

    Not safe for concurrent use within a node. Two nodes may share a directory: files
    are replaced atomically, and each node treats the other's entries as corrupt.

    Args:
        directory: Created with mode 0700 if it is missing.
        key: The MAC key; see `mac_key`.
        suffix: File name suffix of the entries.

    Raises:
        ConfigError: `directory` cannot be created or is accessible to other users.
    """

    def __init__(
        self,
        directory: Path,
        *,
        key: bytes,
        max_entries: int,
        max_bytes: int,
        suffix: str = SUFFIX,
    ) -> None:
        self._suffix = suffix
        self._directory = directory
        self._key = key
        self._max_entries = max_entries
        self._max_bytes = max_bytes
        self.counts: Final = CacheCounts()
        _make_private(directory)
        self._sizes: OrderedDict[str, int] = OrderedDict(
            _scan_entries(directory, suffix)
        )
        self._evict()

    def contains(self, key: str) -> bool:
        """Return whether `key` is in the index, without validating its file."""
        return key in self._sizes

    def read(self, key: str) -> bytes | None:
        """Return the cached code for `key`, or None.

        Blocks on disk I/O and on the MAC check (about 0.6 ms per MB).
        """
        try:
            data = self._path(key).read_bytes()
        except OSError:
            self._sizes.pop(key, None)
            self.counts.misses += 1
            return None
        code = data[MAC_BYTES:]
        if not hmac.compare_digest(data[:MAC_BYTES], self._mac(key, code)):
            _log.warning("module cache: deleted corrupt entry %s", key)
            self._drop(key)
            self.counts.refused += 1
            self.counts.misses += 1
            return None
        self._sizes[key] = len(data)
        self._sizes.move_to_end(key)
        with suppress(OSError):
            os.utime(self._path(key))
        self.counts.hits += 1
        return code

    def write(self, key: str, code: bytes) -> None:
        """Cache `code` under `key`, unless it is too large or the write fails.

        Blocks on disk I/O. A crash leaves the old entry, no entry, or one with an
        invalid MAC.
        """
        size = MAC_BYTES + len(code)
        if size > self._max_bytes:
            return
        try:
            self._replace(key, self._mac(key, code) + code)
        except OSError:
            self.counts.failed_writes += 1
            _log.warning("module cache: cannot write entry %s", key, exc_info=True)
            return
        self._sizes[key] = size
        self._sizes.move_to_end(key)
        self._evict()

    def _replace(self, key: str, data: bytes) -> None:
        descriptor, temporary = tempfile.mkstemp(dir=self._directory)
        try:
            with os.fdopen(descriptor, "wb") as file:
                file.write(data)
            Path(temporary).replace(self._path(key))
        except OSError:
            with suppress(OSError):
                Path(temporary).unlink()
            raise

    def _mac(self, key: str, code: bytes) -> bytes:
        # The MAC covers the cache key, so a renamed file is rejected.
        mac = hmac.new(self._key, bytes.fromhex(key), "sha256")
        mac.update(code)
        return mac.digest()

    def _evict(self) -> None:
        while (
            len(self._sizes) > self._max_entries
            or sum(self._sizes.values()) > self._max_bytes
        ):
            self._drop(next(iter(self._sizes)))
            self.counts.evicted += 1

    def _drop(self, key: str) -> None:
        self._sizes.pop(key, None)
        with suppress(OSError):
            self._path(key).unlink()

    def _path(self, key: str) -> Path:
        return self._directory / f"{key}{self._suffix}"


def _make_private(directory: Path) -> None:
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        status = directory.stat()
    except OSError as exc:
        raise ConfigError(f"module cache {directory}: {exc.strerror}") from exc
    if status.st_uid != os.geteuid() or status.st_mode & _GROUP_OTHER_BITS:
        raise ConfigError(
            f"module cache {directory} must be private to this user because it holds"
            " native code; run chmod 700 or choose another directory"
        )


def _scan_entries(directory: Path, suffix: str) -> Iterator[tuple[str, int]]:
    """Yield the key and size of each entry, least recently used first."""
    entries = []
    for path in directory.glob(f"*{suffix}"):
        with suppress(OSError):
            status = path.stat()
            entries.append((status.st_mtime_ns, path.stem, status.st_size))
    for _, key, size in sorted(entries):
        yield key, size


@final
class FailedModules:
    """In-memory negative cache of compilation failures."""

    def __init__(self) -> None:
        self._failures = FIFOCache[str, tuple[ModuleError | DeadlineError, float]](
            MAX_FAILED_MODULES
        )

    def add(self, key: str, failure: ModuleError | DeadlineError) -> None:
        slow = isinstance(failure, DeadlineError)
        expires_at = trio.current_time() + TIMEOUT_TTL_S if slow else math.inf
        self._failures[key] = failure, expires_at

    def check(self, key: str) -> None:
        """Raise the cached failure for `key`, if there is one.

        Raises:
            ModuleError: The module is invalid.
            DeadlineError: Compilation timed out recently.
        """
        failure, expires_at = self._failures.get(key, (None, 0.0))
        remaining_s = expires_at - trio.current_time()
        if failure is None or remaining_s <= 0:
            self._failures.pop(key, None)
            return
        # Raise a new instance, because each task attaches its own receipt.
        if isinstance(failure, ModuleError):
            raise ModuleError(str(failure))
        raise DeadlineError(
            f"{failure}; it can be retried in {math.ceil(remaining_s)} s"
        )


@dataclass(frozen=True, slots=True)
class NativeCode:
    code: bytes
    was_cached: bool
    """Whether a concurrent task had already compiled the module."""


@dataclass(slots=True)
class CompileCost:
    """The cost of compiling a module, even if that failed; 0 if nothing was compiled."""

    cpu_time_ns: int = 0
    busy_ns: int = 0
    """Duration measured in the compiler process."""


@dataclass(slots=True)
class _Compilation:
    key: str
    result: bytes | ExecutionError
    cost: CompileCost = field(default_factory=CompileCost)
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    ended: trio.Event = field(default_factory=trio.Event)
    is_starved: bool = False
    on_starved: Callable[[], None] | None = None
    """The callback of the task that currently waits for the result."""


@final
class ModuleStore:
    """Compiles modules one at a time and caches the results.

    The compiler process never runs a module, so untrusted code cannot tamper with the
    cache.
    """

    def __init__(
        self, config: ExecutionConfig, cache: ModuleCache, compilers: WorkerPool
    ) -> None:
        self._config = config
        self._cache = cache
        self._compilers = compilers
        self._failed = FailedModules()
        self._compile_lock = trio.Lock()
        self._cache_lock = trio.Lock()
        self._running: _Compilation | None = None

    @property
    def counts(self) -> CacheCounts:
        return self._cache.counts

    def contains(self, key: str) -> bool:
        """Return whether `key` is in the cache index, without validating its file."""
        return self._cache.contains(key)

    async def read_cached(self, key: str) -> bytes | None:
        """Return the cached native code for `key`, or None, without waiting for compilation."""
        async with self._cache_lock:
            return await trio.to_thread.run_sync(self._cache.read, key)

    async def compile(
        self,
        key: str,
        module: bytes,
        *,
        stack_bytes: int,
        traceparent: str,
        cost: CompileCost,
        on_starved: Callable[[], None] | None = None,
    ) -> NativeCode:
        """Compile `module`, cache it under `key` and add the time spent to `cost`.

        Requests are serialised, and each has its own timeout. A cached failure is
        raised immediately. On cancellation, a compilation that has started continues for
        the module's next task, unless another module needs the compiler first.
        `on_starved` is called if the compiler's low priority slows it down.

        Raises:
            ModuleError: The module is invalid.
            DeadlineError: Compilation timed out; the process is replaced.
            WorkerLostError: The compiler process died, possibly because of the module.
        """
        self._failed.check(key)
        async with self._compile_lock:
            # Another task may have compiled it while this one waited for the lock.
            if self._cache.contains(key) and (cached := await self.read_cached(key)):
                return NativeCode(cached, was_cached=True)
            self._failed.check(key)
            running = self._running
            if running is None or running.key != key or running.scope.cancel_called:
                if running is not None:
                    running.scope.cancel()
                    await running.ended.wait()
                aborted = WorkerLostError("the compilation was aborted")
                running = self._running = _Compilation(key, aborted)
                # A nursery would tie the runner to the trio task that opened it.
                trio.lowlevel.spawn_system_task(
                    self._compile_and_cache, running, module, stack_bytes, traceparent
                )
            if on_starved and running.is_starved:
                on_starved()
            running.on_starved = on_starved
            try:
                await running.ended.wait()
            finally:
                running.on_starved = None
        cost.cpu_time_ns += running.cost.cpu_time_ns
        cost.busy_ns += running.cost.busy_ns
        if isinstance(running.result, ExecutionError):
            raise running.result
        return NativeCode(running.result, was_cached=False)

    async def wait_idle(self) -> None:
        """Wait until the current compilation, if any, has ended."""
        if self._running is not None:
            await self._running.ended.wait()

    async def _compile_and_cache(
        self, running: _Compilation, module: bytes, stack_bytes: int, traceparent: str
    ) -> None:
        try:
            with running.scope:
                code = await self._compile(module, stack_bytes, traceparent, running)
                async with self._cache_lock:
                    await trio.to_thread.run_sync(self._cache.write, running.key, code)
                running.result = code
        except ExecutionError as exc:
            running.result = exc
            if isinstance(exc, ModuleError | DeadlineError):
                self._failed.add(running.key, exc)
        except Exception:  # noqa: BLE001  # it would otherwise end the event loop
            _log.exception("compilation of %s failed", running.key)
        finally:
            self._running = None
            running.ended.set()

    async def _compile(
        self, module: bytes, stack_bytes: int, traceparent: str, running: _Compilation
    ) -> bytes:
        timeout_s, cost = self._config.compile_timeout_s, running.cost
        header = {
            "command": "compile",
            "stack_bytes": stack_bytes,
            "cpu_s": timeout_s + CPU_GRACE_S,
            "traceparent": traceparent,
        }
        async with self._compilers.worker() as compiler:
            before_ns = compiler.cpu_time_ns
            clock = AwakeClock(trio.current_time)
            watch = None
            if self._config.worker_nice:
                clock.follow_cpu(compiler.read_cpu_s)
                watch = partial(self._report_starvation, running, compiler.read_cpu_s)
            try:
                request = partial(compiler.request, header, module)
                reply = await reply_within(timeout_s, request, clock, meanwhile=watch)
            except trio.TooSlowError as exc:
                await compiler.kill()
                cause = f"; {_STARVED}" if running.is_starved else ""
                raise DeadlineError(
                    f"compilation timed out after {timeout_s:g} s"
                    f" (executor setting compile_timeout_s){cause}"
                ) from exc
            finally:
                cost.cpu_time_ns += max(0, compiler.cpu_time_ns - before_ns)
            cost.busy_ns += reply.busy_ns
            if len(module) >= LARGE_MODULE_BYTES:
                await compiler.kill()  # the pool replaces it
            if failure := failure_of(reply):
                raise failure
            return reply.body

    async def _report_starvation(
        self, running: _Compilation, cpu_s: Callable[[], float]
    ) -> None:
        ratio = await wait_until_starved(cpu_s)
        _log.warning(
            "compilation gets only %.0f%% of a core: %s", 100 * ratio, _STARVED
        )
        running.is_starved = True
        if running.on_starved is not None:
            running.on_starved()
