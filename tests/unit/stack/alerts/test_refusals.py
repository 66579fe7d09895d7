"""Permanent refusals, which are retried rarely, and the test message."""

import base64
import hmac
import smtplib
from unittest.mock import Mock

import pytest

from kit.stack.alerts import rules
from kit.stack.notifier import PAGE
from unit.stack.alerts.test_destinations import _queue, _run
from zerostate.stack.alerts.transports.failures import (
    DeliveryError,
    UnreachableError,
    quotable,
)
from zerostate.stack.alerts.transports.mailer import Account
from zerostate.stack.alerts.transports.webhook import Webhook
from zerostate.stack.app.background_health import background_warnings
from zerostate.testing import FakeClock

_REVOKED = UnreachableError("HTTP 404", reason="Unknown Webhook", is_permanent=True)
_MALFORMED = DeliveryError("HTTP 400", is_permanent=True)


def _file(kind):
    return f"notify: []\n{kind}: {PAGE}/a"


async def _send_for(stack, seconds):
    for _ in range(seconds // 10):
        stack.clock.now_s += 10
        await stack.alerting.sender.send_all()


@pytest.mark.parametrize("kind", ["webhook", "discord", "alertmanager"])
@pytest.mark.parametrize(("error", "requests"), [(_REVOKED, 4), (_MALFORMED, 7)])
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


def test_message_behind_refused_ones_waits_at_most_a_minute_for_each(tmp_path):
    async def scenario(stack, receivers):
        receivers.fails = lambda _, body: "poison" in body and _MALFORMED
        _queue(stack, *(f"poison{number}" for number in range(8)), "good")
        await _send_for(stack, 8 * 60)
        assert receivers.parts("a") == [("firing", "good")]

    _run(tmp_path, _file("webhook"), scenario)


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


def test_reason_omits_the_value_of_a_header():
    text = f"webhook: {{url: '{PAGE}/a', headers: {{X-Key: plumtree}}}}"
    [destination] = rules(text).destinations

    assert quotable("plumtree is unknown", destination) == "REDACTED is unknown"


def test_accepted_message_releases_the_refused_ones(tmp_path):
    async def scenario(stack, receivers):
        receivers.fails = lambda *_: _REVOKED
        _queue(stack, "old")
        await _send_for(stack, 1_200)
        receivers.fails = lambda *_: None
        _queue(stack, "new")
        await _send_for(stack, 80)
        assert len(receivers.accepted) == 2

    _run(tmp_path, _file("webhook"), scenario)


def test_refused_login_is_retried_with_one_mechanism_at_a_time():
    clock, tried = FakeClock(), []
    account = Account("user", "password", clock)
    for _ in range(3):
        client = Mock(esmtp_features={"auth": "LOGIN PLAIN"})
        client.login.side_effect = smtplib.SMTPAuthenticationError(535, b"no")
        with pytest.raises(smtplib.SMTPAuthenticationError):
            account.log_in(client)
        tried.append(client.esmtp_features["auth"])
        clock.advance(60)

    assert tried == ["PLAIN LOGIN", "PLAIN", "LOGIN"]


@pytest.mark.parametrize(
    ("mechanism", "responses"),
    [
        ("LOGIN", ["user", "grün"]),
        ("CRAM-MD5", ["user " + hmac.digest("grün".encode(), b"<1>", "md5").hex()]),
    ],
)
def test_non_ascii_password_uses_an_offered_mechanism(mechanism, responses):
    client = Mock(esmtp_features={"auth": f"GSSAPI {mechanism}"})
    challenges = [(334, base64.b64encode(b"<1>"))] * len(responses)
    client.docmd.side_effect = [*challenges, (235, b"ok")]

    Account("user", "grün", FakeClock()).log_in(client)

    command, *lines = (call.args for call in client.docmd.call_args_list)
    assert command == ("AUTH", mechanism)
    assert [base64.b64decode(line).decode() for (line,) in lines] == responses
