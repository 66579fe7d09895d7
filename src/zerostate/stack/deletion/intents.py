"""The durable record of a deletion, which is written before any data is removed."""

import json
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate._base.files import remove_durably, replace_atomically
from zerostate._base.platform.files import make_private_directory, sync_directory
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.stack.store.model.logs import LogQuery

FORMAT_VERSION: Final = 1

_NAME: Final = re.compile(r"deletion-([0-9a-f]{16})\.json")


@dataclass(slots=True)
class Intent:
    """A deletion and its progress.

    Attributes:
        requested_ns: The wall clock time of the request.
        passes: The number of completed passes over the stored data.
        erases_history: Whether to remove the text of incidents that cannot be searched.
        late_logs: The log records to reject if they arrive later. It is not saved,
            because its words are the very data to delete.
    """

    id: str
    deletion: Deletion
    requested_ns: int
    passes: int = 0
    erases_history: bool = False
    late_logs: LogQuery | None = None

    def save(self, directory: Path) -> None:
        """Write the intent durably, or raise `StoreUnavailableError`."""
        document = {
            "version": FORMAT_VERSION,
            "requested_ns": self.requested_ns,
            "passes": self.passes,
            "history": self.erases_history,
            "minutes": sorted(self.deletion.minutes),
            "traces": bytes(self.deletion.traces).hex(),
            "logs": bytes(self.deletion.logs).hex(),
        }
        path = self._path(directory)
        try:
            make_private_directory(directory)
            replace_atomically(path, json.dumps(document).encode())
            sync_directory(directory)
        except OSError as error:
            raise StoreUnavailableError(
                f"cannot write {path}: {error.strerror}"
            ) from error

    def remove(self, directory: Path) -> None:
        path = self._path(directory)
        try:
            remove_durably(path)
        except OSError as error:
            raise StoreUnavailableError(
                f"cannot remove {path}: {error.strerror}"
            ) from error

    def _path(self, directory: Path) -> Path:
        return directory / f"deletion-{self.id}.json"


def intent_files(directory: Path) -> list[Path]:
    paths = directory.glob("deletion-*.json")
    return sorted(path for path in paths if _NAME.fullmatch(path.name))


def read_intent(path: Path) -> Intent:
    """Read one of `intent_files`.

    Raises:
        StoreCorruptError: The file is unreadable, or was written by a newer version.
    """
    try:
        document = json.loads(path.read_bytes())
        if document["version"] != FORMAT_VERSION:
            raise ValueError(f"unsupported version {document['version']}")  # noqa: TRY301  # handled like damage
        deletion = Deletion(
            KeySet([bytes.fromhex(document["traces"])]),
            KeySet([bytes.fromhex(document["logs"])]),
            frozenset(map(int, document["minutes"])),
        )
        return Intent(
            path.stem.removeprefix("deletion-"),
            deletion,
            int(document["requested_ns"]),
            int(document["passes"]),
            erases_history=document.get("history") is True,
        )
    except (OSError, ValueError, TypeError, KeyError) as error:
        raise StoreCorruptError(
            f"cannot read {path} ({error}); it records a deletion that may be "
            "incomplete. Remove the file and repeat the deletion"
        ) from error
