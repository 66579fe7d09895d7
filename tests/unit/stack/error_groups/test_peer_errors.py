"""Tests for the names of the task network's peers in error groups."""

import asyncio
from dataclasses import replace

import pytest

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, trace_id
from kit.stack.temp_store import async_temporary_store, query_client
from zerostate.semconv import attributes as attr
from zerostate.stack.error_groups.origin import ErrorDiagnoser
from zerostate.stack.error_groups.signature import Failure
from zerostate.stack.otlp import SpanKind


def _lost(trace, name=None, kind=SpanKind.INTERNAL):
    peer_id = f"12D3KooW{(name or 'l')[0] * 44}"
    attributes = [(attr.ERROR_TYPE, "peer_lost"), (attr.PEER_ID, peer_id)]
    if name:
        attributes.append((attr.PEER_NAME, name))
    lost = span(trace, 1, "call", kind=kind, error=True, attributes=tuple(attributes))
    return replace(lost, status=replace(lost.status, message=f"lost {peer_id}"))


def _failure(lost, resource=()):
    async def run():
        spans = batch(of_service("requester", lost, resource=resource))
        async with async_temporary_store(spans) as store:
            return Failure.of(
                await ErrorDiagnoser(None, store.reader).diagnose(trace_id(1))
            )

    return asyncio.run(run())


@pytest.mark.parametrize("kind", [SpanKind.INTERNAL, SpanKind.CLIENT])
def test_peer_without_spans_is_named_and_inherits_its_unnamed_group(kind):
    named, unnamed = (_failure(_lost(1, name, kind)) for name in ("laptop", None))

    assert named.origin["service"] == "laptop"
    assert "laptop" in named.title
    assert "lost laptop" in named.origin["message"]
    assert named.content_hash == unnamed.content_hash


def test_returned_span_cannot_name_another_peer():
    failure = _failure(_lost(1, "laptop"), resource=((attr.REPORTED_BY, "other"),))

    assert "laptop" not in failure.title


def test_equal_failures_of_two_peers_are_counted_separately():
    names = ["laptop"] * 30 + ["server"] * 10
    lost = (_lost(trace, name) for trace, name in enumerate(names, 1))
    client = query_client(batch(of_service("requester", *lost)))

    times = {"start": T0_NS - MS_NS, "end": T0_NS + 60_000 * MS_NS}
    groups = client.get("/api/zs/errors", params=times).json()["groups"]

    assert [(each["title"], each["count"]) for each in groups] == [
        ("laptop disconnected from requester", 30),
        ("server disconnected from requester", 10),
    ]
