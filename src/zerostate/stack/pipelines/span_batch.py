"""The batch type of traces pipelines."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache, cached_property
from typing import Any, Final, final

import numpy as np

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import AnyValue, Resource, Scope
from zerostate.stack.otlp.attribute_changes import (
    AttributeEdit,
    edit_span,
    with_trace_state,
)
from zerostate.stack.otlp.attribute_offsets import AttributeOffsets
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.columns import Columns, Spans, ranges_in
from zerostate.stack.otlp.decode_cache import PredecodedRequest
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.model import KeyValue
from zerostate.stack.pipelines.request_bytes import SpanLocations, encode_spans
from zerostate.stack.pipelines.span_values import SpanValues
from zerostate.stack.store import Accepted
from zerostate.stack.store.capabilities.erasure import KeySet

_KEY: Final = 0x0A
"""Protobuf tag of an attribute's key."""

_CONTINUATION_BIT: Final = 0x80
"""Set in every byte of a varint except the last."""


@final
class SpanBatch:
    """An immutable selection of the spans in a serialized request.

    Filtering copies no span data, and `encode` copies the selected spans without
    re-encoding.
    """

    signal: Final = "traces"

    def __init__(
        self, columns: Columns | bytes, rows: Numbers, request: bytes | None = None
    ) -> None:
        """Create a batch.

        Args:
            columns: Decoded spans, or a serialized request to decode on first access.
            rows: The selected rows, ascending. Must be all rows if `columns` is a request.
            request: The result of `encode`, if already known.
        """
        self._source: Final = columns
        self.rows: Final = rows
        self._request = request

    @classmethod
    def decode(cls, body: bytes) -> tuple["SpanBatch | None", Accepted]:
        """Decode an ``ExportTraceServiceRequest`` into a batch (None if empty) and span counts.

        Raises:
            OtlpDecodeError: `body` is not a valid request.
        """
        parts, [outcome] = decode_requests([body])
        if isinstance(outcome, OtlpDecodeError):
            raise outcome
        accepted = Accepted(*outcome)
        if not parts:
            return None, accepted
        can_reuse_body = not accepted.rejected_spans and _has_no_empty_parts(parts[0])
        batch = cls(
            parts[0], np.arange(len(parts[0])), body if can_reuse_body else None
        )
        return batch, accepted

    @classmethod
    def join(cls, parts: Sequence["SpanBatch"]) -> "SpanBatch":
        if len(parts) == 1:
            return parts[0]
        # Concatenated protobuf requests form one valid request.
        request = b"".join(part.encode() for part in parts)
        decoded = [part.decoded_columns for part in parts]
        available = [columns for columns in decoded if columns is not None]
        source = Columns.join(available) if len(available) == len(parts) else request
        return cls(source, np.arange(sum(map(len, parts))), request)

    def __len__(self) -> int:
        return len(self.rows)

    def __getitem__(self, part: slice) -> "SpanBatch":
        return SpanBatch(self.columns, self.rows[part])

    def where(self, is_kept: Numbers) -> "SpanBatch":
        return self if is_kept.all() else SpanBatch(self.columns, self.rows[is_kept])

    @property
    def decoded_columns(self) -> Columns | None:
        """The columns of the selected spans only, or None if they would have to be decoded."""
        if isinstance(self._source, Columns) and len(self._source) == len(self.rows):
            return self._source
        return None

    @cached_property
    def columns(self) -> Columns:
        """The columns of the whole request, including unselected spans."""
        if isinstance(self._source, Columns):
            return self._source
        [columns], _ = decode_requests([self._source])
        return columns

    @cached_property
    def spans(self) -> Spans:
        return Spans(*self.columns.spans[:, self.rows])

    def trace_ids(self) -> list[bytes]:
        ids: list[bytes] = self.columns.values(self.spans.trace_id, "V16").tolist()
        return ids

    def texts(self, start: str, end: str) -> SpanValues:
        """Return the strings delimited by the `Spans` columns named `start` and `end`."""
        encoded = self.columns.texts(
            getattr(self.spans, start), getattr(self.spans, end)
        )
        return SpanValues(encoded.indices.to_numpy(), encoded.dictionary.to_pylist())

    def without(self, traces: KeySet) -> "SpanBatch":
        """Return the spans that are not in `traces`."""
        if not traces:
            return self
        return self.where(~traces.mask(self.columns.values(self.spans.trace_id, "S16")))

    def names(self) -> SpanValues:
        return self.texts("name", "name_end")

    @cached_property
    def resources(self) -> list[Resource]:
        """The resources, indexed by `Spans.resource`."""
        return [group.resource for group in self.columns.resource_spans()]

    def of_resource(self, value: Callable[[Resource], AnyValue]) -> SpanValues:
        return SpanValues(
            self.spans.resource, [value(resource) for resource in self.resources]
        )

    def of_scope(self, value: Callable[[Scope], AnyValue]) -> SpanValues:
        scopes = [value(group.scope) for group in self.columns.scope_spans()]
        return SpanValues(self.spans.scope, scopes)

    def attribute(self, key: str) -> SpanValues:
        """Return each span's attribute `key`, or None if absent. The last duplicate wins."""
        starts, ends = self.columns.attributes
        candidates = self._candidates_for(key.encode())
        numbers, pairs = AttributeOffsets.distinct(
            (self.columns.data, starts[candidates], ends[candidates])
        )
        decoded = [pairs.pair(row) for row in range(len(pairs))]
        # The candidates include attributes that encode the value before the key.
        has_key = np.array([name == key for name, _ in decoded], bool)[numbers]
        owners = self._attribute_ends.searchsorted(candidates[has_key], "right")
        # The final index, which maps to None, marks a missing attribute.
        span_values = np.full(len(self.columns), len(decoded))
        span_values[owners] = numbers[has_key]
        return SpanValues(
            span_values[self.rows], [*(value for _, value in decoded), None]
        )

    def with_attributes(
        self,
        is_affected: Numbers,
        change: AttributeEdit,
        nested: AttributeEdit | None = None,
    ) -> "SpanBatch":
        """Apply `change` to the affected spans' attributes, and `nested` to events and links."""
        _, pairs = self._pairs
        return self._rewrite(
            is_affected,
            lambda row: change(tuple(map(pairs.pair, self._attribute_indices(row)))),
            nested,
        )

    def trace_states(self) -> SpanValues:
        return self.texts("trace_state", "trace_state_end")

    def with_trace_states(
        self, arguments: Numbers, change: Callable[[str, Any], str]
    ) -> "SpanBatch":
        """Return a copy with each span's tracestate set to ``change(tracestate, argument)``."""
        states, changed = self.trace_states(), cache(change)
        data, replaced = self.columns.data, {}
        for row, begin, stop, number, argument in zip(
            *(
                values.tolist()
                for values in (self.rows, self.spans.begin, self.spans.stop)
            ),
            states.numbers.tolist(),
            arguments.tolist(),
            strict=True,
        ):
            before = states.distinct[number]
            if (after := changed(before, argument)) != before:
                replaced[row] = with_trace_state(data[begin:stop].tobytes(), after)
        if not replaced:
            return self
        return SpanBatch(self._encode_with(replaced), np.arange(len(self)))

    def encode(self) -> bytes:
        if isinstance(self._source, bytes):
            return self._source
        if self._request is None:
            self._request = self._encode_with({})
        return self._request

    def encode_with_columns(self) -> bytes:
        """Like `encode`, but attach the decoded columns so that the store can reuse them."""
        columns = self.decoded_columns
        return (
            PredecodedRequest.of(self.encode(), columns) if columns else self.encode()
        )

    @cached_property
    def _pairs(self) -> tuple[Numbers, AttributeOffsets]:
        """The dictionary-encoded attributes: an index per attribute, and the distinct values."""
        return AttributeOffsets.distinct(
            ranges_in(self.columns.data, self.columns.attributes)
        )

    def _candidates_for(self, key: bytes) -> Numbers:
        """Return the indices of all attributes with `key`, plus rare false positives."""
        data, starts = self.columns.data, self.columns.attributes[0]
        if not 0 < len(key) < _CONTINUATION_BIT:
            return np.arange(len(starts))
        same_length = (data.take(starts + 1) == len(key)).nonzero()[0]
        keys = self.columns.values(starts[same_length] + 2, f"V{len(key)}")
        non_canonical = (data.take(starts) != _KEY).nonzero()[0]
        return np.union1d(same_length[keys == np.void(key)], non_canonical)

    @cached_property
    def _attribute_ends(self) -> Numbers:
        ends: Numbers = Spans(*self.columns.spans).attributes.cumsum()
        return ends

    def _attribute_indices(self, row: int) -> list[int]:
        end = self._attribute_ends[row]
        count = Spans(*self.columns.spans).attributes[row]
        numbers: list[int] = self._pairs[0][end - count : end].tolist()
        return numbers

    def _rewrite(
        self,
        is_affected: Numbers,
        attributes: Callable[[int], Iterable[KeyValue]],
        nested: AttributeEdit | None = None,
    ) -> "SpanBatch":
        if not is_affected.any():
            return self
        replaced = {}
        for row in self.rows[is_affected].tolist():
            replaced[row] = edit_span(
                self._message(row), tuple(attributes(row)), nested
            )
        request = self._encode_with(replaced)
        [columns], _ = decode_requests([request])
        return SpanBatch(columns, np.arange(len(columns)), request)

    def _message(self, row: int) -> bytes:
        spans = Spans(*self.columns.spans)
        return self.columns.data[spans.begin[row] : spans.stop[row]].tobytes()

    def _encode_with(self, replaced: Mapping[int, bytes]) -> bytes:
        spans, columns = self.spans, self.columns
        locations = SpanLocations(
            self.rows, spans.begin, spans.stop, spans.resource, spans.scope
        )
        return encode_spans(
            columns.data.tobytes(),
            locations,
            columns.resources,
            columns.scopes,
            replaced,
        )


def _has_no_empty_parts(columns: Columns) -> bool:
    """Return whether each resource and each scope has spans."""
    spans = Spans(*columns.spans)
    return all(
        np.count_nonzero(np.diff(numbers)) + 1 == len(parts)
        for numbers, parts in (
            (spans.resource, columns.resources),
            (spans.scope, columns.scopes),
        )
    )
