"""Samples of traces as columns, and span counts by minute, for the analysis of changes."""

from collections.abc import Mapping, Sequence
from typing import Final, Protocol

from zerostate.stack.store.aggregates.failure_shapes import FailedTraces
from zerostate.stack.store.capabilities.window_sample import (
    BUCKET_BITS,
)
from zerostate.trace_analysis.reading.columns.spans import Spans
from zerostate.trace_analysis.reading.query_text import (
    any_of,
    escaped,
    has_any,
    matches,
)
from zerostate.trace_analysis.reading.signs import Sign
from zerostate.trace_analysis.reading.tables import message_keys

BUCKETS: Final = 2**BUCKET_BITS
"""The last two bytes of a trace id are its bucket. Samplers decide by the bytes before."""


def message_spans(names: Sequence[str]) -> str:
    """Return a TraceQL condition for the spans that are of messaging, or have one of `names`."""
    return any_of(
        [
            "kind = producer",
            "kind = consumer",
            has_any(*message_keys.OPERATION),
            matches("name", message_names(names)),
        ]
    )


def message_names(names: Sequence[str]) -> str:
    return "|".join([message_keys.TASK_NAMES, *map(escaped, names)])


class SpanSamples(Protocol):
    async def minute_counts(self) -> Mapping[int, int]:
        """Return the number of stored spans per start minute, whatever their weights.

        The result is the same object until it changes. The copies of a span MAY be counted
        until they are merged.
        """

    async def of_window(self, first_ns: int, last_ns: int) -> Spans:
        """Return the `window_sample` of the spans that start in an inclusive range.

        It includes those that started up to `LOOKBACK_NS` earlier and had not ended before.
        Weights are divided by the probability of the trace.
        """

    async def of_range(self, first_ns: int, last_ns: int, buckets: int) -> Spans:
        """Return the spans that start in a range, of the traces in the first `buckets`."""

    async def of_messages(
        self, first_ns: int, last_ns: int, names: Sequence[str]
    ) -> Spans:
        """Return the `message_spans` that start in a range."""

    async def of_traces(self, trace_ids: Sequence[bytes]) -> Spans:
        """Return all spans of the traces."""

    async def failed_traces(
        self, sign: Sign, starts_ns: range, limit: int, timeout_s: float
    ) -> FailedTraces:
        """Return the shapes of the spans that start in a range and have a sign, by trace.

        `sign` is one of `Sign.OF_FAILED`. A span with an error status has no other.
        """
