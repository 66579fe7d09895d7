"""The size limits of a memtable."""

import pytest

from kit.stack.spans import batch, of_service, span
from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.otlp import Event
from zerostate.stack.store.segments.write import memtable
from zerostate.stack.store.segments.write.memtable import Memtable


@pytest.mark.parametrize(
    ("events", "is_full"),
    [((Event(0, "x" * 2_000),), False), ((Event(0, ""),) * 1_000, True)],
)
def test_memtable_is_full_when_offsets_outgrow_requests(monkeypatch, events, is_full):
    monkeypatch.setattr(memtable, "_MIN_MEMORY_LIMIT_BYTES", 13_000)
    bodies, table = (
        [batch(of_service("a", span(1, 1, events=events))).payload],
        Memtable(),
    )
    table.decode(bodies)
    table.publish(bodies, range(1, 2))

    assert table.body_bytes < 3_000
    assert table.is_full(StoreBounds(generation_bytes=3_000)) is is_full
