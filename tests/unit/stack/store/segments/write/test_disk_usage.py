"""The size limit, which covers the catalog and the write-ahead log."""

import asyncio
import random
import sqlite3
from contextlib import aclosing, closing
from dataclasses import replace

import pytest

from kit.stack.spans import batch, of_service, span
from zerostate.stack.config.retention import store_bounds
from zerostate.stack.store import DurableStore
from zerostate.testing import FakeClock


def _size_bytes(directory, pattern="*"):
    return sum(each.stat().st_size for each in directory.glob(pattern))


def _run(directory, clock, max_disk, traces=(), *, step_s=60):
    """Store traces of 50 KB on disk, and return the stored ones and the peak size."""

    async def run():
        bounds, peak_bytes = store_bounds(directory, max_disk=max_disk), 0
        async with aclosing(DurableStore.open(directory, bounds, clock=clock)) as store:
            await store.tidy()
            for number in traces:
                text = random.Random(number).randbytes(50_000).hex()
                own = replace(span(number, 1), attributes=(("text", text),))
                await store.write(batch(of_service("shop", own)))
                clock.advance(step_s)
                await (store.tidy() if step_s else store._spans.run(bool))
                peak_bytes = max(peak_bytes, _size_bytes(directory))
            return store.counters.spans, peak_bytes

    return asyncio.run(run())


def _as_released(directory):
    with closing(sqlite3.connect(directory / "catalog.db")) as db:
        db.executescript("drop table uncounted; pragma auto_vacuum=none; vacuum")


def test_directory_stays_near_its_limit(tmp_path):
    spans, peak_bytes = _run(tmp_path, FakeClock(), "4MB", range(1, 100))

    assert 20 < spans < 60
    assert peak_bytes < 1.2 * 4_000_000


def test_burst_is_evicted_before_the_next_round(tmp_path):
    _run(tmp_path, FakeClock(), "4MB", range(1, 150), step_s=0)

    assert _size_bytes(tmp_path, "*.parquet") < 4_000_000


def test_upgrade_evicts_nothing_that_fitted(tmp_path, caplog):
    clock = FakeClock()
    _run(tmp_path, clock, "1GB", range(1, 7), step_s=86_400)
    _as_released(tmp_path)

    assert _run(tmp_path, clock, "1MB", [7], step_s=3_600)[0] == 7
    assert _run(tmp_path, clock, "1MB")[0] == 7
    assert "raise the limit" in caplog.text
    assert _run(tmp_path, clock, "1MB", range(8, 16), step_s=86_400)[0] < 6


def test_upgrade_keeps_what_was_still_in_the_log(tmp_path):
    clock = FakeClock()
    _run(tmp_path, clock, "1GB", range(1, 15))
    _as_released(tmp_path)

    assert _run(tmp_path, clock, "1MB", [15], step_s=3_600)[0] == 15


@pytest.mark.parametrize("is_released", [False, True])
def test_catalog_releases_the_log_of_the_last_run(tmp_path, is_released):
    clock = FakeClock()
    _run(tmp_path, clock, "1GB", range(1, 21))
    if is_released:
        _as_released(tmp_path)
    assert _size_bytes(tmp_path, "catalog.db") > 2_000_000

    assert _run(tmp_path, clock, "1GB")[0] == 20
    assert _size_bytes(tmp_path, "catalog.db") < 1_000_000


def test_released_segments_are_not_merged_with_new_ones(tmp_path):
    clock = FakeClock()

    async def sealed(traces):
        async with aclosing(DurableStore.open(tmp_path, clock=clock)) as store:
            for number in traces:
                clock.advance(601)
                await store.write(batch(of_service("shop", span(number, 1))))
                await store._spans.flush()
            await store.tidy()
            return [each.number for each in store._spans.segment_set.current.segments]

    [released] = asyncio.run(sealed([1]))
    _as_released(tmp_path)

    numbers = asyncio.run(sealed(range(2, 20)))

    assert len(numbers) < 19
    assert released in numbers
