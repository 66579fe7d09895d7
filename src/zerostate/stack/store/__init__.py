"""Span and log storage.

Stores receive decoded batches from the collector and serve traces to the query API.
`contract` defines the backend interface. `DurableStore` is the built-in on-disk backend.
"""

from zerostate.stack.config.ddl_extras import hint_if_missing as _hint_if_missing

with _hint_if_missing():
    from zerostate.stack.store.aggregates.call_metrics import CallMetrics as CallMetrics
    from zerostate.stack.store.aggregates.call_metrics import Connection as Connection
    from zerostate.stack.store.aggregates.span_metrics import Durations as Durations
    from zerostate.stack.store.aggregates.span_metrics import Exemplar as Exemplar
    from zerostate.stack.store.aggregates.span_metrics import (
        MetricsQuery as MetricsQuery,
    )
    from zerostate.stack.store.aggregates.span_metrics import (
        OperationMetrics as OperationMetrics,
    )
    from zerostate.stack.store.contract import ProtobufWriter as ProtobufWriter
    from zerostate.stack.store.contract import Reader as Reader
    from zerostate.stack.store.contract import Writer as Writer
    from zerostate.stack.store.factory import Store as Store
    from zerostate.stack.store.factory import open_store as open_store
    from zerostate.stack.store.model.batches import traces_of as traces_of
    from zerostate.stack.store.model.logs import LogPage as LogPage
    from zerostate.stack.store.model.logs import LogQuery as LogQuery
    from zerostate.stack.store.model.logs import LogReader as LogReader
    from zerostate.stack.store.model.logs import LogWriter as LogWriter
    from zerostate.stack.store.model.logs import StoredLog as StoredLog
    from zerostate.stack.store.model.outlines import SpanOutline as SpanOutline
    from zerostate.stack.store.model.outlines import outlines_in as outlines_in
    from zerostate.stack.store.model.outlines import (
        separate_outlines as separate_outlines,
    )
    from zerostate.stack.store.model.records import Accepted as Accepted
    from zerostate.stack.store.model.records import Dependency as Dependency
    from zerostate.stack.store.model.records import Labels as Labels
    from zerostate.stack.store.model.records import SeriesPage as SeriesPage
    from zerostate.stack.store.model.records import SeriesQuery as SeriesQuery
    from zerostate.stack.store.model.records import SpanOrigin as SpanOrigin
    from zerostate.stack.store.model.records import StoredSpan as StoredSpan
    from zerostate.stack.store.model.records import Trace as Trace
    from zerostate.stack.store.model.records import TraceQuery as TraceQuery
    from zerostate.stack.store.model.shared_ids import (
        separate_shared_ids as separate_shared_ids,
    )
    from zerostate.stack.store.model.summaries import root_of as root_of
    from zerostate.stack.store.model.summaries import summary_of as summary_of
    from zerostate.stack.store.segments.store import DurableStore as DurableStore
    from zerostate.stack.traceql.tags import TagCondition as TagCondition
