"""DDL for replicated tables, which operators apply before the stack starts.

python -m zerostate.stack.store.clickhouse.cluster [--no-shards] CLUSTER DATABASE KEEP_DAYS
"""

import argparse
import sys
from collections.abc import Iterator

from zerostate.stack.config.ddl_extras import hint_if_missing

with hint_if_missing():
    from zerostate.stack.store.clickhouse.layout import Layout
    from zerostate.stack.store.clickhouse.metric_schema import metric_statements
    from zerostate.stack.store.clickhouse.schema import log_statements, span_statements
    from zerostate.stack.store.clickhouse.views import view_statements


def cluster_statements(
    cluster: str, database: str, keep_s: float, *, is_unsharded: bool = False
) -> Iterator[str]:
    """Yield the DDL of all tables and views. Existing ones are left unchanged."""
    layout = Layout(database, cluster, is_unsharded)
    yield from span_statements(layout, keep_s)
    yield from log_statements(layout, keep_s)
    yield from metric_statements(layout, keep_s)
    yield from view_statements(
        layout, frozenset({"SpanAttributes", "ResourceAttributes"})
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        description="Print the DDL for a ClickHouse cluster."
    )
    parser.add_argument("cluster", help="a cluster in the servers' remote_servers")
    parser.add_argument("database")
    parser.add_argument("keep_days", type=float, help="the TTL in days")
    parser.add_argument(
        "--no-shards",
        action="store_true",
        help="replicate the tables of a single shard, without Distributed tables",
    )
    args = parser.parse_args()
    if not args.keep_days > 0:
        parser.error(f"keep_days must be positive, got {args.keep_days}")
    keep_s = args.keep_days * 24 * 3600
    for statement in cluster_statements(
        args.cluster, args.database, keep_s, is_unsharded=args.no_shards
    ):
        sys.stdout.write(f"{statement};\n\n")


if __name__ == "__main__":
    main()
