"""The `Store` protocol, and selection of the storage backend."""

from collections.abc import Mapping
from pathlib import Path
from typing import Protocol, runtime_checkable

from zerostate.stack.bounds import StoreBounds
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.store.capabilities.erasure import Eraser
from zerostate.stack.store.contract import ProtobufWriter
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.store.model.logs import LogReader, LogWriter
from zerostate.stack.store.queries.reader import SqlReader
from zerostate.stack.store.segments.store import DurableStore
from zerostate.stack.store.segments.write.counters import StoreCounters


class Store(ProtobufWriter, Protocol):
    """A storage backend. Must be used from a single event loop."""

    @property
    def reader(self) -> SqlReader:
        """The trace query interface."""

    @property
    def counters(self) -> StoreCounters:
        """Storage statistics, as known to this process."""

    @property
    def logs(self) -> LogReader:
        """The log query interface."""

    @property
    def log_writer(self) -> LogWriter:
        """The log ingestion interface."""

    @property
    def metrics(self) -> MetricStore:
        """The interface for ingesting and querying OTLP metrics."""

    @property
    def eraser(self) -> Eraser:
        """The interface for deleting traces and log records."""

    async def tend(self) -> None:
        """Run periodic maintenance until cancelled or closed."""

    async def aclose(self) -> None:
        """Finish in-flight writes and close the store."""


@runtime_checkable
class SharedStore(Protocol):
    """The additional methods of a store on a server that several stacks share."""

    def server_problem(self) -> str:
        """Return the reason why the last probe of the server failed, or an empty string."""

    async def exports_metrics(self) -> bool:
        """Return whether this stack is the one that reports the store's span metrics."""

    def declare_forwarding(self) -> None:
        """Tell the other stacks that this receiver's exporters copy data elsewhere."""

    async def has_forwarding_receivers(self) -> bool:
        """Return whether any stack has called `declare_forwarding` and run within a day."""


def damaged_files(store: Store) -> Mapping[str, int]:
    """Return the number of files missing from query results, by signal."""
    if not isinstance(store, DurableStore):
        # A database server verifies its own files, and fails the query.
        return {"traces": 0, "logs": 0, "metrics": 0}
    return {
        "traces": store.counters.damaged_files,
        "logs": store.logs.counters.damaged_files,
        "metrics": store.metric_segments.counters.damaged_files,
    }


def open_store(
    address: StoreAddress | None,
    path: Path,
    bounds: StoreBounds,
    *,
    read_only: bool = False,
    receive_only: bool = False,
) -> Store:
    """Open the store at `address`, or the embedded store in `path` if it is None.

    Blocking; does not need an event loop. With `receive_only`, a database is left to
    the maintenance of other stacks.

    Raises:
        ModuleNotFoundError: The client library for `address` is not installed.
        StoreLockedError: Another process has locked the directory.
        StoreCorruptError: The store is corrupt, or was written by a newer version.
        StoreUnavailableError: The directory is inaccessible or the server unreachable.
    """
    if address is None:
        return DurableStore.open(path, bounds, read_only=read_only)
    # The ClickHouse client is an optional dependency.
    from zerostate.stack.store.clickhouse.store import (  # noqa: PLC0415  # see above
        ClickHouseStore,
    )

    return ClickHouseStore.open(address, bounds.keep_s, maintains=not receive_only)
