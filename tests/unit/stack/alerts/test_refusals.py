"""Permanent refusals, which are retried rarely, and the test message."""

import pytest

from kit.stack.notifier import PAGE
from unit.stack.alerts.test_destinations import _queue, _run
from zerostate.stack.alerts.transports.failures import DeliveryError, UnreachableError
from zerostate.stack.alerts.transports.webhook import Webhook
from zerostate.stack.app.background_health import background_warnings

_REVOKED = UnreachableError("HTTP 404", reason="Unknown Webhook", is_permanent=True)
_MALFORMED = DeliveryError("HTTP 400", is_permanent=True)


def _file(kind):
    return f"notify: []\n{kind}: {PAGE}/a"


async def _send_for(stack, seconds):
    for _ in range(seconds // 10):
        stack.clock.now_s += 10
        await stack.alerting.sender.send_all()


@pytest.mark.parametrize("kind", ["webhook", "discord", "alertmanager"])
@pytest.mark.parametrize(("error", "requests"), [(_REVOKED, 4), (_MALFORMED, 6)])
def test_refused_messages_are_kept_and_retried_rarely(tmp_path, kind, error, requests):
    async def scenario(stack, receivers):
        receivers.fails = lambda *_: error
        _queue(stack, *"abcde")
        await _send_for(stack, 600)
        assert receivers.requests == requests
        assert stack.alerting.sender.problem == str(error)
        assert "Unknown" not in background_warnings(stack.alerting)[kind]
        receivers.fails = lambda *_: None
        await _send_for(stack, 600)
        assert len(receivers.accepted) == 5
        assert not stack.alerting.sender.problem

    _run(tmp_path, _file(kind), scenario)


@pytest.mark.parametrize("kind", ["webhook", "discord"])
@pytest.mark.parametrize(("refused", "delay_s"), [(1, 10), (5, 70)])
def test_new_message_does_not_wait_for_refused_ones(tmp_path, kind, refused, delay_s):
    async def scenario(stack, receivers):
        receivers.fails = lambda _, body: "poison" in body and _MALFORMED
        _queue(stack, *(f"poison{number}" for number in range(refused)))
        await _send_for(stack, 1_000)
        _queue(stack, "good")
        await _send_for(stack, delay_s)
        assert len(receivers.accepted) == 1

    _run(tmp_path, _file(kind), scenario)


def test_stream_of_new_messages_is_tried_once_a_minute(tmp_path):
    async def scenario(stack, receivers):
        receivers.fails = lambda *_: _REVOKED
        for number in range(18):
            _queue(stack, str(number))
            await _send_for(stack, 10)
        assert receivers.requests == 3

    _run(tmp_path, _file("webhook"), scenario)


def test_accepted_test_releases_the_refused_messages(tmp_path, monkeypatch):
    async def scenario(stack, receivers):
        async def problem():
            response = await stack.http.post("/api/zs/triage/alerts/test")
            await _send_for(stack, 10)
            return response.json()["deliveries"][0]["problem"]

        monkeypatch.setattr(Webhook, "post", lambda _, e: receivers.post("/test", e))
        receivers.fails = lambda *_: _REVOKED
        _queue(stack, "x")
        await _send_for(stack, 10)
        assert await problem() == "HTTP 404: Unknown Webhook"
        assert receivers.requests == 2
        receivers.fails = lambda *_: None
        assert await problem() is None
        names = [body["commonLabels"]["alertname"] for _, body in receivers.accepted]
        assert names == ["ZeroStateTest", "A"]

    _run(tmp_path, _file("webhook"), scenario)
