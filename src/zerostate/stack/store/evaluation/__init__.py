"""Reference implementation of TraceQL, which evaluates one span at a time in memory.

It favours correctness over speed. The SQL backends are tested against it.
"""

from zerostate.stack.store.evaluation.metrics import sorted_series as sorted_series
from zerostate.stack.store.evaluation.series import measured_series as measured_series
from zerostate.stack.store.evaluation.sets import SpanSet as SpanSet
from zerostate.stack.store.evaluation.sets import selected as selected
from zerostate.stack.store.evaluation.sets import span_sets as span_sets
from zerostate.stack.store.evaluation.structure import TraceTree as TraceTree
from zerostate.stack.store.evaluation.values import NUMBER as NUMBER
from zerostate.stack.store.evaluation.values import values as values
