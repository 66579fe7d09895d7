"""Spans on their way through a pipeline."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Final, final

import numpy as np

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import AnyValue, Resource, Scope
from zerostate.stack.otlp.attribute_changes import AttributeEdit, edit_span
from zerostate.stack.otlp.attribute_offsets import Pairs
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.columns import Columns, Spans
from zerostate.stack.otlp.decode_cache import ReadRequest
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.model import KeyValue
from zerostate.stack.pipelines.request_bytes import SpanPlaces, encode_places
from zerostate.stack.pipelines.span_values import SpanValues
from zerostate.stack.store import Accepted

_KEY: Final = 0x0A
"""Stands before the key of an attribute."""

_MORE: Final = 0x80
"""Set in each byte of a number but its last."""


@final
class SpanBatch:
    """Spans of one request: the bytes that came in, and columns that tell what is where.

    Immutable. Leaving spans out copies nothing; `encode` copies the bytes of those that
    are left as they are.
    """

    signal: Final = "traces"

    def __init__(
        self, columns: Columns | bytes, rows: Numbers, request: bytes | None = None
    ) -> None:
        """Hold some spans.

        Args:
            columns: Spans, or a request that is only read if somebody looks at its spans.
            rows: Which of them these are, ascending; all of those of a request.
            request: What `encode` returns, if that is known.
        """
        self._source: Final = columns
        self.rows: Final = rows
        self._request = request

    @classmethod
    def decode(cls, body: bytes) -> tuple["SpanBatch | None", Accepted]:
        """Return the spans of an ``ExportTraceServiceRequest``, and how many it had.

        Raises:
            OtlpDecodeError: `body` is no such request.
        """
        found, [outcome] = decode_requests([body])
        if isinstance(outcome, OtlpDecodeError):
            raise outcome
        accepted = Accepted(*outcome)
        if not found:
            return None, accepted
        is_whole = not accepted.rejected_spans and _has_no_empty_parts(found[0])
        batch = cls(found[0], np.arange(len(found[0])), body if is_whole else None)
        return batch, accepted

    @classmethod
    def join(cls, parts: Sequence["SpanBatch"]) -> "SpanBatch":
        """Return the spans of all `parts`, of which there is at least one."""
        if len(parts) == 1:
            return parts[0]
        # One behind the other, requests are one request with all they have.
        request = b"".join(one.encode() for one in parts)
        read = [one.read_columns for one in parts]
        known = [one for one in read if one is not None]
        source = Columns.join(known) if len(known) == len(parts) else request
        return cls(source, np.arange(sum(map(len, parts))), request)

    def __len__(self) -> int:
        return len(self.rows)

    def __getitem__(self, part: slice) -> "SpanBatch":
        """Return some of them, as of a list."""
        return SpanBatch(self.columns, self.rows[part])

    def where(self, is_kept: Numbers) -> "SpanBatch":
        """Return those for which `is_kept` is true."""
        return self if is_kept.all() else SpanBatch(self.columns, self.rows[is_kept])

    @property
    def read_columns(self) -> Columns | None:
        """The columns of these spans and no others; None if they must be read for that."""
        if isinstance(self._source, Columns) and len(self._source) == len(self.rows):
            return self._source
        return None

    @cached_property
    def columns(self) -> Columns:
        """The spans that these are some of."""
        if isinstance(self._source, Columns):
            return self._source
        [columns], _ = decode_requests([self._source])
        return columns

    @cached_property
    def spans(self) -> Spans:
        """The columns of these spans."""
        return Spans(*self.columns.spans[:, self.rows])

    def trace_ids(self) -> list[bytes]:
        """Return the id of each one's trace."""
        ids: list[bytes] = self.columns.values(self.spans.trace_id, "V16").tolist()
        return ids

    def trace_id_tails(self, size: int) -> Numbers:
        """Return the last bytes of each one's trace id, at most eight, as a number."""
        ends = self.columns.values(self.spans.trace_id + 8, ">u8")
        tails: Numbers = ends & np.uint64((1 << 8 * size) - 1)
        return tails

    def texts(self, begin: str, end: str) -> SpanValues:
        """Return the texts between two of the columns of `Spans`."""
        found = self.columns.texts(getattr(self.spans, begin), getattr(self.spans, end))
        return SpanValues(found.indices.to_numpy(), found.dictionary.to_pylist())

    def names(self) -> SpanValues:
        """Return the name of each."""
        return self.texts("name", "name_end")

    @cached_property
    def resources(self) -> list[Resource]:
        """The resources, to which `Spans.resource` refers."""
        return [one.resource for one in self.columns.resource_spans()]

    def of_resource(self, value: Callable[[Resource], AnyValue]) -> SpanValues:
        """Return a value of each one's resource."""
        return SpanValues(self.spans.resource, [value(one) for one in self.resources])

    def of_scope(self, value: Callable[[Scope], AnyValue]) -> SpanValues:
        """Return a value of each one's scope."""
        scopes = [value(one.scope) for one in self.columns.scope_spans()]
        return SpanValues(self.spans.scope, scopes)

    def attribute(self, key: str) -> SpanValues:
        """Return each one's attribute `key`, None for those without.

        Of several with one key it is the last.
        """
        begins, ends = self.columns.attributes
        places = self._places_of(key.encode())
        numbers, pairs = Pairs.distinct(self.columns.data, begins[places], ends[places])
        found = [pairs.pair(one) for one in range(len(pairs))]
        # Whoever writes the value first is told by it alone.
        is_named = np.array([name == key for name, _ in found], bool)[numbers]
        owners = self._attribute_ends.searchsorted(places[is_named], "right")
        # The last stands for the absence of the attribute.
        of_span = np.full(len(self.columns), len(found))
        of_span[owners] = numbers[is_named]
        return SpanValues(of_span[self.rows], [*(value for _, value in found), None])

    def with_each_attribute(
        self, change: Callable[[KeyValue], KeyValue | None]
    ) -> "SpanBatch":
        """Return the spans with each attribute as `change` gives it back; None removes it.

        It is asked once for each attribute there is, however many spans have it, and
        returns the same object for what stays.
        """
        numbers, pairs, owners = self._pairs
        before = [pairs.pair(one) for one in range(len(pairs))]
        after = [change(one) for one in before]
        differs = [old is not new for old, new in zip(before, after, strict=True)]
        is_affected = np.zeros(len(self.columns), bool)
        is_affected[owners[np.array(differs, bool)[numbers]]] = True

        def changed(row: int) -> Iterable[KeyValue]:
            found = (after[one] for one in self._numbers_of(row))
            return (one for one in found if one is not None)

        return self._rewritten(is_affected[self.rows], changed)

    def with_attributes(
        self,
        is_affected: Numbers,
        change: AttributeEdit,
        nested: AttributeEdit | None = None,
    ) -> "SpanBatch":
        """Edit the affected spans' attributes; `nested` edits their events' and links'."""
        _, pairs, _ = self._pairs
        return self._rewritten(
            is_affected,
            lambda row: change(tuple(map(pairs.pair, self._numbers_of(row)))),
            nested,
        )

    def encode(self) -> bytes:
        """Return an ``ExportTraceServiceRequest`` with these spans."""
        if isinstance(self._source, bytes):
            return self._source
        if self._request is None:
            self._request = self._encoded({})
        return self._request

    def encode_read(self) -> bytes:
        """Return the same for a store, which then need not read what has been read."""
        columns = self.read_columns
        return ReadRequest.of(self.encode(), columns) if columns else self.encode()

    @cached_property
    def _pairs(self) -> tuple[Numbers, Pairs, Numbers]:
        """The number of each attribute, those that are different, and each one's span."""
        numbers, pairs = Pairs.distinct(self.columns.data, *self.columns.attributes)
        counts = Spans(*self.columns.spans).attributes
        return numbers, pairs, np.repeat(np.arange(len(self.columns)), counts)

    def _places_of(self, key: bytes) -> Numbers:
        """Return which attributes may have this key: all that do, and hardly any other."""
        data, begins = self.columns.data, self.columns.attributes[0]
        if not 0 < len(key) < _MORE:
            return np.arange(len(begins))
        may = (data.take(begins + 1) == len(key)).nonzero()[0]
        keys = self.columns.values(begins[may] + 2, f"V{len(key)}")
        unusual = (data.take(begins) != _KEY).nonzero()[0]
        return np.union1d(may[keys == np.void(key)], unusual)

    @cached_property
    def _attribute_ends(self) -> Numbers:
        ends: Numbers = Spans(*self.columns.spans).attributes.cumsum()
        return ends

    def _numbers_of(self, row: int) -> list[int]:
        end = self._attribute_ends[row]
        count = Spans(*self.columns.spans).attributes[row]
        numbers: list[int] = self._pairs[0][end - count : end].tolist()
        return numbers

    def _rewritten(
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
        request = self._encoded(replaced)
        [columns], _ = decode_requests([request])
        return SpanBatch(columns, np.arange(len(columns)), request)

    def _message(self, row: int) -> bytes:
        spans = Spans(*self.columns.spans)
        return self.columns.data[spans.begin[row] : spans.stop[row]].tobytes()

    def _encoded(self, replaced: Mapping[int, bytes]) -> bytes:
        spans, columns = self.spans, self.columns
        places = SpanPlaces(
            self.rows, spans.begin, spans.stop, spans.resource, spans.scope
        )
        return encode_places(
            columns.data.tobytes(), places, columns.resources, columns.scopes, replaced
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
