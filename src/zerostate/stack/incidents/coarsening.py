"""The replacement of old summaries with coarser ones, which bounds their disk space."""

from collections import Counter
from collections.abc import Collection
from time import monotonic
from typing import Final

from zerostate.stack.derived.limits import FINE_S, SLICE_S
from zerostate.stack.incidents.archive import COARSE_S, SummaryArchive
from zerostate.stack.incidents.summariser import Summariser
from zerostate.trace_analysis.incidents.detector.records import Change

MIN_FINE_BYTES: Final = 2 * 10**6
_FINE_BYTES_PER_SPAN: Final = 0.25
"""The space for older fine summaries. A stored span takes about 40 bytes."""

_MAX_DISK_RATIO: Final = 0.25
"""The share of the disk limit beyond which the summaries of expired spans are removed."""

_OPEN_MARGIN_S: Final = 2 * 3_600
"""The time around the start of an open change from which its holds are decided again."""


def coarsen(
    summariser: Summariser, changes: Collection[Change], now_s: float
) -> tuple[int, int]:
    """Coarsen steps for up to `SLICE_S`, and return how many are done and left. Blocks."""
    archive, deadline_s = summariser.archive, monotonic() + SLICE_S
    archive.drop_long_steps(now_s)
    steps = _surplus_steps(archive, changes, sum(summariser.counts.values()), now_s)
    done = 0
    while steps and monotonic() < deadline_s:
        archive.coarsen(steps.pop())
        done += 1
    return done, len(steps)


def _surplus_steps(
    archive: SummaryArchive, changes: Collection[Change], span_count: int, now_s: float
) -> list[int]:
    """Return the periods whose fine summaries must be coarsened to save disk space. Blocks.

    Periods are numbered in units of `COARSE_S`. Those near a change, and then the newest, stay fine
    longest.
    """
    sizes_bytes = Counter[int]()
    for step_s, start_s, size_bytes in archive.block_sizes():
        if step_s < COARSE_S:
            sizes_bytes[start_s // COARSE_S] += size_bytes
    # Otherwise a client whose clock is behind would have them restored in every round.
    needed = archive.restored_since(now_s - FINE_S)
    needed.update(each for each in sizes_bytes if each >= (now_s - FINE_S) // COARSE_S)
    eventful = set[int]()
    for change in changes:
        eventful.update(_steps(change.start_s, change.progress.last_s, COARSE_S))
        if change.is_open and change.step_s < COARSE_S:
            needed.update(_steps(change.start_s, change.start_s, _OPEN_MARGIN_S))
    free_bytes = max(MIN_FINE_BYTES, span_count * _FINE_BYTES_PER_SPAN)
    surplus = []
    for step in sorted(
        sizes_bytes.keys() - needed, key=lambda n: (n not in eventful, -n)
    ):
        free_bytes -= sizes_bytes[step]
        if free_bytes < 0:
            surplus.append(step)
    return surplus


def oldest_affordable_s(
    archive: SummaryArchive, disk_bytes: float, now_s: float
) -> float:
    """Return the time from which the summaries fit into their share of the disk. Blocks."""
    free_bytes = disk_bytes * _MAX_DISK_RATIO
    for _, start_s, size_bytes in sorted(archive.block_sizes(), key=lambda e: -e[1]):
        free_bytes -= size_bytes
        if free_bytes < 0:
            return min(start_s, now_s - FINE_S)
    return 0


def _steps(first_s: float, last_s: float, margin_s: float) -> range:
    first = int(first_s - margin_s) // COARSE_S
    return range(first, int(last_s + margin_s) // COARSE_S + 1)
