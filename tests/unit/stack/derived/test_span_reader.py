"""The reuse of minutes and shapes that have already been read."""

import asyncio
from contextlib import aclosing
from unittest.mock import AsyncMock, Mock

import pytest

from kit.stack.recording import Recording
from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.derived.span_reader import SpanReader
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import DurableStore
from zerostate.stack.store.queries import span_samples
from zerostate.trace_analysis.incidents.shared.isolation import Problems
from zerostate.units import NS_PER_S

T0_S = T0_NS // NS_PER_S
MINUTE = T0_S // 60


def test_window_does_not_read_a_summarised_minute_again(tmp_path):
    async def run():
        async with aclosing(DurableStore.open(tmp_path, StoreBounds())) as store:
            samples = store.reader.samples
            samples.of_window = AsyncMock(wraps=samples.of_window)
            reader = SpanReader(samples, Problems(), extends=True)
            for count in (1, 2):
                request = span(count, 1, start_ms=count * 25_000, kind=SpanKind.SERVER)
                await store.write(batch(of_service("shop", request)))
                reader.outdate(MINUTE, request.start_ns / NS_PER_S)
                await reader.read([MINUTE], {MINUTE: count})

                [charges] = await reader.window(T0_S, T0_S + 60, {MINUTE: count}, T0_S)

                assert len(set(charges.rows["trace_low"])) == count
                assert samples.of_window.call_count == count

    asyncio.run(run())


def test_readings_of_past_minutes_do_not_accumulate(tmp_path):
    async def run():
        async with aclosing(DurableStore.open(tmp_path, StoreBounds())) as store:
            reader = SpanReader(store.reader.samples, Problems(), extends=True)
            counts, sizes_bytes = {}, []
            for index in range(12):
                start_ms = index * 60_000 + 30_000
                request = span(index + 1, 1, start_ms=start_ms, kind=SpanKind.SERVER)
                await store.write(batch(of_service("shop", request)))
                counts[MINUTE + index] = 1
                await reader.read([MINUTE + index], counts)
                sizes_bytes.append(reader._open.used_bytes)
            return sizes_bytes

    sizes_bytes = asyncio.run(run())

    assert sizes_bytes[0] < sizes_bytes[5] == sizes_bytes[-1]


@pytest.mark.parametrize(("count", "is_cached"), [(3, True), (4, False)])
def test_shapes_are_cached_only_if_they_fit(tmp_path, monkeypatch, count, is_cached):
    cached_shape = Mock(wraps=span_samples._cached_shape)
    monkeypatch.setattr(span_samples, "_cached_shape", cached_shape)
    monkeypatch.setattr(span_samples, "_MAX_CACHED_SHAPES", 3)
    names = ["add", "get", "list", "remove"][:count]
    spans = [span(trace, 1, name) for trace, name in enumerate(names * 2, 1)]

    async def run():
        async with aclosing(DurableStore.open(tmp_path, StoreBounds())) as store:
            await store.write(batch(of_service("shop", *spans)))
            return await store.reader.samples.of_window(T0_NS, T0_NS + NS_PER_S)

    sample = asyncio.run(run())

    assert sorted(shape.name for shape in sample.shapes) == names
    assert cached_shape.called == is_cached


def test_paths_of_handlers_do_not_multiply_shapes(tmp_path, monkeypatch):
    cached_shape = Mock(wraps=span_samples._cached_shape)
    monkeypatch.setattr(span_samples, "_cached_shape", cached_shape)
    spans = Recording()
    for path in ("/about", "/contact", "/team"):
        facts = {"method": "GET", "version": "2", "uri": "/", "url.path": path}
        request = spans.add("shop GET /:page", 0)
        spans.add("shop render", 0, parent=request, kind=SpanKind.INTERNAL, facts=facts)

    async def run():
        async with aclosing(DurableStore.open(tmp_path, StoreBounds())) as store:
            await store.write(spans.batch())
            return await store.reader.samples.of_window(T0_NS, T0_NS + NS_PER_S)

    assert len(asyncio.run(run()).shapes) == cached_shape.call_count == 2
