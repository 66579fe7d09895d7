"""Background merging of rollups, so that a long range reads one per block of segments."""

from collections.abc import Iterable
from functools import partial
from itertools import groupby
from typing import Final, get_args

from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.rollups.rollup import Rollup
from zerostate.stack.store.segments.rollups.rollup_codec import (
    collapsed,
    decode_rollup,
    decode_service_graph,
    encode_rollup,
    encode_service_graph,
)
from zerostate.stack.store.segments.rollups.service_graph import merged
from zerostate.stack.store.segments.write import block_table
from zerostate.stack.store.segments.write.block_table import BLOCK_SEGMENTS, Kind
from zerostate.stack.store.segments.write.catalog import Catalog

_MAX_BLOCKS_PER_ROUND: Final = 16
"""A few seconds of work, during which flushes wait."""


def merge_blocks(catalog: Catalog, segments: Iterable[Segment]) -> None:
    """Store the missing blocks, newest first. No other thread may change the segments.

    Raises:
        StoreUnavailableError: The catalog cannot be read or written.
    """
    numbers = sorted(segment.number for segment in segments)
    groups = groupby(numbers, lambda number: number // BLOCK_SEGMENTS)
    # Retention keeps changing the first block, and ingestion the last.
    blocks = [(block, list(group)) for block, group in groups][1:-1]
    if not blocks or catalog.without_rollup():
        return
    for kind in get_args(Kind):
        stored = catalog.read(partial(block_table.members, kind))
        missing = [group for block, group in blocks if stored.get(block) != group]
        for group in reversed(missing[-_MAX_BLOCKS_PER_ROUND:]):
            data = _merge(catalog, kind, group)
            catalog.transact(partial(block_table.store, kind, group, data))


def _merge(catalog: Catalog, kind: Kind, numbers: list[int]) -> tuple[bytes, bytes]:
    if kind == "calls":
        calls = catalog.calls("whole", numbers)
        graph = merged([decode_service_graph(data, ends) for _, data, ends in calls])
        whole, _, ends = encode_service_graph(graph)
        return whole, ends
    rows = catalog.rollups("whole", numbers, None)
    rollup = collapsed(Rollup.union([decode_rollup(data) for _, data in rows]))
    return encode_rollup(rollup), b""
