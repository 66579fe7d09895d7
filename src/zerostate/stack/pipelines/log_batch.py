"""The batch type of logs pipelines."""

from collections.abc import Callable, Sequence
from functools import cached_property
from itertools import compress
from typing import Final, TypeAlias, final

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
from zerostate.stack.otlp.log_decoder import decode_logs
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.span_values import SpanValues
from zerostate.stack.store import Accepted


@final
class LogBatch:
    """The log records of one request. Immutable; shares its interface with `SpanBatch`."""

    signal: Final = "logs"

    def __init__(self, entries: Sequence[LogEntry]) -> None:
        self.entries: Final = entries

    @classmethod
    def decode(cls, body: bytes) -> tuple["LogBatch | None", Accepted]:
        """Return the records of an ``ExportLogsServiceRequest`` and their counts.

        Raises:
            OtlpDecodeError: `body` is malformed.
        """
        _, [outcome] = decode_logs([body])
        if isinstance(outcome, OtlpDecodeError):
            raise outcome
        accepted = Accepted(*outcome)
        return cls(decode_entries(body)) if accepted.span_count else None, accepted

    def __len__(self) -> int:
        return len(self.entries)

    def __getitem__(self, part: slice) -> "LogBatch":
        return LogBatch(self.entries[part])

    def where(self, is_kept: Numbers) -> "LogBatch":
        if is_kept.all():
            return self
        return LogBatch(list(compress(self.entries, is_kept)))

    def values(self, value: Callable[[LogEntry], AnyValue]) -> SpanValues:
        return SpanValues(np.arange(len(self)), list(map(value, self.entries)))

    def attribute(self, key: str) -> SpanValues:
        """Return each record's attribute `key`, or None where it is absent."""
        return self.values(lambda entry: entry.attribute(key))

    def of_resource(self, value: Callable[[Resource], AnyValue]) -> SpanValues:
        return self._of_origin(lambda origin: value(origin.resource))

    def of_scope(self, value: Callable[[Scope], AnyValue]) -> SpanValues:
        return self._of_origin(lambda origin: value(origin.scope))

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

    def _of_origin(self, value: Callable[[LogOrigin], AnyValue]) -> SpanValues:
        origins: dict[LogOrigin, int] = {}
        numbers = [
            origins.setdefault(entry.origin, len(origins)) for entry in self.entries
        ]
        return SpanValues(np.array(numbers, np.int64), list(map(value, origins)))


Batch: TypeAlias = SpanBatch | LogBatch

ITEM_NAMES: Final = {"traces": "spans", "logs": "log records"}


def decode_batch(body: bytes, signal: PipelineSignal) -> tuple[Batch | None, Accepted]:
    """Decode an export request of `signal`; see `SpanBatch.decode`."""
    return LogBatch.decode(body) if signal == "logs" else SpanBatch.decode(body)
