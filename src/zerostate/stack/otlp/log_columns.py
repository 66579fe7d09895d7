"""Log records by column: see `columns`."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
from opentelemetry.proto.common.v1 import common_pb2

from zerostate.stack.otlp.attribute_offsets import TEXT
from zerostate.stack.otlp.columns import Joined, Requests
from zerostate.stack.otlp.fields import Numbers, read_numbers
from zerostate.stack.otlp.model import AnyValue
from zerostate.stack.otlp.protobuf_decode import value_of


class Records(NamedTuple):
    """Columns of log records. Those up to `event_name_end` are places."""

    time: Numbers
    observed: Numbers
    trace_id: Numbers
    span_id: Numbers
    flags: Numbers
    severity_text: Numbers
    severity_text_end: Numbers
    body: Numbers
    """Of its ``AnyValue``."""
    body_end: Numbers
    event_name: Numbers
    event_name_end: Numbers
    severity: Numbers
    dropped_attributes: Numbers
    attributes: Numbers
    """How many it has."""
    resource: Numbers
    """The number of one of `Requests.resources`."""
    scope: Numbers


_PLACES: Final = Records._fields.index("severity")


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class LogColumns(Requests):
    """The log records of some requests.

    Attributes:
        records: `Records`, with a row each.
        attributes: `Extents` of the ``KeyValue`` of all records.
    """

    records: Numbers
    attributes: Numbers

    def __len__(self) -> int:
        return len(self.records[0])

    def starts(self) -> Numbers:
        """Return the time of each record; where none was sent, when it was observed."""
        records = Records(*self.records)
        return self.times(records.time, records.observed)

    def text_bodies(self) -> tuple[Numbers, Numbers, list[int]]:
        """Return where each body's text begins and ends, and the rows of other bodies.

        The text of these, and of records without a body, is empty.
        """
        records = Records(*self.records)
        given = records.body_end > records.body
        is_text = given & (self.data.take(records.body) == TEXT)
        sizes, begins = read_numbers(
            self.data, np.where(is_text, records.body + 1, self.zeros)
        )
        is_text &= begins + sizes == records.body_end
        return (
            np.where(is_text, begins, records.body_end),
            records.body_end,
            (given & ~is_text).nonzero()[0].tolist(),
        )

    def body(self, row: int) -> AnyValue:
        """Return one body.

        Raises:
            DecodeError: It is malformed.
            OtlpDecodeError: It cannot be taken.
        """
        records = Records(*self.records)
        raw = self.data[records.body[row] : records.body_end[row]].tobytes()
        return value_of(common_pb2.AnyValue.FromString(raw))

    @classmethod
    def join(cls, parts: Sequence["LogColumns"]) -> "LogColumns":
        """Return the records of all `parts`."""
        if len(parts) == 1:
            return parts[0]
        joined = Joined(parts)
        return cls(
            data=joined.data,
            records=joined.items([one.records for one in parts], _PLACES),
            attributes=joined.rows([one.attributes for one in parts]),
            resources=joined.resources,
            scopes=joined.scopes,
        )
