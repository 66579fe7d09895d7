"""Tests of when the evidence of an incident is read, and of its deletion."""

import asyncio

import pytest

from kit.stack.incidents import erase, expire, stored, watched
from kit.stack.reasons import FAULT, logged, metric, requests, slow, slowdown
from kit.stack.recording import Recording
from zerostate.errors import StoreUnavailableError
from zerostate.stack.comparison.evidence import EvidenceReader
from zerostate.stack.incidents import episode_builder, explanations, surveys
from zerostate.stack.store import LogQuery

_WARNINGS = logged("no account for alice", FAULT)


@pytest.fixture
def reads(monkeypatch):
    """Return a list that gets an item whenever reasons or a survey are computed."""
    names = []

    def count(owner, name):
        function = getattr(owner, name)

        async def counted(*arguments):
            names.append(name)
            return await function(*arguments)

        monkeypatch.setattr(owner, name, counted)

    count(EvidenceReader, "reasons")
    count(surveys, "concurrent_changes")
    return names


async def _kinds(stack, now_s=None):
    [incident] = await stack.incidents(now_s)
    return [each["kind"] for each in incident["reasons"]]


async def _survey(stack):
    [incident] = await stack.incidents()
    changes = await stack.listing.changes(incident["id"])
    return [each["example"] for each in changes["logs"]]


def test_reasons_and_surveys_are_computed_once_and_survive_a_restart(reads):
    async def run():
        async with watched(slowdown().batch()) as stack:
            await stack.store.logs.write_protobuf(_WARNINGS)
            for now_s in (1_000, 1_100, 5_000):
                assert await _kinds(stack, now_s) == ["log"]
                assert await _survey(stack) == ["no account for alice"]
                stack.restart()

    asyncio.run(run())

    assert reads == ["reasons", "concurrent_changes"]


def test_reasons_of_an_ongoing_incident_are_computed_again_after_it_has_grown(reads):
    spans = requests(lambda at: slow(at >= 100))

    async def run():
        async with watched(spans.batch(end_s=150)) as stack:
            counts = []
            await stack.body(151)
            for first_s, end_s in ((150, 160), (160, 195)):
                await stack.store.write(spans.batch(first_s, end_s))
                await stack.body(end_s + 1)
                counts.append(len(reads))
            return counts

    assert asyncio.run(run()) == [1, 2]


def test_simultaneous_incidents_of_two_environments_have_their_own_reasons():
    spans = Recording()
    for name in "ab":
        for at in range(150):
            fields = {"facts": {name: at % 2}} | slow(at >= 100 and at % 2)
            spans.add(
                "web GET", at, resource={"deployment.environment": name}, **fields
            )

    async def run():
        async with watched(spans.batch()) as stack:
            return await stack.incidents(151)

    assert {e["environment"]: e["reasons"][0]["text"] for e in asyncio.run(run())} == {
        name: f"The affected requests have {name} = 1" for name in "ab"
    }


def test_late_log_records_reach_the_reasons_and_the_survey():
    async def run():
        async with watched(slowdown().batch()) as stack:
            assert (await _kinds(stack, 1_000), await _survey(stack)) == ([], [])
            await stack.store.logs.write_protobuf(_WARNINGS)
            assert await _kinds(stack, 1_060) == ["log"]
            assert await _survey(stack) == ["no account for alice"]

    asyncio.run(run())


@pytest.mark.parametrize(
    ("error", "later"), [(StoreUnavailableError("busy"), ["log"]), (KeyError(), [])]
)
@pytest.mark.parametrize("now_s", [201, 1_000], ids=["open", "settled"])
def test_incident_remains_if_its_evidence_cannot_be_read(
    monkeypatch, error, later, now_s
):
    async def fail(*_):
        raise error

    async def run():
        async with watched(slowdown().batch()) as stack:
            await stack.store.logs.write_protobuf(_WARNINGS)
            with monkeypatch.context() as patch:
                patch.setattr(EvidenceReader, "reasons", fail)
                assert await _kinds(stack, now_s) == []
            assert await _kinds(stack, now_s + 5) == later

    asyncio.run(run())


def test_open_incident_with_unchanged_inputs_is_not_explained_after_a_restart(reads):
    async def run():
        async with watched(slowdown().batch()) as stack:
            await stack.store.logs.write_protobuf(_WARNINGS)
            assert await _kinds(stack, 201) == ["log"]
            stack.restart()
            assert await _kinds(stack, 202) == ["log"]

    asyncio.run(run())
    assert reads == ["reasons"]


def test_only_a_limited_number_of_equally_large_episodes_is_examined(
    monkeypatch, reads
):
    monkeypatch.setattr(episode_builder, "_MAX_CASES", 2)
    spans = Recording()
    for service in "abc":
        for at in range(200):
            spans.add(f"{service} GET", at, **slow(at in FAULT))

    async def run():
        async with watched(spans.batch()) as stack:
            return await stack.incidents(1_000)

    assert (len(asyncio.run(run())), len(reads)) == (3, 2)


@pytest.mark.parametrize("now_s", [201, 8_000])
def test_deleted_log_records_leave_the_reasons_and_the_survey(now_s):
    async def run():
        async with watched(slowdown().batch()) as stack:
            await stack.store.logs.write_protobuf(_WARNINGS)
            assert await _kinds(stack, now_s) == ["log"]
            assert await _survey(stack)
            assert b"alice" in stored(stack)
            await stack.body(2 * now_s)
            matches = await stack.store.eraser.find_logs(LogQuery(), 100)
            await erase(stack, logs=matches.counts)
            await stack.listing.evaluator.erase_deleted()
            assert b"alice" not in stored(stack)
            assert (await _kinds(stack), await _survey(stack)) == ([], [])

    asyncio.run(run())


@pytest.mark.parametrize("now_s", [201, 8_000])
def test_value_of_deleted_traces_leaves_the_reasons(now_s):
    spans, traces = Recording(), []
    for at in range(400):
        user = "bob" if at % 20 == 1 else "alice" if at % 2 else "carol"
        fields = slow(at // 2 in FAULT and at % 2)
        span = spans.add("web GET", at / 2, facts={"user": user}, **fields)
        traces += [span.trace_id] if user == "alice" else []

    async def run():
        async with watched(spans.batch()) as stack:
            assert await _kinds(stack, now_s) == ["attribute"]
            assert b"alice" in stored(stack)
            await expire(stack, traces)
            await stack.listing.evaluator.erase_deleted()
            assert b"alice" not in stored(stack)

    asyncio.run(run())


def test_survey_that_overlaps_a_deletion_is_not_stored(monkeypatch):
    compare = surveys.concurrent_changes

    async def run():
        async with watched(slowdown().batch()) as stack:

            async def compare_then_delete(*arguments):
                changes = await compare(*arguments)
                matches = await stack.store.eraser.find_logs(LogQuery(), 100)
                await erase(stack, logs=matches.counts)
                await stack.listing.evaluator.erase_deleted()
                return changes

            monkeypatch.setattr(surveys, "concurrent_changes", compare_then_delete)
            await stack.store.logs.write_protobuf(_WARNINGS)
            await stack.body(1_000)
            assert await _survey(stack) == ["no account for alice"]
            assert b"alice" not in stored(stack)

    asyncio.run(run())


def test_late_metrics_reach_incidents_that_wait_for_a_later_slice(monkeypatch):
    monkeypatch.setattr(explanations, "SLICE_S", 0)
    spans = Recording()
    for name in "abc":
        for at in range(200):
            resource = {"deployment.environment": name}
            spans.add("web GET", at, resource=resource, **slow(at in FAULT))

    async def run():
        async with watched(spans.batch()) as stack:
            await stack.body(1_000)
            cpu = metric("process.cpu.utilization", 0.1, 1)
            await stack.store.metrics.write_protobuf(cpu)
            return await stack.incidents(1_060)

    assert [len(each["reasons"]) for each in asyncio.run(run())] == [1, 1, 1]
