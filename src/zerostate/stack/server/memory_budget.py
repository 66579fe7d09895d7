"""The memory budget of the stack's process.

Request bodies and query results reserve their memory, and are rejected if it is not free.
Ingestion has priority over queries. Caches use what is left, and shrink when the process
grows. The other consumers, such as memtables, have limits of their own. All sizes are
given for the default budget, and `MemoryBudget.scaled` reduces them for a smaller one.
"""

import asyncio
import gc
import math
from threading import Lock
from time import monotonic, process_time
from typing import Final, final

from zerostate._base.caches import evict_idle_entries, shrink_caches
from zerostate._base.platform.memory import used_bytes
from zerostate.stack.server.allocator import (
    LAZY_MMAP_BYTES,
    QUIET_MMAP_BYTES,
    disable_thread_caches,
    release_library_pages,
    set_mmap_threshold,
    trim_allocators,
)
from zerostate.stack.server.periodic import PERIODIC

TOTAL_BYTES: Final = 600 * 10**6

_FIXED_BYTES: Final = 260 * 10**6
"""What the interpreter, the libraries and a small evaluation take, whatever the budget."""

_MIN_POOL_BYTES: Final = 50 * 10**6
"""Each pool admits a request of the maximum size with its decompressed body, or a large trace."""

_MIN_PEAK_BYTES: Final = 50 * 10**6

MAX_BODY_BYTES: Final = 80 * 1024 * 1024
"""The share of request bodies, for all receivers: five of the maximum size."""

MAX_RESULT_BYTES: Final = 160 * 10**6
"""The share of query results."""

_MAX_RESERVED_BYTES: Final = 200 * 10**6
"""Both shares together. During a burst of exports, queries get less than theirs."""

_PEAK_BYTES: Final = 150 * 10**6
"""Room that the caches leave for a heavy query or a burst of exports."""

_MIN_CACHED_BYTES: Final = 64 * 10**6
"""Size of all caches that mere growth does not evict, so that live views stay incremental."""

_MIN_TIGHT_CACHED_BYTES: Final = 32 * 10**6
"""The same while `MemoryBudget.is_tight`."""

_LARGE_REQUEST_BYTES: Final = 2 * 1024 * 1024

_GROWTH_BYTES: Final = 32 * 10**6
"""Growth of the process after which its free memory is worth releasing. Each thread has its
own heap, so a query may be unable to reuse that memory. Half as much suffices while the
budget has no spare memory, and for the periodic check, because each round of the evaluation
touches other gaps in the heaps."""

WATCH_INTERVAL_S: Final = 0.1
"""Time between checks of the process's growth, during queries or with little spare memory."""

_IDLE_INTERVAL_S: Final = 1
_RELEASE_INTERVAL_S: Final = 5

_EVICTION_INTERVAL_S: Final = 60
"""Time between evictions of idle cache entries. The evaluation rarely returns to older spans."""

_QUIET_CPU_S: Final = 0.15 * _EVICTION_INTERVAL_S
"""CPU time between evictions below which large blocks are unmapped when freed. They would
fragment the heaps, but mapping them again makes bulk ingestion a sixth slower."""

_VIEWER_PAUSE_S: Final = 900
"""Time after a query in which idle entries are kept, because a viewer may return to them."""

_COLLECTION_INTERVAL_S: Final = 120
"""Time between full garbage collections without spare memory. The stack's thresholds make
them rare otherwise, although the syntax trees of long queries survive the others."""


@final
class Pool:
    """Memory that requests reserve. Thread-safe."""

    def __init__(self, max_bytes: int, *, after: "Pool | None" = None) -> None:
        """The reservations of `after` have priority within a limit that both pools share."""
        self._shared_bytes = _MAX_RESERVED_BYTES
        self.reserved_bytes = 0
        self._max_bytes = max_bytes
        self._after = after
        self._lock = Lock()

    @property
    def free_bytes(self) -> int:
        max_bytes = self._max_bytes
        if self._after:
            max_bytes = min(max_bytes, self._shared_bytes - self._after.reserved_bytes)
        return max(0, max_bytes - self.reserved_bytes)

    def resize(self, max_bytes: int) -> None:
        self._shared_bytes = self._shared_bytes * max_bytes // self._max_bytes
        self._max_bytes = max_bytes

    def enlarge(self, max_bytes: int) -> None:
        self._max_bytes = max(self._max_bytes, max_bytes)

    def change(self, delta_bytes: int) -> bool:
        """Reserve memory and return whether it was free. Releasing some always succeeds."""
        with self._lock:
            if delta_bytes > self.free_bytes:
                return False
            self.reserved_bytes += delta_bytes
            return True


@final
class MemoryBudget:
    def __init__(self) -> None:
        self.total_bytes = TOTAL_BYTES
        self._hard_bytes = math.inf
        self.ratio = 1.0
        """The memory for data, relative to that of the default budget."""
        self.is_exhausted = False
        """Whether the last check found the process within half a peak of its hard limit."""
        self.bodies: Final = Pool(MAX_BODY_BYTES)
        self.results: Final = Pool(MAX_RESULT_BYTES, after=self.bodies)
        self._lowest_bytes = used_bytes()
        self._highest_bytes = 0
        self._collected_s = self._released_s = -math.inf
        self._eviction_due_s = monotonic() + _EVICTION_INTERVAL_S
        self._cpu_s = process_time()

    def set_limit(self, total_bytes: int, hard_bytes: float = math.inf) -> None:
        """Set the budget, before the store and the servers are created.

        Exports are rejected only near `hard_bytes`, which is at least the budget.
        """
        self._hard_bytes = hard_bytes
        self.total_bytes = total_bytes
        self.ratio = (total_bytes - _FIXED_BYTES) / (TOTAL_BYTES - _FIXED_BYTES)
        if self.ratio < 1:
            disable_thread_caches()
        self.bodies.resize(self.scaled(MAX_BODY_BYTES, _MIN_POOL_BYTES))
        self.results.resize(self.for_results(MAX_RESULT_BYTES))

    def scaled(self, size: int, minimum: int = 1) -> int:
        """Reduce a size that suits the default budget to this one."""
        return max(minimum, int(size * min(self.ratio, 1)))

    def for_results(self, size_bytes: int) -> int:
        """Like `scaled`, for a share of `results`."""
        return self.scaled(size_bytes, size_bytes * _MIN_POOL_BYTES // MAX_RESULT_BYTES)

    @property
    def _peak_bytes(self) -> int:
        return self.scaled(_PEAK_BYTES, _MIN_PEAK_BYTES)

    async def run(self) -> None:
        """Keep ingestion and background work within the budget, until cancelled."""
        await PERIODIC.repeat("memory", self.check, _IDLE_INTERVAL_S)

    def note_query(self) -> None:
        self._eviction_due_s = monotonic() + _VIEWER_PAUSE_S

    async def check(self) -> float | None:
        """Release memory after growth. If little is spare, return the time until the next check."""
        if monotonic() > self._eviction_due_s:
            self._eviction_due_s = monotonic() + _EVICTION_INTERVAL_S
            earlier_cpu_s, self._cpu_s = self._cpu_s, process_time()
            is_quiet = self._cpu_s - earlier_cpu_s < _QUIET_CPU_S
            set_mmap_threshold(QUIET_MMAP_BYTES if is_quiet else LAZY_MMAP_BYTES)
            await asyncio.to_thread(evict_idle_entries)
            await asyncio.to_thread(trim_allocators)
        if (now_bytes := used_bytes()) > self._highest_bytes + _GROWTH_BYTES:
            # That takes 50 ms, and pays off only after the first use of some code.
            self._highest_bytes = now_bytes
            await asyncio.to_thread(release_library_pages)
        spare_bytes = self.spare_bytes()
        surplus_bytes = self._hard_bytes - self.total_bytes
        self.is_exhausted = -spare_bytes > surplus_bytes + self._peak_bytes // 2
        if spare_bytes < 0 and monotonic() > self._collected_s + _COLLECTION_INTERVAL_S:
            self._collected_s = monotonic()
            gc.collect()
            if self.ratio < 1:
                await asyncio.to_thread(release_library_pages)
        if self.has_grown(_GROWTH_BYTES // 2) or self._is_release_due():
            await asyncio.to_thread(self.make_room)
        # `make_room` leaves a busy process just within its budget, and a round of the
        # evaluation can use up the memory kept for peaks in less than the idle interval.
        return WATCH_INTERVAL_S if spare_bytes < self.scaled(_GROWTH_BYTES) else None

    def _is_release_due(self) -> bool:
        """Return True at intervals while exports are limited, because that stops the growth."""
        if self.is_exhausted and monotonic() > self._released_s + _RELEASE_INTERVAL_S:
            self._released_s = monotonic()
            return True
        return False

    def has_grown(self, step_bytes: int = _GROWTH_BYTES) -> bool:
        """Return whether the process has grown enough for `make_room`, once for each time."""
        now_bytes = used_bytes()
        step_bytes = _GROWTH_BYTES // 2 if self.spare_bytes() < 0 else step_bytes
        has_grown = now_bytes > self._lowest_bytes + self.scaled(
            step_bytes, step_bytes // 3
        )
        if has_grown or now_bytes < self._lowest_bytes:
            self._lowest_bytes = now_bytes
        return has_grown

    def spare_bytes(self) -> int:
        """Return how much the caches may grow. If that is negative, they should shrink."""
        return self.total_bytes - self._peak_bytes - used_bytes()

    def is_tight(self) -> bool:
        """Return whether the process has used up a third of the room for a peak."""
        return -self.spare_bytes() > self._peak_bytes // 3

    def make_room(self, needed_bytes: int = 0) -> None:
        """Release free memory and then cached data, until `needed_bytes` are spare. Blocks."""
        trim_allocators()
        if (excess_bytes := needed_bytes - self.spare_bytes()) > 0:
            is_tight = self.is_tight()
            min_bytes = _MIN_TIGHT_CACHED_BYTES if is_tight else _MIN_CACHED_BYTES
            shrink_caches(
                excess_bytes,
                0 if needed_bytes else self.scaled(min_bytes, min_bytes // 3),
            )
            trim_allocators()
        self._lowest_bytes = used_bytes()

    def make_room_for_request(self, size_bytes: int) -> None:
        """Make room if a request is large, because those fragment the allocator's heaps."""
        if size_bytes > _LARGE_REQUEST_BYTES and self.spare_bytes() < 0:
            self.make_room()

    def reduce_to(self, limit_bytes: int) -> None:
        """Release garbage and any cached data above a limit. Blocks for up to a second."""
        gc.collect()
        trim_allocators()
        if (excess_bytes := used_bytes() - limit_bytes) > 0:
            shrink_caches(excess_bytes, 0)
            trim_allocators()


MEMORY: Final = MemoryBudget()
"""The budget of this process, which runs one stack."""
