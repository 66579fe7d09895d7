"""The selection of log records by the order of their arrival.

Segments and their rows are in that order, which sealing and compaction preserve. Positions
are counted back from the newest record, so the removal of older ones does not affect them.
"""

from dataclasses import replace

from zerostate.errors import StoreCorruptError
from zerostate.stack.store.segments.engine import Engine, UnreadableError
from zerostate.stack.store.segments.format.log_readings import with_readings
from zerostate.stack.store.segments.format.log_table import lacks_readings
from zerostate.stack.store.segments.format.parquet import from_parquet
from zerostate.stack.store.segments.format.reindex import reindex_logs
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.logs.log_search import LogSnapshot


def arrived_between(snapshot: LogSnapshot, end: int, wanted: range) -> LogSnapshot:
    """Return the records at the `wanted` positions, of a snapshot that ends before `end`."""
    parts = []
    for segment in reversed(snapshot.segments):
        start = end - segment.span_count
        rows = range(max(wanted.start, start) - start, min(wanted.stop, end) - start)
        if len(rows) == segment.span_count:
            parts.append(segment)
        elif rows:
            parts.append(_part(snapshot.engine, segment, rows))
        end = start
    return replace(snapshot, segments=tuple(reversed(parts)))


def _part(engine: Engine, segment: Segment, rows: range) -> Segment:
    table = segment.table
    if table is None:
        try:
            table = from_parquet(engine.files.read(segment))
        except StoreCorruptError as error:
            raise UnreadableError(str(error), [segment]) from error
    table = table.slice(rows.start, len(rows))
    return reindex_logs(with_readings(table) if lacks_readings(segment) else table)
