"""Columnar representation of log records; see `columns`."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
from opentelemetry.proto.common.v1 import common_pb2

from zerostate.stack.otlp.attribute_offsets import TEXT
from zerostate.stack.otlp.columns import Concatenation, ExportRequests
from zerostate.stack.otlp.fields import Numbers, read_varints
from zerostate.stack.otlp.model import AnyValue
from zerostate.stack.otlp.protobuf_decode import value_of


class Records(NamedTuple):
    """Log record columns. The fields up to `event_name_end` are offsets into the request data."""

    time: Numbers
    observed: Numbers
    trace_id: Numbers
    span_id: Numbers
    flags: Numbers
    severity_text: Numbers
    severity_text_end: Numbers
    body: Numbers
    """Start of the ``AnyValue`` message."""
    body_end: Numbers
    event_name: Numbers
    event_name_end: Numbers
    severity: Numbers
    dropped_attributes: Numbers
    attributes: Numbers
    """Number of attributes."""
    resource: Numbers
    """Index into `ExportRequests.resources`."""
    scope: Numbers


_OFFSET_COLUMNS: Final = Records._fields.index("severity")


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class LogColumns(ExportRequests):
    """The log records of one or more requests, in columnar form.

    Attributes:
        records: One array row per `Records` field.
        attributes: `Extents` of all record attributes.
    """

    records: Numbers
    attributes: Numbers

    def __len__(self) -> int:
        return len(self.records[0])

    def starts(self) -> Numbers:
        """Return each record's timestamp, falling back to its observed timestamp."""
        records = Records(*self.records)
        return self.times(records.time, records.observed)

    def text_bodies(self) -> tuple[Numbers, Numbers, list[int]]:
        """Return the start and end offsets of string bodies, and the rows with other bodies.

        Records with a non-string body or no body get an empty range.
        """
        records = Records(*self.records)
        present = records.body_end > records.body
        is_text = present & (self.data.take(records.body) == TEXT)
        sizes, starts = read_varints(
            self.data, np.where(is_text, records.body + 1, self.zeros)
        )
        is_text &= starts + sizes == records.body_end
        return (
            np.where(is_text, starts, records.body_end),
            records.body_end,
            (present & ~is_text).nonzero()[0].tolist(),
        )

    def body(self, row: int) -> AnyValue:
        """Decode the body of the record in `row`.

        Raises:
            DecodeError: The body is malformed.
            OtlpDecodeError: The body is nested too deeply.
        """
        records = Records(*self.records)
        raw = self.data[records.body[row] : records.body_end[row]].tobytes()
        return value_of(common_pb2.AnyValue.FromString(raw))

    @classmethod
    def join(cls, parts: Sequence["LogColumns"]) -> "LogColumns":
        if len(parts) == 1:
            return parts[0]
        joined = Concatenation(parts)
        return cls(
            data=joined.data,
            records=joined.items([part.records for part in parts], _OFFSET_COLUMNS),
            attributes=joined.rows([part.attributes for part in parts]),
            resources=joined.resources,
            scopes=joined.scopes,
            joints=joined.joints,
        )
