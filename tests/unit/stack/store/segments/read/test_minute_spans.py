"""The metrics of a part of a minute come from the spans in segment files."""

import asyncio
from contextlib import aclosing

import pytest

from kit.stack.recording import Recording
from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import DurableStore, MetricsQuery
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS


def test_part_of_a_minute_has_its_spans_and_their_calls_into_other_segments(tmp_path):
    spans = Recording()
    for at_s in range(0, 60, 10):
        sent = spans.add("web send", at_s, kind=SpanKind.PRODUCER)
        spans.add("mail process", at_s + 600, parent=sent, kind=SpanKind.CONSUMER)
    query = MetricsQuery(
        first_minute=T0_NS // MINUTE_NS,
        last_minute=T0_NS // MINUTE_NS,
        starts_ns=range(T0_NS + 20 * 10**9, T0_NS + 50 * 10**9),
    )

    async def run():
        async with aclosing(DurableStore.open(tmp_path)) as store:
            for each in (spans.batch(end_s=60), spans.batch(first_s=60)):
                await store.write(each)
                await store._spans.flush()
            return await store.reader.operation_metrics(
                query
            ), await store.reader.call_metrics(query)

    [row], [edge] = asyncio.run(run())

    assert row.durations.weight == edge.client_durations.weight == 3
    assert (edge.client, edge.server) == ("web", "mail")


@pytest.mark.parametrize(
    ("kind", "attributes"),
    [
        (
            SpanKind.CONSUMER,
            {"messaging.system": "kafka", "messaging.destination.name": "orders"},
        ),
        (SpanKind.CLIENT, {"db.system": "mysql"}),
    ],
    ids=["topic", "database"],
)
def test_part_of_a_minute_has_only_its_calls_with_a_peer(tmp_path, kind, attributes):
    own = {"kind": kind, "attributes": tuple(attributes.items())}
    spans = [span(n + 1, 1, start_ms=n * 10_000, **own) for n in range(6)]
    query = MetricsQuery(
        first_minute=T0_NS // MINUTE_NS,
        last_minute=T0_NS // MINUTE_NS,
        starts_ns=range(T0_NS + 20 * 10**9, T0_NS + 50 * 10**9),
    )

    async def run():
        async with aclosing(DurableStore.open(tmp_path)) as store:
            await store.write(batch(of_service("mail", *spans)))
            await store._spans.flush()
            return await store.reader.call_metrics(query)

    [edge] = asyncio.run(run())

    assert edge.client_durations.weight == 3
