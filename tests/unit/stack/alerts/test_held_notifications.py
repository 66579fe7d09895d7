"""Notifications that holds, silences, restarts and deletions postpone or withdraw."""

import json
from dataclasses import replace

from kit.stack.incidents import erase, stored
from kit.stack.recording import Recording
from kit.stack.traffic import during
from unit.stack.alerts.test_transitions import _INCIDENTS, _annotations, _run
from zerostate.stack.alerts.notifications import INCIDENT
from zerostate.trace_analysis.incidents.lifecycle import stalls


async def _play(stack, spans, *times_s):
    """Store the spans that have ended, and check twice, at each of the times."""
    for at_s in times_s:
        for now_s in (at_s, at_s + 20):
            await stack.store.write(spans.batch(stack.clock.now_s, now_s))
            await stack.tick(now_s - stack.clock.now_s)


def _dying(web_s, end_s):
    spans = Recording().serve("web GET /cart", web_s)
    return spans.serve("shop GET /item", range(0, end_s, 10))


def test_silenced_outage_is_reported_after_a_restart_when_its_silence_ends(tmp_path):
    async def scenario(stack):
        params = {"labels": json.dumps({"service": "web"}), "duration": "2h"}
        await stack.http.post("/api/zs/triage/silences/add", params=params)
        spans = _dying(range(0, 1_200, 2), 8_000)
        await _play(stack, spans, 1_400, 6_000)
        stack.restart()
        assert stack.messages == []
        await _play(stack, spans, 7_300)
        assert _annotations(stack, "title") == ["web is silent"]

    _run(tmp_path, _INCIDENTS, scenario)


def test_silence_is_reported_when_it_becomes_certain_although_it_is_old(tmp_path):
    async def scenario(stack):
        spans = _dying([at + at % 7 * 9 for at in range(0, 15_000, 100)], 24_000)
        await stack.store.write(spans.batch(end_s=20_000))
        stack.clock.now_s = 20_000
        stack.restart()
        await _play(stack, spans, 20_100)
        assert stack.messages == []
        await _play(stack, spans, 23_000)
        assert _annotations(stack, "title") == ["web is silent"]

    _run(tmp_path, _INCIDENTS, scenario)


def test_stall_that_an_earlier_release_reported_is_resolved(tmp_path, monkeypatch):
    async def scenario(stack):
        with monkeypatch.context() as patch:
            patch.setattr(stalls, "judge", lambda *_: None)
            await stack.play(during(100, 120, query=400), 140)
        stack.listing.evaluator.data.database.write(
            "delete from facts where kind = ?", [["incidents"]]
        )
        [(key, alert)] = stack.alerting.state_store.alerts[INCIDENT].items()
        stack.alerting.state_store.record(
            INCIDENT, {key: replace(alert, reported={})}, []
        )
        stack.restart()
        await stack.play(during(0, 0), 300)
        assert _annotations(stack, "event") == ["opened", "closed"]

    _run(tmp_path, _INCIDENTS, scenario)


def test_withdrawn_incident_keeps_its_link_until_a_deletion(tmp_path):
    async def scenario(stack):
        spans = _dying([], 1_500)
        late = Recording()
        late.serve("shop GET /item", range(-9_000, -8_000))  # Its ids then differ.
        traces = [late.add("web GET /secret", at).trace_id for at in range(0, 1_500, 2)]
        await stack.store.write(late.batch(0, 600))
        await _play(stack, spans, 900)
        key = stack.alerts()[0]["labels"]["id"]
        await stack.store.write(late.batch(600, 1_200))
        await _play(stack, spans, 1_000, 1_100)
        assert _annotations(stack, "outcome") == [None, "withdrawn"]
        stack.restart()
        assert (await stack.listing.incident(key))["status"] == "withdrawn"
        history = await stack.listing.transitions(key)
        assert [each["kind"] for each in history["transitions"]] == [
            "opened",
            "withdrawn",
        ]

        await erase(stack, traces)
        await stack.listing.evaluator.erase_deleted()
        assert await stack.listing.incident(key) is None
        assert b"secret" not in stored(stack)

    _run(tmp_path, _INCIDENTS, scenario)


def test_deletion_erases_the_environment_of_a_no_data_alert(tmp_path):
    async def scenario(stack):
        spans = Recording({"deployment.environment.name": "acme"})
        traces = [spans.add("web GET", at).trace_id for at in range(0, 25_000, 30)]
        await stack.store.write(spans.batch())
        await stack.tick(25_200)
        assert [each["labels"]["environment"] for each in stack.alerts()] == ["acme"]
        await erase(stack, traces)
        await stack.listing.evaluator.erase_deleted()
        stack.is_up = False
        stack.alerting.sender.channels[0].problem = "is down"
        await stack.alerting.erase_orphaned()
        assert "acme" not in repr(stack.alerting.state_store.alerts)

    _run(tmp_path, _INCIDENTS, scenario)
