"""Batching of the log records and metric data points of an imported file."""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from zerostate.errors import QueryError
from zerostate.stack.otlp.editable_logs import decode_entries, encode_entries
from zerostate.stack.otlp.metric_points import decode_points, encode_points

_BATCH_BYTES: Final = 1 << 20
_BATCH_RECORDS: Final = 500
"""Records per batch, chosen to keep requests below the 4 MiB limit."""

ALREADY_STORED: Final = "already stored"


class RecordSignal(NamedTuple):
    noun: str
    path: str
    decode: Callable[[bytes], Sequence[Any]]
    encode: Callable[[Sequence[Any]], bytes]


LOG_RECORDS: Final = RecordSignal(
    "log record", "/v1/logs", decode_entries, encode_entries
)
DATA_POINTS: Final = RecordSignal(
    "data point", "/v1/metrics", decode_points, encode_points
)


@dataclass(slots=True)
class RecordImport:
    """The import of one signal, which is skipped if the receiver only accepts traces.

    Attributes:
        send: Sends a request to a path, and returns the rejected count and the reason.
        left_out: The file's counts of skipped items, which this import updates.
        only_new: Returns the records of a batch that the receiver does not have yet.
    """

    signal: RecordSignal
    send: Callable[[bytes, str], tuple[int, str]]
    left_out: Counter[tuple[str, str]]
    only_new: Callable[[Sequence[Any]], list[Any]] = list
    count: int = 0
    error: QueryError | None = None
    _records: list[Any] = field(default_factory=list)
    _size_bytes: int = 0

    def add(self, request: bytes) -> None:
        for record in self.signal.decode(request):
            self._records.append(record)
            self._size_bytes += record.message.ByteSize()
            if self._size_bytes >= _BATCH_BYTES or len(self._records) >= _BATCH_RECORDS:
                self.flush()

    def flush(self) -> None:
        batch, self._records, self._size_bytes = self._records, [], 0
        records = self.only_new(batch) if batch else []
        if copies := len(batch) - len(records):
            self.left_out[self.signal.noun, ALREADY_STORED] += copies
        if not records:
            return
        rejected, reason = len(records), ""
        if self.error is None:
            try:
                rejected, reason = self.send(
                    self.signal.encode(records), self.signal.path
                )
            except QueryError as exc:
                self.error = exc
        if rejected:
            reason = reason or str(self.error or "rejected")
            self.left_out[self.signal.noun, reason] += rejected
        self.count += len(records) - rejected
