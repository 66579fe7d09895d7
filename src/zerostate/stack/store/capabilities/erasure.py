"""The interface for deleting traces and log records from a store's files."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol, final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.errors import InvalidQueryError
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.store.model.logs import LogQuery, StoredLog

KEY_BYTES: Final = 16

REJECTION: Final = "the trace was deleted"
"""The message for a client that sends data of a deleted trace."""

SAMPLE_SIZE: Final = 10
"""Number of matches that a preview shows."""

_KEY: Final = np.dtype(f"S{KEY_BYTES}")


class DeletionDeniedError(InvalidQueryError):
    """The store's credentials do not permit a deletion, so a retry would fail too."""


@final
class KeySet:
    """An immutable, sorted set of trace ids or log keys, at 16 bytes each.

    A log key is the record's timestamp in little-endian order, followed by a hash of its
    content that depends on the backend. Identical records share a key.
    """

    def __init__(self, keys: Iterable[bytes] = ()) -> None:
        """Each element of `keys` is one key, or several concatenated ones."""
        self._keys = np.unique(np.frombuffer(b"".join(keys), _KEY))

    def __len__(self) -> int:
        return len(self._keys)

    def __bytes__(self) -> bytes:
        return self._keys.tobytes()

    def __iter__(self) -> Iterator[bytes]:
        keys: list[bytes] = self._keys.view(f"V{KEY_BYTES}").tolist()
        return iter(keys)

    def __contains__(self, key: object) -> bool:
        if not isinstance(key, bytes) or len(key) != KEY_BYTES:
            return False
        return bool(self.mask(np.frombuffer(key, _KEY))[0])

    def mask(self, keys: Numbers) -> Numbers:
        """Return which elements of an array of 16-byte strings are in the set."""
        if not self:
            return np.zeros(len(keys), bool)
        nearest = self._keys.take(self._keys.searchsorted(keys), mode="clip")
        return np.asarray(nearest == keys)

    def column_mask(self, ids: pa.Array | pa.ChunkedArray) -> Numbers:
        """Like `mask`, for a column of ids that may have nulls."""
        buffers = [None, pa.py_buffer(self._keys.view(np.uint8))]
        keys = pa.Array.from_buffers(pa.binary(KEY_BYTES), len(self), buffers)
        return np.asarray(pc.is_in(ids, keys).to_numpy(zero_copy_only=False))

    def times_ns(self) -> Numbers:
        """Return the sorted, distinct timestamps of log keys."""
        return np.unique(self._keys.view("<u8")[::2])


@dataclass(frozen=True, slots=True)
class Deletion:
    """The data to delete. It holds no query, which would itself be personal data.

    Attributes:
        traces: Traces to delete, with their log records and metric exemplars.
        logs: Further log records to delete.
        minutes: The result of `Eraser.locate`.
    """

    traces: KeySet = field(default_factory=KeySet)
    logs: KeySet = field(default_factory=KeySet)
    minutes: frozenset[int] = frozenset()


@dataclass(frozen=True, slots=True)
class LogMatches:
    """The number of records per log key, and the newest of those records."""

    counts: dict[bytes, int]
    sample: tuple[StoredLog, ...]


class Eraser(Protocol):
    """The deletion interface of a store. Methods may raise `StoreUnavailableError`."""

    async def find_logs(self, query: LogQuery, limit: int) -> LogMatches:
        """Return all records that match `query`, or those with the first `limit` keys.

        Raises:
            QueryDeadlineError: The query timed out.
        """

    async def find_metrics(
        self, words: Sequence[str], limit: int, timeout_s: float
    ) -> list[str]:
        """Return up to `limit` sorted names of metrics with all `words` in a point's attributes.

        Raises:
            QueryDeadlineError: The query timed out.
        """

    async def authorise(self, deletion: Deletion) -> None:
        """Raise `DeletionDeniedError` if `erase` is known to lack privileges."""

    async def locate(self, deletion: Deletion) -> frozenset[int]:
        """Prepare for `erase`, and return the minutes whose aggregates must be rebuilt.

        The caller MUST persist them before `erase`, after which they cannot be found.
        """

    async def erase(self, deletion: Deletion) -> int:
        """Remove the data from all results and files. Idempotent; not for concurrent use.

        Returns the number of log records that this call removed, including those of traces.
        After an error or a crash, any part of the data may remain until the next call.

        Raises:
            DeletionDeniedError: The store lacks privileges.
        """

    def unsearched_files(self) -> list[str]:
        """Describe the files that may hold data which queries and `erase` cannot read."""
