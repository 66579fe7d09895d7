"""Tests that reasons and surveys from a part of the evidence do not become final."""

import asyncio

from kit.stack.incidents import watched
from kit.stack.reasons import FAULT, logged, requests, slow, slowdown
from zerostate.stack.comparison.evidence import EvidenceReader
from zerostate.stack.incidents import concurrent_changes


def test_final_reasons_count_all_requests_of_an_incident_that_grew_little():
    def fields(at):
        return {"facts": {"plan": at % 2}} | slow(100 <= at < 160 and at % 2)

    spans = requests(fields)

    async def run():
        async with watched(spans.batch(end_s=150)) as stack:
            [ongoing] = await stack.incidents(151)
            await stack.store.write(spans.batch(first_s=150))
            [settled] = await stack.incidents(2_000)
            return [each["reasons"][0]["evidence"] for each in (ongoing, settled)]

    assert asyncio.run(run()) == [
        "25 of 25 slow requests, and 0 of 24 others",
        "30 of 30 slow requests, and 0 of 29 others",
    ]


def test_survey_that_timed_out_is_computed_again(monkeypatch):
    async def run():
        async with watched(slowdown().batch()) as stack:
            await stack.store.logs.write_protobuf(logged("queue full", FAULT))
            [incident] = await stack.incidents(1_000)
            with monkeypatch.context() as patch:
                patch.setattr(concurrent_changes, "TIMEOUT_S", 0)
                first = await stack.listing.changes(incident["id"])
            return first, await stack.listing.changes(incident["id"])

    first, second = asyncio.run(run())

    assert (first["complete"], second["complete"]) == (False, True)
    assert [each["example"] for each in second["logs"]] == ["queue full"]


def test_evidence_of_a_finished_period_is_not_read_again_for_later_logs(monkeypatch):
    reads, read = [], EvidenceReader.reasons
    monkeypatch.setattr(
        EvidenceReader, "reasons", lambda *args: reads.append(1) or read(*args)
    )

    async def run():
        async with watched(slowdown().batch()) as stack:
            for now_s in (210, 230, 250):
                await stack.store.logs.write_protobuf(
                    logged("idle", range(now_s - 20, now_s))
                )
                assert len(await stack.incidents(now_s)) == 1

    asyncio.run(run())

    assert len(reads) == 1
