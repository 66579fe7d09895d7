"""DDL for a single server, or for a cluster with replicated and optionally sharded tables."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

from sqlglot import exp

LOCAL_SUFFIX: Final = "_local"
"""Distinguishes a shard's table from the Distributed table, which has the plain name."""

_REPLICA: Final = "'/clickhouse/tables/{shard}/{database}/{table}', '{replica}'"


class Table(NamedTuple):
    """A table of the MergeTree family. `version` is the argument of its engine."""

    name: str
    columns: tuple[str, ...]
    clauses: str
    shard_key: str
    engine: str = "MergeTree"
    version: str = ""


def quoted(name: str) -> str:
    return exp.to_identifier(name, quoted=True).sql("clickhouse")


@dataclass(frozen=True, slots=True)
class Layout:
    """The place of new tables: a database on one server, or on every node of `cluster`.

    Attributes:
        is_unsharded: Whether tables are replicated without a Distributed table. Without
            `cluster`, the database must replicate its DDL by itself.
    """

    database: str
    cluster: str = ""
    is_unsharded: bool = False

    @property
    def is_distributed(self) -> bool:
        return bool(self.cluster) and not self.is_unsharded

    @property
    def on_cluster(self) -> str:
        return f" ON CLUSTER {quoted(self.cluster)}" if self.cluster else ""

    def local(self, name: str) -> str:
        """Return the qualified name of the table that stores the rows of `name`."""
        return f"{quoted(self.database)}.{name}{LOCAL_SUFFIX * self.is_distributed}"

    def create_database(self) -> str:
        return f"CREATE DATABASE IF NOT EXISTS {quoted(self.database)}{self.on_cluster}"

    def create_table(self, table: Table) -> Iterator[str]:
        local, columns = self.local(table.name), ",\n    ".join(table.columns)
        arguments = filter(None, (_REPLICA if self.cluster else "", table.version))
        is_replicated = bool(self.cluster) or self.is_unsharded
        engine = f"Replicated{table.engine}" if is_replicated else table.engine
        yield (
            f"CREATE TABLE IF NOT EXISTS {local}{self.on_cluster} (\n    {columns}\n)\n"
            f"ENGINE = {engine}({', '.join(arguments)})\n{table.clauses}"
        )
        if self.is_distributed:
            database = quoted(self.database)
            yield (
                f"CREATE TABLE IF NOT EXISTS {database}.{table.name}{self.on_cluster}\n"
                f"AS {local}\nENGINE = Distributed({quoted(self.cluster)}, {database}, "
                f"{table.name}{LOCAL_SUFFIX}, {table.shard_key})"
            )

    def create_view(self, target: str, query: str) -> str:
        """Return DDL for a view that appends the result of `query` to `target` on insert."""
        return (
            f"CREATE MATERIALIZED VIEW IF NOT EXISTS {quoted(self.database)}.{target}_mv"
            f"{self.on_cluster}\nTO {self.local(target)}\nAS {query}"
        )
