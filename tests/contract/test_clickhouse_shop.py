"""ClickHouse and the segment store return the same metrics for the shop's recording."""

import asyncio
from dataclasses import asdict, replace
from math import inf

import pytest

from kit.clickhouse.stores import create_shards, refresh
from kit.stack.shop import shop_batches
from zerostate.stack.otlp import Resource, encode_protobuf
from zerostate.stack.store import DurableStore, MetricsQuery
from zerostate.stack.store.clickhouse.store import ClickHouseStore

pytestmark = pytest.mark.slow

TRACE_STATES = "", "ot=th:c", "vendor=1,ot=th:e666"


def as_recorded(group):
    yield group


def sampled_in_two_namespaces(group):
    """Give each trace one of two namespaces and one of three sampling thresholds."""
    for parity, namespace in enumerate(("eu", "us")):
        scopes = tuple(
            replace(
                scope,
                spans=tuple(
                    replace(span, trace_state=TRACE_STATES[span.trace_id[0] % 3])
                    for span in scope.spans
                    if span.trace_id[1] % 2 == parity
                ),
            )
            for scope in group.scope_spans
        )
        attributes = dict(group.resource.attributes) | {"service.namespace": namespace}
        resource = Resource(tuple(attributes.items()))
        yield replace(group, resource=resource, scope_spans=scopes)


def approximately(value):
    """Allow for rounding in weighted sums, which depends on the order of addition."""
    if isinstance(value, dict):
        return {name: approximately(item) for name, item in value.items()}
    if type(value) is tuple:
        return tuple(map(approximately, value))
    return pytest.approx(value, rel=1e-8) if type(value) in (int, float) else value


async def metrics(reader):
    query = MetricsQuery(step_minutes=1)
    return await reader.operation_metrics(query), await reader.call_metrics(query)


@pytest.mark.parametrize(
    ("vary", "is_sharded"), [(as_recorded, False), (sampled_in_two_namespaces, True)]
)
def test_metrics_match_the_segment_store(
    clickhouse_addresses, tmp_path, vary, is_sharded
):
    groups = [group for batch in shop_batches() for group in batch.resource_spans]
    half = len(groups) // 2
    bodies = [
        encode_protobuf([varied for group in part for varied in vary(group)])
        for part in (groups[:half], groups[half:])
    ]
    address = clickhouse_addresses()
    if is_sharded:
        create_shards(address)

    async def run():
        local, remote = DurableStore.open(tmp_path), ClickHouseStore.open(address, inf)
        try:
            for body in bodies:
                refresh(remote)
                await local.write_protobuf(body)
                await remote.write_protobuf(body)
            from_spans = await metrics(remote.reader)
            refresh(remote)
            return await metrics(local.reader), from_spans, await metrics(remote.reader)
        finally:
            await local.aclose()
            await remote.aclose()

    expected, *results = asyncio.run(run())

    operations, calls = expected
    assert len(operations) > 100
    assert len(calls) > 30
    assert any(row.durations.is_estimate for row in operations) == is_sharded
    for result in results:
        for rows, expected_rows in zip(result, expected, strict=True):
            assert [row.key for row in rows] == [row.key for row in expected_rows]
            for row, expected_row in zip(rows, expected_rows, strict=True):
                assert asdict(row) == approximately(asdict(expected_row))
