"""The store that an operator asked for."""

from collections.abc import Mapping
from pathlib import Path
from typing import Protocol

from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.store.contract import ProtobufWriter, Reader
from zerostate.stack.store.logs import LogReader, LogWriter
from zerostate.stack.store.segments.store import DurableStore
from zerostate.stack.store.segments.write.counters import StoreCounters


class Store(ProtobufWriter, Protocol):
    """A store as a stack runs it, on one event loop."""

    @property
    def reader(self) -> Reader:
        """Answers questions about what is stored."""

    @property
    def counters(self) -> StoreCounters:
        """What is held, as far as this process knows, and what happened."""

    @property
    def logs(self) -> LogReader:
        """Finds log records."""

    @property
    def log_writer(self) -> LogWriter:
        """Keeps log records."""

    async def tend(self) -> None:
        """Do what has to be done now and then, until cancelled or closed."""

    async def aclose(self) -> None:
        """Finish the writes under way, and end."""


def damaged_files(store: Store) -> Mapping[str, int]:
    """Return the number of files missing from query results, for "traces" and "logs"."""
    if not isinstance(store, DurableStore):
        # A database server verifies its own files, and fails the query.
        return {"traces": 0, "logs": 0}
    return {
        "traces": store.counters.damaged_files,
        "logs": store.logs.counters.damaged_files,
    }


def open_store(
    address: StoreAddress | None,
    path: Path,
    bounds: StoreBounds,
    *,
    read_only: bool = False,
) -> Store:
    """Return the store at `address`, by default the one in the directory `path`.

    Blocks; needs no event loop.

    Raises:
        ModuleNotFoundError: The client for `address` is not installed.
        StoreLockedError: Another process uses the directory.
        StoreCorruptError: It is damaged, or was written by a newer version.
        StoreUnavailableError: The directory cannot be used, or the server not reached.
    """
    if address is None:
        return DurableStore.open(path, bounds, read_only=read_only)
    # Not everybody has installed its client.
    from zerostate.stack.store.clickhouse.store import (  # noqa: PLC0415  # see above
        ClickHouseStore,
    )

    return ClickHouseStore.open(address, bounds.keep_s)
