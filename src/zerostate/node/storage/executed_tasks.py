"""The file with the outcomes of the tasks that an executor ran for other peers.

The earnings cannot serve as this record: they omit outcomes and all free tasks.
"""

import json
import logging
from collections import deque
from pathlib import Path
from typing import Final

import trio

from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.node.storage.disk import load_json, replace_file

WRITE_INTERVAL_S: Final = 5.0
"""Interval between writes, so that no task waits for one. A crash loses this much."""

_logger: Final = logging.getLogger("zerostate.node")


async def keep_saved(path: Path, tasks: deque[object]) -> None:
    """Append the stored tasks to `tasks`, then save changes periodically and on exit."""
    saved = _load(path)
    tasks.extend(saved)

    def save(current: list[object]) -> None:
        nonlocal saved
        try:
            if current != saved:
                replace_file(
                    path, json.dumps({"version": 1, "tasks": current}).encode()
                )
                saved = current
        except StoreUnavailableError as exc:
            _logger.debug("failed to save the executed tasks, will retry: %s", exc)

    try:
        while True:
            await trio.sleep(WRITE_INTERVAL_S)
            await trio.to_thread.run_sync(save, list(tasks))
    finally:
        save(list(tasks))


def _load(path: Path) -> list[object]:
    try:
        match load_json(path.read_bytes(), "list of executed tasks"):
            case {"version": 1, "tasks": list(tasks)}:
                return tasks
        _logger.warning("ignoring %s: expected a version 1 document", path)
    except (OSError, StoreCorruptError) as exc:
        if not isinstance(exc, FileNotFoundError):
            _logger.warning("ignoring %s: %s", path, exc)
    return []
