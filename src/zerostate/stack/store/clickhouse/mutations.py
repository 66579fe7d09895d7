"""Mutations that run in the background of the server, however long they take.

A statement that waited for its mutation would time out while the mutation continues, and
its retry would queue a second one. Their progress is therefore read from
``system.mutations``.
"""

# ruff: noqa: S608  # statements contain only our own names and conditions

from collections.abc import Sequence
from threading import Event
from time import monotonic
from typing import Final, final

from sqlglot import exp

from zerostate._base.backoff import Backoff
from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.clickhouse.client import STATEMENT_TIMEOUT_S, Client
from zerostate.stack.store.clickhouse.layout import Layout, quoted
from zerostate.stack.store.clickhouse.schema import engine_of

_FIRST_POLL_S: Final = 0.02
_MAX_POLL_S: Final = 5.0


@final
class Mutations:
    """The mutations of one table, on all nodes if it is Distributed. Methods block.

    Attributes:
        target: The qualified name of the table that stores the rows.
    """

    def __init__(
        self, client: Client, database: str, table: str, cancelled: Event
    ) -> None:
        """Inspect the table. Setting `cancelled` interrupts all waits."""
        engine = engine_of(client, database, table)
        self._client = client
        self._cancelled = cancelled
        self._cluster = engine.cluster
        self._local = engine.local or (database, table)
        self._rows = f"{quoted(database)}.{table}"
        self.target: Final = ".".join(map(quoted, self._local))

    def pending(self) -> list[str]:
        """Return the last error, or an empty string, of each unfinished mutation."""
        source = "system.mutations"
        if self._cluster:
            source = f"clusterAllReplicas({_literal(self._cluster)}, {source})"
        database, table = map(_literal, self._local)
        rows = self._client.rows(
            f"SELECT latest_fail_reason FROM {source} "
            f"WHERE database = {database} AND table = {table} AND NOT is_done"
        )
        return [reason for (reason,) in rows]

    def wait(self) -> bool:
        """Wait until no mutation is pending, and return whether one was.

        Raises:
            StoreUnavailableError: One is failing, which blocks later ones; or the wait was
                cancelled.
        """
        backoff, has_waited = Backoff(_FIRST_POLL_S, _MAX_POLL_S), False
        while reasons := self.pending():
            if reason := max(reasons):
                raise StoreUnavailableError(
                    f"a mutation of ClickHouse table {self.target} is failing; see "
                    f"system.mutations: {reason.splitlines()[0]:.300}"
                )
            if self._cancelled.wait(backoff.next_s()):
                raise StoreUnavailableError("the stack is stopping")
            has_waited = True
        return has_waited

    def delete(self, conditions: Sequence[str]) -> None:
        """Delete the rows that match any of `conditions`, and verify the result."""
        on_cluster = Layout("", self._cluster).on_cluster
        # Pending mutations share the rewrite of a part.
        for condition in conditions:
            self._client.run(
                f"ALTER TABLE {self.target}{on_cluster} DELETE WHERE {condition} "
                "SETTINGS mutations_sync = 0"
            )
        self.wait()
        if self._has_rows(conditions):
            # A replica lists a mutation only once it has fetched it from Keeper.
            self._cancelled.wait(_MAX_POLL_S)
            self.wait()
            if self._has_rows(conditions):
                raise StoreUnavailableError(
                    f"ClickHouse table {self._rows} still has matching rows: a replica "
                    "lags, or another writer inserts them"
                )

    def _has_rows(self, conditions: Sequence[str]) -> bool:
        return any(
            self._client.rows(
                f"SELECT 1 FROM {self._rows} WHERE {condition} LIMIT 1",
                monotonic() + STATEMENT_TIMEOUT_S,
            )
            for condition in conditions
        )


def _literal(text: str) -> str:
    return exp.convert(text).sql("clickhouse")
