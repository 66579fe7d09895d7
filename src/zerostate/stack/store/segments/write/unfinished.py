"""Moving of unfinished spans to the next memtable, where their finished copies arrive.

Copies are merged only within a memtable, so both would otherwise count in metrics.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, final

import numpy as np

from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.columns import Columns, Spans
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.span_selection import request_of
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.stack.store.writing.merge_copies import identities
from zerostate.stack.store.writing.span_window import message_hashes

_MAX_BYTES: Final = 4 * 1024 * 1024
"""A quarter of the size at which a memtable of long spans is full."""


@final
@dataclass(frozen=True, slots=True)
class Split:
    """The spans of a memtable, divided into those to seal and those to move.

    Attributes:
        sealed: The columns of the spans to seal.
        body: A request with the spans to move.
        moved_ns: The time at which each of those first moved, by identity.
    """

    sealed: list[Columns]
    body: bytes
    moved_ns: dict[int, int]


def split_unfinished(
    memtable: Memtable, bounds: StoreBounds, now_ns: int, max_age_ns: float
) -> Split | None:
    """Select the spans that await a finished copy, or return None if there are none.

    A span without an end time keeps moving for `max_age_ns`. One without a duration, which
    is how Zipkin reports a start, moves only once, because it may also have finished. At
    most a quarter of a memtable moves, preferring the former and then the newest.
    """
    if not memtable.has_unfinished:
        return None
    parts: list[Columns] = memtable.columns()
    is_open = np.concatenate([part.ends() <= part.starts() for part in parts])
    keys = np.concatenate([identities(part) for part in parts])
    has_end = np.concatenate(
        [part.values(Spans(*part.spans).end, "<u8") > 0 for part in parts]
    )
    rows = np.flatnonzero(is_open & ~np.isin(keys, keys[~is_open]))[::-1]
    moved_ns = memtable.moved_ns
    is_waiting = [
        key not in moved_ns or (not is_ended and now_ns - moved_ns[key] < max_age_ns)
        for key, is_ended in zip(
            keys[rows].tolist(), has_end[rows].tolist(), strict=True
        )
    ]
    rows = rows[np.array(is_waiting, bool)]
    rows = rows[np.argsort(has_end[rows], kind="stable")][
        : max(1, MEMORY.scaled(bounds.generation_spans) // 4)
    ]
    # Each span may need its own copy of its resource and scope.
    size_bytes = np.concatenate([_request_bytes(part) for part in parts])
    rows = rows[
        size_bytes[rows].cumsum()
        <= min(MEMORY.scaled(_MAX_BYTES), bounds.log_file_bytes // 4)
    ]
    if not len(rows):
        return None
    is_moved = np.isin(keys, keys[rows])
    body = b"".join(
        request_of(part, np.flatnonzero(mask))
        for part, mask in _masks(parts, is_moved)
        if mask.any()
    )
    first_ns = {key: moved_ns.get(key, now_ns) for key in keys[rows].tolist()}
    return Split(_without(parts, is_moved), body, first_ns)


def without_moved(replayed: list[Memtable]) -> list[Memtable]:
    """Keep each span only in the last of the replayed memtables that has it.

    The WAL has a moved span twice until the memtable that it left is sealed.
    """
    result, later = replayed[-1:], np.empty(0, np.int64)
    for memtable in replayed[-2::-1]:
        later = np.concatenate((later, message_hashes(result[0].columns())))
        is_moved = np.isin(message_hashes(memtable.columns()), later)
        result.insert(0, memtable.with_only(_without(memtable.columns(), is_moved)))
    return result


def _request_bytes(part: Columns) -> Numbers:
    spans = Spans(*part.spans)
    resources, scopes = (
        np.array([*map(len, m)]) for m in (part.resources, part.scopes)
    )
    shared_bytes = resources[spans.resource] + scopes[spans.scope]
    size_bytes: Numbers = shared_bytes + spans.stop - spans.begin
    return size_bytes


def _masks(parts: list[Columns], mask: Numbers) -> Iterator[tuple[Columns, Numbers]]:
    ends = np.cumsum([len(part) for part in parts], dtype=np.int64)
    return zip(parts, np.split(mask, ends), strict=False)


def _without(parts: list[Columns], is_moved: Numbers) -> list[Columns]:
    kept = []
    for part, mask in _masks(parts, is_moved):
        if not mask.any():
            kept.append(part)
        elif not mask.all():
            kept += decode_requests([request_of(part, np.flatnonzero(~mask))])[0]
    return kept
