"""Old summaries become coarser without changing the incidents."""

import asyncio
from contextlib import aclosing, asynccontextmanager
from dataclasses import replace
from itertools import count
from random import Random
from unittest.mock import patch

import pytest

from kit.stack.incidents import briefs, erase, expire, stored, watched, without_ids
from kit.stack.recording import JOBS, Recording, records
from kit.stack.shared_duckdb import open_sharing_duckdb
from kit.stack.spans import batch, of_service, span
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.derived import span_reader
from zerostate.stack.derived.limits import Retention
from zerostate.stack.incidents import coarsening, summariser
from zerostate.stack.incidents.archive import SummaryArchive
from zerostate.stack.otlp import Link, SpanKind
from zerostate.stack.store.segments.write.catalog_file import metadata_bytes

_NOW_S = 30_000
_FAULT_S = range(1_210, 1_400, 10)


def _traffic():
    """Return an hour of requests, with one incident."""
    spans = Recording()
    for at_s in range(0, 3_600, 10):
        spans.add("web GET", at_s, error="KeyError" if at_s in _FAULT_S else None)
    return spans


def _trace_ids(spans):
    scopes = (scope for each in spans.resource_spans for scope in each.scope_spans)
    return [each.trace_id for scope in scopes for each in scope.spans]


def _minutes(stack):
    return SummaryArchive(stack.listing.evaluator.data.database).minutes.values()


async def _coarsen(stack):
    with patch.multiple(
        coarsening, MIN_FINE_BYTES=0, _FINE_BYTES_PER_SPAN=0, _OPEN_MARGIN_S=0
    ):
        incidents = await stack.incidents(stack.clock.now_s + 60)
    # The last step has the start of a silence, which is an open change.
    assert sum(not each.is_coarse for each in _minutes(stack)) <= 10
    return incidents


@asynccontextmanager
async def _coarse(*batches):
    """Yield a stack whose summaries are coarse, and its incidents."""
    async with watched(*batches) as stack:
        incidents = await stack.incidents(_NOW_S)
        assert await _coarsen(stack) == incidents
        yield stack, incidents


def test_coarse_incidents_survive_a_restart_without_reading_spans(monkeypatch):
    async def run():
        async with _coarse(_traffic().batch()) as (stack, incidents):
            assert [each.failed for each in briefs(incidents)] == [len(_FAULT_S)]
            stack.restart()
            monkeypatch.delattr(span_reader.SpanReader, "read")
            assert await stack.incidents(_NOW_S + 4_000) == incidents

    asyncio.run(run())


@pytest.mark.parametrize("late_s", [(1_260, 1_300), (1_200, 1_800), (600, 720)])
def test_late_spans_in_coarse_time_give_the_incidents_of_an_import(late_s):
    spans = _traffic()

    async def run():
        early = spans.batch(end_s=late_s[0]), spans.batch(late_s[1])
        async with _coarse(*early) as (stack, _):
            await stack.store.write(spans.batch(*late_s))
            # The restart interrupts the restoration of the finer summaries.
            await stack.listing.evaluator.advance()
            stack.restart()
            return await stack.incidents(_NOW_S + 70)

    assert without_ids(asyncio.run(run())) == without_ids(spans.incidents(_NOW_S + 70))


def test_late_log_records_in_coarse_time_give_the_incidents_of_an_import():
    spans, logs = _traffic(), records("no disk", range(2_500, 2_560))

    async def run():
        async with _coarse(spans.batch()) as (stack, _):
            await stack.store.logs.write_protobuf(logs)
            return await stack.incidents(_NOW_S + 70)

    imported = spans.incidents(_NOW_S + 70, logs=[logs])
    assert without_ids(asyncio.run(run())) == without_ids(imported)
    assert len(imported) == 2


def test_deletion_in_coarse_time_gives_the_incidents_of_an_import():
    spans = _traffic()
    imported = spans.incidents(_NOW_S + 70)
    doomed = [spans.add("web GET", at, error="secret") for at in range(2_500, 2_540)]
    doomed.append(spans.add("secret GET", 700))

    async def run():
        async with _coarse(spans.batch()) as (stack, incidents):
            assert len(incidents) == 2
            assert b"secret" in stored(stack)
            await erase(stack, [each.trace_id for each in doomed])
            await stack.listing.evaluator.erase_deleted()
            assert b"secret" not in stored(stack)
            return await stack.incidents(_NOW_S + 70)

    assert without_ids(asyncio.run(run())) == without_ids(imported)


def test_incidents_stay_while_a_backlog_refines_their_minutes(monkeypatch):
    spans = _traffic()
    doomed = [spans.add("web GET", at_s) for at_s in range(305, 3_600, 600)]

    async def run():
        async with _coarse(spans.batch()) as (stack, [incident]):
            evaluator = stack.listing.evaluator
            # Each round summarises ten minutes.
            monkeypatch.setattr(span_reader, "_MAX_BATCH_MINUTES", 10)
            monkeypatch.setattr(summariser, "monotonic", count(step=10).__next__)
            await erase(stack, [each.trace_id for each in doomed])
            for _ in doomed:
                await evaluator.advance()
                assert [e.id for e, _ in evaluator.results.incidents] == [
                    incident["id"]
                ]
            assert await stack.incidents() == [incident]

    asyncio.run(run())


def test_coarse_minutes_are_not_restored_from_expired_spans():
    spans = _traffic()

    async def run():
        async with _coarse(spans.batch(end_s=900), spans.batch(910)) as (stack, before):
            await expire(stack, _trace_ids(spans.batch(end_s=1_800)))
            await stack.store.write(spans.batch(900, 910))
            assert briefs(await stack.incidents(_NOW_S + 70)) == briefs(before)

    asyncio.run(run())


@pytest.mark.parametrize("at_s", [700, 1_250, 1_790])
def test_late_log_record_in_expired_coarse_time_changes_no_incident(at_s):
    spans = _traffic()

    async def run():
        async with _coarse(spans.batch()) as (stack, before):
            await expire(stack, _trace_ids(spans.batch(end_s=1_800)))
            await stack.body(_NOW_S + 120)
            await stack.store.logs.write_protobuf(records("no disk", [at_s]))
            assert briefs(await stack.incidents(_NOW_S + 130)) == briefs(before)

    asyncio.run(run())


def test_deleted_consumer_leaves_the_coarse_step_of_its_producer():
    spans = _traffic()
    top = spans.add("web POST", 530)
    sent = spans.add("web send", 530, parent=top, kind=SpanKind.PRODUCER, facts=JOBS)
    job = span(1, 1, "job", start_ms=670_000, kind=SpanKind.CONSUMER)
    job = replace(job, links=(Link(sent.trace_id, sent.span_id),))

    async def run():
        async with _coarse(spans.batch(), batch(of_service("secret", job))) as (
            stack,
            _,
        ):
            await erase(stack, [job.trace_id])
            await stack.listing.evaluator.erase_deleted()
            assert b"secret" not in stored(stack)

    asyncio.run(run())


def test_coarsening_shrinks_the_file():
    spans, random = Recording(), Random(1)
    for at_s in range(0, 3_600, 10):
        for name in "abcdefgh":
            spans.add(f"web {name}", at_s + random.random(), random.uniform(0.01, 0.02))

    async def run():
        async with watched(spans.batch()) as stack:
            database = stack.listing.evaluator.data.database
            await stack.body(_NOW_S)
            database.scrub()
            fine_bytes = database.size_bytes()
            await _coarsen(stack)
            assert database.size_bytes() < 0.75 * fine_bytes

    asyncio.run(run())


def test_disk_limit_evicts_the_summaries_of_expired_spans_but_no_incident():
    spans = _traffic()

    async def run():
        async with watched(spans.batch(), retention=Retention(disk_bytes=1)) as stack:
            incidents = await stack.incidents(_NOW_S)
            await expire(stack, _trace_ids(spans.batch(end_s=1_800)))
            assert briefs(await stack.incidents(_NOW_S + 60)) == briefs(incidents)
            assert len(_minutes(stack)) == 30

    asyncio.run(run())


@pytest.mark.parametrize(
    ("derived_bytes", "spare_bytes", "minutes"),
    [(100, 100, 2), (101, 100, 1), (10**9, 10**6, 2)],
)
def test_derived_data_takes_up_to_half_of_the_disk_limit(
    tmp_path, derived_bytes, spare_bytes, minutes
):
    async def run():
        async with aclosing(open_sharing_duckdb(tmp_path)) as store:
            for first_s in (0, 60):
                await store.write(_traffic().batch(first_s, first_s + 60))
                await store._spans.flush()
            segments = store._spans.segment_set.current.segments
            catalog_bytes = store._spans.catalog.read(metadata_bytes)
        max_bytes = (
            spare_bytes + catalog_bytes + sum(each.file_bytes for each in segments)
        )
        # The segments must not be merged.
        bounds = StoreBounds(max_bytes=max_bytes, generation_spans=6)
        async with aclosing(open_sharing_duckdb(tmp_path, bounds)) as store:
            store.share_disk_limit(lambda: derived_bytes)
            await store.tidy()
            return await store.reader.samples.minute_counts()

    assert len(asyncio.run(run())) == minutes
