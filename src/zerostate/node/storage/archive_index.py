"""The index of the older archived tasks, which spares a node from reading them at startup.

It is a cache of the task directories: a task that it lacks is read from its directory.
"""

import logging
import sqlite3
from collections.abc import Collection, Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final, NamedTuple, final

from zerostate._base.files import touch_private
from zerostate._base.sqlite import opening, transaction
from zerostate.ids import TaskId

INDEX_NAME: Final = "index-1.db"
"""The name has the format's version, because another version can build its own index."""

_SCHEMA: Final = (
    """CREATE TABLE IF NOT EXISTS tasks (
        task_id TEXT PRIMARY KEY,
        modified_ns INTEGER NOT NULL,
        size_bytes INTEGER NOT NULL,
        executor TEXT
    ) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS tasks_by_age ON tasks (modified_ns)",
)

_logger: Final = logging.getLogger("zerostate.node")


class Entry(NamedTuple):
    task_id: TaskId
    modified_ns: int
    size_bytes: int
    """Disk space of the evidence, without the module and input."""
    executor: str | None = None
    """The author of the receipt; known only to the index."""


@final
class ArchiveIndex:
    """A table of entries, created on first use. Not thread-safe.

    Every method raises `OSError` if the file is unusable; it is then unchanged.

    Attributes:
        total_bytes: The total size of the indexed tasks.
    """

    def __init__(self, directory: Path) -> None:
        self._path: Final = directory / INDEX_NAME
        self.total_bytes = 0

    def restore(self, names: set[str]) -> set[str]:
        """Drop the tasks that are not among the directory's `names`; return the unindexed names."""
        unindexed, missing = set(names), []
        try:
            for task_id, size_bytes in self._rows(
                "SELECT task_id, size_bytes FROM tasks"
            ):
                self.total_bytes += size_bytes
                unindexed.discard(task_id)
                if task_id not in names:
                    missing.append(task_id)
            self.remove(missing)
        except OSError as exc:
            _logger.warning("rebuilding the index of archived tasks: %s", exc)
            self._path.unlink(missing_ok=True)
            self.total_bytes = 0
            return names
        return unindexed

    def add(self, entries: Collection[Entry]) -> None:
        with self._open() as db, transaction(db):
            db.executemany("INSERT OR REPLACE INTO tasks VALUES (?, ?, ?, ?)", entries)
        self.total_bytes += sum(entry.size_bytes for entry in entries)

    def remove(self, task_ids: Collection[TaskId]) -> None:
        if not (task_ids and self.total_bytes):
            return
        size_bytes = 0
        with self._open() as db, transaction(db):
            for task_id in task_ids:
                rows = db.execute(
                    "SELECT size_bytes FROM tasks WHERE task_id = ?", [task_id]
                )
                size_bytes += sum(size for (size,) in rows)
                db.execute("DELETE FROM tasks WHERE task_id = ?", [task_id])
        self.total_bytes -= size_bytes

    def oldest(self, limit: int) -> list[Entry]:
        query = "SELECT * FROM tasks ORDER BY modified_ns LIMIT ?"
        # An empty index may lack its table, which a full disk could not create.
        rows = self._rows(query, [limit]) if self.total_bytes else ()
        return [Entry(*row) for row in rows]

    def newest(
        self, limit: int | None = None, executors: Collection[str] | None = None
    ) -> list[TaskId]:
        """Return task ids, newest first; only those of `executors`, if given."""
        marks = ",".join("?" * len(executors or ()))
        condition = "" if executors is None else f"WHERE executor IN ({marks})"
        query = (
            f"SELECT task_id FROM tasks {condition} ORDER BY modified_ns DESC LIMIT ?"  # noqa: S608  # only placeholders
        )
        values = [*(executors or ()), -1 if limit is None else limit]
        return [task_id for (task_id,) in self._rows(query, values)]

    def _rows(self, query: str, values: Iterable[object] = ()) -> Iterator[sqlite3.Row]:
        if self._path.exists():
            with self._open() as db:
                yield from db.execute(query, tuple(values))

    @contextmanager
    def _open(self) -> Iterator[sqlite3.Connection]:
        # Tasks enter and leave in batches, so a connection per operation costs little.
        touch_private(self._path)
        try:
            with opening(self._path, *_SCHEMA) as db, closing(db):
                yield db
        except sqlite3.Error as exc:
            raise OSError(0, f"{self._path}: {exc}") from exc
