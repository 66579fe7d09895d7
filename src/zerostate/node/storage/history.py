"""Persistent track record of the executors that this peer has used."""

import json
import logging
from collections import OrderedDict, deque
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import asdict, dataclass, replace
from fractions import Fraction
from pathlib import Path
from typing import Final, Literal, Self, final, get_args

import trio
from cachetools import FIFOCache

from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.evidence.identity import parse_peer_id
from zerostate.ids import PeerId
from zerostate.node.storage.disk import replace_file
from zerostate.p2p.background import open_background, start_clean

MAX_EXECUTORS: Final = 1024
"""Maximum number of executors tracked; the least recently used is evicted first."""

MAX_COUNTED_TASKS: Final = 128
"""Task count at which an executor's counters are halved, so that recent outcomes weigh more."""

MAX_FILE_BYTES: Final = 1 << 20
"""Read limit for the history file. A full history is about 160 KB."""

QUARANTINE_S: Final = 3600.0
"""How long an executor receives no tasks after a failed spot check, until a restart."""

MIN_UNREPRODUCED: Final = 3
UNREPRODUCED_WINDOW_S: Final = 300.0
"""An executor is faulty if others have completed this many of its failed tasks in this time.
A single timeout or crash of a worker is ordinary."""

WRITE_DELAY_S: Final = 1.0
"""Minimum interval between writes, to limit disk I/O. A crash loses this much history."""

AssignmentOutcome = Literal[
    "completed", "failed", "lost", "late", "declined", "contradicted"
]
"""The outcome of assigning a task to an executor:

* ``completed``: the executor returned a valid receipt, even if the module failed;
* ``failed``: there was no valid receipt, or the executor itself failed;
* ``lost``: the executor did not respond, or disconnected;
* ``late``: the deadline expired;
* ``declined``: the executor bid on the task, but then declined it;
* ``contradicted``: the result failed a spot check.
"""

OUTCOMES: Final[tuple[AssignmentOutcome, ...]] = get_args(AssignmentOutcome)

_VERSION: Final = 1

_logger: Final = logging.getLogger("zerostate.node")


@final
@dataclass(frozen=True, slots=True)
class Record:
    completed: int = 0
    failed: int = 0
    lost: int = 0
    late: int = 0
    declined: int = 0
    contradicted: int = 0

    @property
    def tasks(self) -> int:
        unfinished = self.failed + self.lost + self.late + self.declined
        return self.completed + unfinished + self.contradicted

    @property
    def reliability(self) -> Fraction:
        """Estimated completion probability, by Laplace's rule of succession.

        It is 1/2 for an unknown executor, and always strictly between 0 and 1.
        """
        return Fraction(self.completed + 1, self.tasks + 2)

    def plus(self, ending: AssignmentOutcome) -> Self:
        """Return a copy with the counter for `ending` incremented."""
        counts = {name: getattr(self, name) for name in OUTCOMES}
        # Halving erases a single mismatch, so it must not be due soon after one.
        limit = MAX_COUNTED_TASKS // (2 if ending == "contradicted" else 1)
        if self.tasks >= limit:
            counts = {name: count // 2 for name, count in counts.items()}
        counts[ending] += 1
        return replace(self, **counts)


@final
class ExecutorHistory:
    """Records of up to `MAX_EXECUTORS` executors. Use `open_history`."""

    def __init__(self, records: Mapping[PeerId, Record] | None = None) -> None:
        self._records = OrderedDict(records or {})
        self._quarantine_until_s: dict[PeerId, float] = {}
        self._unreproduced_s = FIFOCache[PeerId, deque[float]](MAX_EXECUTORS)
        self.changed = trio.Event()
        """Event that is set, then replaced, whenever the history changes."""

    def __len__(self) -> int:
        return len(self._records)

    def of(self, executor: PeerId) -> Record:
        """Return an executor's record, or an empty record if it is unknown."""
        return self._records.get(executor, Record())

    def reliability(self, executor: PeerId) -> Fraction:
        return self.of(executor).reliability

    def is_suspect(self, executor: PeerId) -> bool:
        """Return whether an executor has recently failed a spot check."""
        return self.of(executor).contradicted > 0

    def suspects(self) -> frozenset[PeerId]:
        return frozenset(filter(self.is_suspect, self._records))

    def quarantined(self) -> frozenset[PeerId]:
        """Return the executors that must not receive tasks."""
        self._quarantine_until_s = {
            executor: until_s
            for executor, until_s in self._quarantine_until_s.items()
            if trio.current_time() < until_s
        }
        return frozenset(self._quarantine_until_s)

    def quarantine(self, executor: PeerId) -> None:
        """Give an executor no tasks for `QUARANTINE_S`, without making it a suspect."""
        self._quarantine_until_s[executor] = trio.current_time() + QUARANTINE_S

    def record_unreproduced(self, executor: PeerId) -> None:
        """Note that a task that `executor` had failed has succeeded elsewhere."""
        times_s = self._unreproduced_s.get(executor, deque(maxlen=MIN_UNREPRODUCED))
        times_s.append(trio.current_time())
        self._unreproduced_s[executor] = times_s

    def fails_alone(self, executor: PeerId) -> bool:
        """Return whether others have recently completed several tasks that it failed."""
        since_s = trio.current_time() - UNREPRODUCED_WINDOW_S
        times_s = self._unreproduced_s.get(executor, ())
        return sum(at_s > since_s for at_s in times_s) == MIN_UNREPRODUCED

    def record(self, executor: PeerId, ending: AssignmentOutcome) -> None:
        if ending == "contradicted":
            self.quarantine(executor)
        self._records[executor] = self.of(executor).plus(ending)
        self._records.move_to_end(executor)
        if len(self._records) > MAX_EXECUTORS:
            self._records.popitem(last=False)
        self.changed.set()
        self.changed = trio.Event()

    def as_bytes(self) -> bytes:
        executors = {peer: asdict(record) for peer, record in self._records.items()}
        return json.dumps({"version": _VERSION, "executors": executors}).encode()

    @classmethod
    def from_bytes(cls, data: bytes) -> Self:
        try:
            document = json.loads(data)
            version = document["version"]
            records = {
                parse_peer_id(peer): _record(counts)
                for peer, counts in document["executors"].items()
            }
        except (
            AttributeError,
            KeyError,
            RecursionError,
            TypeError,
            ValueError,
        ) as exc:
            raise StoreCorruptError(f"corrupt executor history: {exc}") from exc
        if version != _VERSION or len(records) > MAX_EXECUTORS:
            raise StoreCorruptError(
                f"unsupported executor history: version {version!r} with {len(records)}"
                f" executors; expected version {_VERSION} with at most {MAX_EXECUTORS}"
            )
        return cls(records)


@asynccontextmanager
async def open_history(
    path: Path, *, write: Callable[[Path, bytes], None] | None = None
) -> AsyncIterator[ExecutorHistory]:
    """Load the history from `path`, and write changes back in the background.

    An unreadable file yields an empty history, and write failures leave it in memory
    only. Both are logged. `write` (default `replace_file`) runs in a thread, never
    concurrently.
    """
    history = await trio.to_thread.run_sync(_load, path)
    writer = _HistoryWriter(path, history, write or replace_file)
    try:
        async with open_background() as nursery:
            start_clean(nursery, writer.run)
            yield history
    finally:
        # Only after the writer task has exited: both use the same temporary file.
        writer.finish()


class _HistoryWriter:
    def __init__(
        self,
        path: Path,
        history: ExecutorHistory,
        write: Callable[[Path, bytes], None],
    ) -> None:
        self._path = path
        self._history = history
        self._write_file = write
        self._last_attempted = history.as_bytes()

    async def run(self) -> None:
        while True:
            changed, data = self._history.changed, self._history.as_bytes()
            if data != self._last_attempted:
                await trio.to_thread.run_sync(self._write, data)
            await changed.wait()
            await trio.sleep(WRITE_DELAY_S)

    def finish(self) -> None:
        """Write any pending changes synchronously."""
        data = self._history.as_bytes()
        if data != self._last_attempted:
            self._write(data)

    def _write(self, data: bytes) -> None:
        self._last_attempted = data
        try:
            self._write_file(self._path, data)
        except StoreUnavailableError as exc:
            _logger.warning("failed to save the executor history: %s", exc)


def _load(path: Path) -> ExecutorHistory:
    try:
        return ExecutorHistory.from_bytes(_read(path))
    except FileNotFoundError:
        return ExecutorHistory()
    except (OSError, StoreCorruptError) as exc:
        _logger.warning("%s: %s; starting with an empty executor history", path, exc)
        return ExecutorHistory()


def _read(path: Path) -> bytes:
    with path.open("rb") as file:
        data = file.read(MAX_FILE_BYTES + 1)
    if len(data) > MAX_FILE_BYTES:
        raise StoreCorruptError(f"larger than {MAX_FILE_BYTES} bytes")
    return data


def _record(counts: Mapping[str, object]) -> Record:
    # Files from older versions lack these counts.
    known = {"declined": 0, "contradicted": 0, **counts}
    return Record(**{ending: _count(known[ending]) for ending in OUTCOMES})


def _count(value: object) -> int:
    if type(value) is not int or value < 0:
        raise ValueError(f"invalid count {value!r}")
    return value
