"""The signal-specific parts of a segment store, for spans, log records and data points."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

import pyarrow as pa

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.columns import Columns
from zerostate.stack.otlp.groups import Counts
from zerostate.stack.otlp.log_columns import LogColumns
from zerostate.stack.otlp.log_decoder import decode_logs
from zerostate.stack.store.segments.format.log_readings import with_readings
from zerostate.stack.store.segments.format.log_table import lacks_readings, log_segment
from zerostate.stack.store.segments.format.metric_table import (
    decode_metrics,
    join_metrics,
    metric_segment,
    metric_segment_of,
)
from zerostate.stack.store.segments.format.reindex import reindex_logs, reindex_spans
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.table import span_table
from zerostate.stack.store.segments.rollups.rollup_codec import EncodedRollups
from zerostate.stack.store.segments.rollups.service_graph import ServiceGraph
from zerostate.stack.store.writing.merge_copies import merged_blocks


@dataclass(frozen=True, slots=True)
class Signal:
    """The functions that convert one signal's requests to segments.

    Attributes:
        decode: Decodes requests to columns, and returns the outcome of each request.
        segment: Builds an in-memory segment from decoded columns.
        reindex: Builds an in-memory segment from the table of a segment file.
        time_column: The column with a record's timestamp.
        unit: The plural name of the records, for messages.
        has_copies: Whether records have an identity, so that copies count once.
        sums: Computes a table's rollups, reusing its service graph if given. None if
            the signal has no rollups.
        join: Concatenates decoded columns, if small ones have a high fixed cost.
        is_outdated: Whether a segment lacks columns that newer ones have.
        upgrade: Adds those columns to its table.
    """

    decode: Callable[
        [Sequence[bytes]], tuple[list[Any], list[Counts | OtlpDecodeError]]
    ]
    segment: Callable[[Sequence[Any]], Segment]
    reindex: Callable[[pa.Table], Segment]
    time_column: str
    unit: str
    sums: Callable[[pa.Table, ServiceGraph | None], EncodedRollups] | None = None
    has_copies: bool = False
    join: Callable[[Sequence[Any]], Any] | None = None
    is_outdated: Callable[[Segment], bool] = lambda _: False
    upgrade: Callable[[pa.Table], pa.Table] = lambda table: table


def _span_segment(parts: Sequence[Columns]) -> Segment:
    return Segment.of(span_table(*merged_blocks(parts)))


def _log_segment(parts: Sequence[LogColumns]) -> Segment:
    return log_segment(LogColumns.join(parts))


SPANS: Final = Signal(
    decode_requests,
    _span_segment,
    reindex_spans,
    "start_ns",
    "spans",
    EncodedRollups.of_spans,
    has_copies=True,
)
LOG_RECORDS: Final = Signal(
    decode_logs,
    _log_segment,
    reindex_logs,
    "time_ns",
    "log records",
    join=LogColumns.join,
    is_outdated=lacks_readings,
    upgrade=with_readings,
)
DATA_POINTS: Final = Signal(
    decode_metrics,
    metric_segment,
    metric_segment_of,
    "time_ns",
    "data points",
    join=join_metrics,
)
