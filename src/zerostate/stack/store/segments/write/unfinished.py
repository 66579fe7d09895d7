"""Moving of unfinished spans to the next memtable, where their finished copies arrive.

Copies are merged only within a memtable, so both would otherwise count in metrics.
"""

from dataclasses import dataclass
from typing import final

import numpy as np

from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.columns import Columns, Spans
from zerostate.stack.otlp.span_selection import request_of
from zerostate.stack.store.merge_copies import identities
from zerostate.stack.store.segments.write.memtable import Memtable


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
    parts: list[Columns] = memtable.published
    masks = [part.ends() <= part.starts() for part in parts]
    if not any(mask.any() for mask in masks):
        return None
    is_open = np.concatenate(masks)
    keys = np.concatenate([identities(part) for part in parts])
    spans = Spans(*np.concatenate([part.spans for part in parts], axis=1))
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
        : max(1, bounds.generation_spans // 4)
    ]
    rows = rows[
        (spans.stop - spans.begin)[rows].cumsum() <= bounds.generation_bytes // 4
    ]
    if not len(rows):
        return None
    sealed, bodies = [], []
    ends = np.cumsum([len(part) for part in parts])
    for part, is_moved in zip(
        parts, np.split(np.isin(keys, keys[rows]), ends[:-1]), strict=True
    ):
        if not is_moved.any():
            sealed.append(part)
            continue
        bodies.append(request_of(part, np.flatnonzero(is_moved)))
        if not is_moved.all():
            sealed += decode_requests([request_of(part, np.flatnonzero(~is_moved))])[0]
    first_ns = {key: moved_ns.get(key, now_ns) for key in keys[rows].tolist()}
    return Split(sealed, b"".join(bodies), first_ns)
