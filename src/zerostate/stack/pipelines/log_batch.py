"""The batch types of logs and metrics pipelines."""

from collections.abc import Callable, Sequence
from functools import cached_property
from itertools import compress
from typing import Final, Generic, Self, TypeAlias, TypeVar, final

import numpy as np

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import AnyValue, Resource, Scope
from zerostate.stack.otlp.attribute_changes import AttributeEdit, PipelineSignal
from zerostate.stack.otlp.editable_logs import (
    LogEntry,
    LogOrigin,
    decode_entries,
    encode_entries,
)
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.log_decoder import decode_logs, without_colours
from zerostate.stack.otlp.metric_points import (
    MetricOrigin,
    MetricPoint,
    decode_points,
    encode_points,
)
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.span_values import SpanValues
from zerostate.stack.store import Accepted

_Entry = TypeVar("_Entry", bound=LogEntry | MetricPoint)


class _MessageBatch(Generic[_Entry]):
    """Items that are held as protobuf messages, with the interface of `SpanBatch`."""

    def __init__(self, entries: Sequence[_Entry]) -> None:
        self.entries: Final = entries

    def __len__(self) -> int:
        return len(self.entries)

    def __getitem__(self, part: slice) -> Self:
        return type(self)(self.entries[part])

    def where(self, is_kept: Numbers) -> Self:
        if is_kept.all():
            return self
        return type(self)(list(compress(self.entries, is_kept)))

    def values(self, value: Callable[[_Entry], AnyValue]) -> SpanValues:
        return SpanValues(np.arange(len(self)), list(map(value, self.entries)))

    def attribute(self, key: str) -> SpanValues:
        """Return each record's attribute `key`, or None where it is absent."""
        return self.values(lambda entry: entry.attribute(key))

    def of_resource(self, value: Callable[[Resource], AnyValue]) -> SpanValues:
        return self._of_origin(lambda origin: value(origin.resource))

    def of_scope(self, value: Callable[[Scope], AnyValue]) -> SpanValues:
        return self._of_origin(lambda origin: value(origin.scope))

    def _of_origin(
        self, value: Callable[[LogOrigin | MetricOrigin], AnyValue]
    ) -> SpanValues:
        origins: dict[LogOrigin | MetricOrigin, int] = {}
        numbers = [
            origins.setdefault(entry.origin, len(origins)) for entry in self.entries
        ]
        return SpanValues(np.array(numbers, np.int64), list(map(value, origins)))


@final
class LogBatch(_MessageBatch[LogEntry]):
    """The log records of one request. Immutable."""

    signal: Final = "logs"

    @classmethod
    def decode(cls, body: bytes) -> tuple["LogBatch | None", Accepted]:
        """Return the records of an ``ExportLogsServiceRequest`` and their counts.

        Raises:
            OtlpDecodeError: `body` is malformed.
        """
        # A colour code would hide a secret from redaction, and the store would then reveal it.
        body = without_colours(body)
        _, [outcome] = decode_logs([body])
        if isinstance(outcome, OtlpDecodeError):
            raise outcome
        accepted = Accepted(*outcome)
        return cls(decode_entries(body)) if accepted.span_count else None, accepted

    def with_attributes(self, is_affected: Numbers, edit: AttributeEdit) -> "LogBatch":
        """Return a copy with `edit` applied to the attributes of the affected records."""
        return LogBatch(
            [
                entry.with_attributes(edit) if is_edited else entry
                for entry, is_edited in zip(self.entries, is_affected, strict=True)
            ]
        )

    def encode(self) -> bytes:
        return self._request

    encode_with_columns = encode

    @cached_property
    def _request(self) -> bytes:
        return encode_entries(self.entries)


@final
class MetricBatch(_MessageBatch[MetricPoint]):
    """The data points of one request. Immutable."""

    signal: Final = "metrics"

    @classmethod
    def decode(cls, body: bytes) -> tuple["MetricBatch | None", Accepted]:
        """Like `LogBatch.decode`, for an ``ExportMetricsServiceRequest``."""
        points = decode_points(body)
        return cls(points) if points else None, Accepted(len(points))

    def with_attributes(
        self,
        is_affected: Numbers,
        edit: AttributeEdit,
        edit_nested: AttributeEdit | None,
    ) -> "MetricBatch":
        """Return a copy with `edit` applied to the affected points, and `edit_nested` to their exemplars."""
        return MetricBatch(
            [
                point.with_attributes(edit, edit_nested) if is_edited else point
                for point, is_edited in zip(self.entries, is_affected, strict=True)
            ]
        )

    def encode(self) -> bytes:
        return self._request

    encode_with_columns = encode

    @cached_property
    def _request(self) -> bytes:
        return encode_points(self.entries)


Batch: TypeAlias = SpanBatch | LogBatch | MetricBatch

ITEM_NAMES: Final = {"traces": "spans", "logs": "log records", "metrics": "data points"}


def decode_batch(body: bytes, signal: PipelineSignal) -> tuple[Batch | None, Accepted]:
    """Decode an export request of `signal`; see `SpanBatch.decode`."""
    if signal == "metrics":
        return MetricBatch.decode(body)
    return LogBatch.decode(body) if signal == "logs" else SpanBatch.decode(body)
