"""Upper bounds on the end times of a segment's spans, which the catalog does not record."""

from typing import Final
from weakref import WeakKeyDictionary

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from zerostate.stack.store.model.records import END_OF_TIME_NS
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles

_DURATION: Final = "duration_ns"
_cache: Final[WeakKeyDictionary[Segment, int]] = WeakKeyDictionary()


def last_end_ns(files: SegmentFiles, segment: Segment) -> int:
    """Return an upper bound on the span end times of `segment`, from its Parquet footer."""
    if (end_ns := _cache.get(segment)) is None:
        try:
            longest_ns = _longest_ns(files, segment)
        except (OSError, pa.ArrowException):
            # Do not prune the segment, so that the scan reports the damage.
            return END_OF_TIME_NS
        end_ns = _cache[segment] = segment.last_start_ns + max(0, longest_ns)
    return end_ns


def _longest_ns(files: SegmentFiles, segment: Segment) -> int:
    extremes_ns = _extremes_ns(files, segment)
    # An end before the epoch means that the signed duration has overflowed.
    if not extremes_ns or segment.first_start_ns + min(extremes_ns) < 0:
        return END_OF_TIME_NS
    return max(extremes_ns)


def _extremes_ns(files: SegmentFiles, segment: Segment) -> list[int]:
    """Return stored durations that include the lowest and the highest, if these are known."""
    if segment.table is not None:
        return list(pc.min_max(segment.table[_DURATION]).as_py().values())
    footer = pq.read_metadata(files.path(segment.number))
    columns = [
        column
        for group in map(footer.row_group, range(footer.num_row_groups))
        for column in map(group.column, range(group.num_columns))
        if column.path_in_schema == _DURATION
    ]
    if not all(column.is_stats_set for column in columns):
        return []
    return [ns for each in columns for ns in (each.statistics.min, each.statistics.max)]
