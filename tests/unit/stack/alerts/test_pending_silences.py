"""Silences that start later."""

import asyncio
import json

import pytest

from kit.stack.notifier import notifier
from zerostate.stack.alerts.notifications import format_time
from zerostate.units import NS_PER_S

_PATH = "/api/zs/triage/silences"
_LABELS = {"service": "shop"}


def _run(directory, scenario):
    async def run():
        async with notifier(directory) as stack:
            await scenario(stack)

    asyncio.run(run())


def _time(stack, offset_s):
    return format_time(stack.clock.wall_ns() + offset_s * NS_PER_S)


async def _add(stack, start, labels=_LABELS):
    params = {"labels": json.dumps(labels), "duration": "1h", "start": start}
    return await stack.http.post(f"{_PATH}/add", params=params)


def test_silence_applies_only_from_its_start(tmp_path):
    async def scenario(stack):
        added = (await _add(stack, _time(stack, 7_200))).json()
        assert (added["state"], added["endsAt"]) == ("pending", _time(stack, 10_800))
        # Adding another one removes the expired silences.
        other = (await _add(stack, "", {"service": "other"})).json()
        stack.restart()
        listed = (await stack.http.get(_PATH)).json()
        assert listed == {"silences": [other], "pending": [added]}
        await stack.triage.erase_text()
        states = []
        for seconds in (7_199, 1, 3_599, 1):
            stack.clock.now_s += seconds
            active = (await stack.http.get(_PATH)).json()["silences"]
            is_silenced = stack.alerting.sender.is_silenced(_LABELS)
            assert [each["state"] for each in active] == ["active"] * is_silenced
            states.append(is_silenced)
        assert states == [False, True, True, False]

    _run(tmp_path, scenario)


def test_pending_silence_is_audited_and_can_be_expired(tmp_path):
    async def scenario(stack):
        start = _time(stack, 60)
        key = (await _add(stack, start)).json()["id"]
        response = await stack.http.post(f"{_PATH}/{key}/expire")
        assert response.json() == {"silences": []}
        lines = (tmp_path / "audit" / "triage.jsonl").read_text().splitlines()
        added, expired = map(json.loads, lines)
        assert (added["state"], added["start"]) == ("pending", start)
        assert expired["state"] == "expired"

    _run(tmp_path, scenario)


def test_silence_with_a_past_start_keeps_its_end(tmp_path):
    async def scenario(stack):
        added = (await _add(stack, _time(stack, -600))).json()
        assert (added["state"], added["startsAt"]) == ("active", _time(stack, 0))
        assert added["endsAt"] == _time(stack, 3_000)
        stack.clock.now_s -= 5
        assert stack.alerting.sender.is_silenced(_LABELS)

    _run(tmp_path, scenario)


@pytest.mark.parametrize(
    ("start", "problem"),
    [
        ("2001-01-01T00:00:00Z", "would have ended at 2001-01-01T01:00:00Z"),
        ("0", "would have ended"),
        ("2200-01-01T00:00:00Z", "must start by"),
        ("2030-01-01T00:00:00", "parameter 'start'"),
    ],
)
def test_invalid_start_is_rejected(tmp_path, start, problem):
    async def scenario(stack):
        response = await _add(stack, start)
        assert response.status_code == 400
        assert problem in response.text

    _run(tmp_path, scenario)
