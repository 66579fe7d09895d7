"""The derived data of a stack, connected to its store and its data directory."""

import logging
import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final, final

from zerostate._base.platform.files import lock, make_private_directory, open_file
from zerostate.stack.analyses import Analyses
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.database import INCIDENTS_FILE, Database
from zerostate.stack.derived.limits import Retention
from zerostate.stack.derived.sources import Journals, Sources
from zerostate.stack.running import RunningSpans
from zerostate.stack.store import DurableStore, Store
from zerostate.stack.triage.store import TriageStore

LOCK_FILE: Final = "incidents.lock"
"""The database cannot hold the lock itself, because a rebuild replaces its file."""

_log: Final = logging.getLogger(__name__)


@final
class StoredAnalyses:
    """The analyses, and their claim on the database in the data directory.

    Stacks that store spans in ClickHouse may share a directory. The first one uses the
    database, and the others evaluate in memory.
    """

    def __init__(
        self,
        config: StackConfig,
        store: Store,
        triage: TriageStore,
        running: RunningSpans,
    ) -> None:
        self._path = config.data_dir / INCIDENTS_FILE
        self._resources = ExitStack()
        self._has_file = config.read_only or self._claim(config)
        directory = config.data_dir if self._has_file else None
        keep_s = config.bounds.keep_s
        retention = Retention(
            keep_s, config.bounds.keep_incidents_s or keep_s, config.bounds.max_bytes
        )
        data = DerivedData(
            _sources(store, triage, running),
            running.clock,
            Database(directory, is_read_only=config.read_only),
            Retention(keep_s) if config.read_only else retention,
        )
        self._resources.callback(data.close)
        self.analyses: Final = Analyses(store.reader, data)
        if isinstance(store, DurableStore):
            store.share_disk_limit(data.database.size_bytes)

    def close(self) -> None:
        """Close the database, and then release the lock. Blocks."""
        self._resources.close()

    def unsearched_files(self) -> Iterator[str]:
        """Yield the reasons why a deletion may leave data in the database."""
        if not self._has_file and self._path.exists():
            yield (
                f"{self._path} belongs to another stack; send deletions to that stack, "
                "or stop it and remove the file"
            )
        elif self._has_file and self.analyses.evaluator.has_expired_history():
            yield (
                f"{self._path} holds incidents whose spans have expired; to remove their "
                "text, repeat the command with --history"
            )
        for path in self.analyses.data.database.damaged_files():
            yield f"{path} is damaged; to remove it, repeat the command with --history"

    def _claim(self, config: StackConfig) -> bool:
        try:
            self._lock(config.data_dir)
        except BlockingIOError:
            reason = "another stack uses it"
        except OSError as error:
            if not config.store:
                # The local store has locked the directory, whose disk may just be full.
                return True
            reason = f"cannot lock it: {error.strerror}"
        else:
            return True
        _log.warning(
            "%s: %s; incidents are evaluated in memory, and again after a restart. "
            "To store them, use another directory for --data",
            *(self._path, reason),
        )
        return False

    def _lock(self, directory: Path) -> None:
        make_private_directory(directory)
        descriptor = open_file(directory / LOCK_FILE, os.O_RDWR | os.O_CREAT)
        self._resources.callback(os.close, descriptor)
        lock(descriptor)


def _sources(store: Store, triage: TriageStore, running: RunningSpans) -> Sources:
    journals = Journals.of(store) if isinstance(store, DurableStore) else None
    return Sources(
        samples=store.reader.samples,
        analysis=store.reader.analysis,
        triage=triage,
        logs=store.logs,
        metrics=store.metrics,
        running=running,
        journals=journals,
    )
