"""Tests of telemetry that arrives late, in parts or in small batches."""

import asyncio
from math import inf

import pytest

from kit.stack.incidents import brief, briefs, watched, without_ids
from kit.stack.recording import JOBS, MYSQL, Recording, gauge, records
from kit.stack.spans import batch
from zerostate.stack.derived import span_reader
from zerostate.stack.derived.database import Database
from zerostate.stack.incidents import archive, error_logs
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.incidents.shared.thresholds import RESOLUTIONS_S


def _failing(times_s, *faults_s):
    spans = Recording()
    for at in times_s:
        is_failing = any(at in each for each in faults_s)
        spans.add("web GET", at, error="KeyError" if is_failing else None)
    return spans


def _live(spans, times_s):
    """Return the incidents after the spans have arrived by each of the times."""

    async def run():
        async with watched() as stack:
            for first_s, now_s in zip([0, *times_s], times_s, strict=False):
                await stack.store.write(spans.batch(first_s, now_s))
                found = await stack.incidents(now_s)
            return found

    return asyncio.run(run())


def test_polled_outage_counts_each_failure_once():
    spans = _failing(range(0, 2_000, 5), range(300, 1_800))

    found = _live(spans, [333, 345, 700, 1_234, 1_795, 1_815, 2_000])

    assert briefs(found) == [("web", "recovered", 300, 1_795, 300, 300)]
    assert found == spans.incidents(2_000)


def test_long_requests_replace_the_calls_that_arrived_before_them():
    spans = Recording()
    for at in range(0, 600, 4):
        is_failing = 300 <= at < 400
        error, time_s = ("refused", 100) if is_failing else (None, 1)
        top = spans.add("web GET", at, time_s, error=error)
        fields = {"kind": SpanKind.CLIENT, "facts": MYSQL, "error": error}
        spans.add("web call", at + time_s * 0.7, parent=top, **fields)

    found = _live(spans, [305, 385, 425, 465, 505, 700])

    assert [(each.cause, each.failed) for each in briefs(found)] == [("mysql", 25)]
    assert found == spans.incidents(700)


def test_late_calls_revise_the_requests_of_an_earlier_minute():
    spans = Recording()
    for at in range(0, 400, 2):
        error = "refused" if 200 <= at < 240 else None
        top = spans.add("web GET", at, 50, error=error)
        fields = {"kind": SpanKind.CLIENT, "facts": MYSQL, "error": error}
        resource = {"process.pid": 2 if error else 1}
        spans.add("web call", at + 45, parent=top, resource=resource, **fields)
    *early, late = spans.batch().resource_spans

    async def run():
        async with watched(batch(*early)) as stack:
            assert [e.cause for e in briefs(await stack.incidents(900))] == ["web"]
            await stack.store.write(batch(late))
            assert without_ids(await stack.incidents(901)) == without_ids(imported)

    imported = spans.incidents(901)
    assert [(each.cause, each.failed) for each in briefs(imported)] == [("mysql", 20)]
    asyncio.run(run())


def test_late_consumer_spans_withdraw_an_incident_of_earlier_minutes():
    spans = Recording()
    for at in range(0, 400, 2):
        top = spans.add("web POST", at)
        sent = spans.add("web send", at, parent=top, kind=SpanKind.PRODUCER, facts=JOBS)
        fields = {"kind": SpanKind.CONSUMER, "resource": {"process.pid": at // 280}}
        spans.add("worker job", at + 40, parent=sent, **fields)
    *early, late = spans.batch().resource_spans

    async def run():
        async with watched(batch(*early)) as stack:
            assert len(await stack.incidents(450)) == 1
            await stack.store.write(batch(late))
            assert await stack.incidents(451) == []

    asyncio.run(run())


@pytest.mark.parametrize("late_s", [range(300), range(300, 420), range(420, 1_500)])
def test_late_spans_are_replayed_without_losing_later_incidents(late_s):
    faults_s = range(300, 400), range(1_500, 1_600), range(5_000, 5_100)
    spans = _failing(range(0, 5_300, 10), *faults_s)

    async def run():
        early = spans.batch(end_s=late_s.start), spans.batch(late_s.stop)
        async with watched(*early) as stack:
            await stack.body(5_300)
            stack.restart()
            await stack.store.write(spans.batch(late_s.start, late_s.stop))
            return await stack.incidents(5_301)

    assert briefs(asyncio.run(run())) == [
        ("web", "recovered", each.start, each.stop - 10, 10, 10) for each in faults_s
    ]


def test_late_burst_withdraws_the_lasting_change_that_it_explains():
    spans = Recording().serve("web GET", range(0, 1_500, 2))
    spans.serve("web GET", range(901, 1_300, 20), error="", resource={"process.pid": 1})
    spans.serve("web GET", range(881, 1_300, 2), error="", resource={"process.pid": 2})
    *early, late = spans.batch().resource_spans

    async def run():
        async with watched(batch(*early)) as stack:
            assert [e.failed for e in briefs(await stack.incidents(1_500))] == [20]
            await stack.store.write(batch(late))
            return await stack.incidents(1_501)

    assert without_ids(asyncio.run(run())) == without_ids(spans.incidents(1_501))


def test_small_batches_give_the_same_incidents(monkeypatch):
    spans = _failing(range(0, 3_000, 10), range(500, 2_000), range(2_600, 2_700))
    expected = spans.incidents(3_000)
    monkeypatch.setattr(span_reader, "_MAX_BATCH_SPANS", 60)
    monkeypatch.setattr(archive, "_BATCH_CELLS", 500)
    monkeypatch.setattr(archive, "_CACHE_BYTES", 5_000)

    assert spans.incidents(3_000) == expected
    assert [each.failed for each in briefs(expected)] == [150, 10]


def test_restart_reads_no_spans_again(monkeypatch):
    async def run():
        async with watched(
            _failing(range(0, 300, 2), range(100, 140)).batch()
        ) as stack:
            [incident] = await stack.incidents(1_000)
            stack.restart()
            monkeypatch.delattr(span_reader.SpanReader, "read")
            assert await stack.incidents(1_100) == [incident]

    asyncio.run(run())


def test_spans_from_a_clock_that_is_ahead_are_evaluated_when_their_time_comes():
    async def run():
        async with watched(
            _failing(range(0, 300, 2), range(200, 240)).batch()
        ) as stack:
            assert await stack.incidents(150) == []
            [incident] = await stack.incidents(300)
            assert brief(incident) == ("web", "recovered", 200, 238, 20, 20)

    asyncio.run(run())


def test_logs_and_metrics_that_follow_an_import_are_evaluated():
    async def run():
        async with watched(_failing(range(0, 600, 2)).batch()) as stack:
            assert await stack.incidents(10_000) == []
            await stack.store.logs.write_protobuf(records("no disk", range(300, 350)))
            assert [e.start_s for e in briefs(await stack.incidents(10_020))] == [300]
            await stack.store.metrics.write_protobuf(gauge(range(0, 901, 30)))
            _, silence = await stack.incidents(10_040)
            assert brief(silence) == ("web", "no_data", 598, 900, 0, 0)

    asyncio.run(run())


def test_log_records_beyond_the_limit_of_a_minute_are_extrapolated(monkeypatch):
    monkeypatch.setattr(error_logs, "_MAX_RECORDS", 30)
    monkeypatch.setattr(
        error_logs, "_ERRORS", error_logs.LogQuery(severity_min=17, limit=30)
    )
    logs = [records("no disk", range(300, 420))]

    [incident] = _failing(range(0, 600, 2)).incidents(600, logs=logs)

    assert incident["summary"].startswith("About 120 records were logged.")


async def _summaries(*batches):
    """Return the stored summaries of each resolution, after a round for each batch."""
    async with watched() as stack:
        for now_s, each in enumerate(batches, 8_000):
            await stack.store.write(each)
            await stack.body(now_s)
        stack.listing.evaluator.data.close()
        database = Database(stack.directory)
        stored = archive.SummaryArchive(database)
        found = [
            (step_s, number, each.series, each.cells.tolist())
            for step_s in RESOLUTIONS_S
            for number, each in stored.summary(step_s, 0, inf).split(step_s)
        ]
        database.close()
        return found


@pytest.mark.parametrize("late", ["requests", "calls", "consumers"])
def test_summaries_do_not_depend_on_which_part_of_a_trace_arrives_last(late):
    spans = Recording().serve("shop GET", range(0, 600, 30))
    top = spans.add("web POST", 50, 150, resource={"part": "requests"})
    fields = {"parent": top, "resource": {"part": "calls"}}
    sent = spans.add("web send", 190, kind=SpanKind.PRODUCER, facts=JOBS, **fields)
    fields = {"parent": sent, "resource": {"part": "consumers"}}
    spans.add("worker job", 310, kind=SpanKind.CONSUMER, **fields)
    groups = spans.batch().resource_spans
    [last] = (each for each in groups if ("part", late) in each.resource.attributes)
    others = batch(*(each for each in groups if each is not last))

    found = asyncio.run(_summaries(others, batch(last)))

    assert found == asyncio.run(_summaries(spans.batch()))
    assert {each[0] for each in found} == set(RESOLUTIONS_S)


def test_late_log_records_reach_the_coarse_steps_that_were_already_merged():
    # They are too rare for the finest steps.
    logs = records("no disk", range(3_600, 7_200, 150))
    spans = _failing(range(0, 7_200, 5))

    async def run():
        async with watched(spans.batch()) as stack:
            assert await stack.incidents(7_300) == []
            await stack.store.logs.write_protobuf(logs)
            return await stack.incidents(7_310)

    imported = spans.incidents(7_310, logs=[logs])
    assert [each.start_s for each in briefs(imported)] == [3_600]
    assert asyncio.run(run()) == imported
