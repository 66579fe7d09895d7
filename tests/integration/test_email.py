"""Notifications by email, against a real SMTP server."""

import asyncio
import email
import email.policy
import socket
import ssl

import pytest
from aiosmtpd.smtp import SMTP, AuthResult

from kit.export.certificates import make_certificates
from kit.stack.notifier import PAGE, notifier
from zerostate.stack.alerts.notifications import Notification

_PASSWORD = "secret: #1"


class Inbox:
    """A handler for aiosmtpd, which gives each reply in `rejections` once."""

    def __init__(self, **rejections):
        self.messages, self.rejections = [], rejections
        self.logins, self.greeting = 0, ""

    def authenticate(self, _server, session, _envelope, _mechanism, login):
        self.logins, self.greeting = self.logins + 1, session.host_name
        return AuthResult(success=login.password == _PASSWORD.encode(), handled=False)

    async def handle_RCPT(self, _server, _session, envelope, address, _options):  # noqa: N802  # aiosmtpd's name
        envelope.rcpt_tos.append(address)
        return self.rejections.pop(address.partition("@")[0], "250 OK")

    async def handle_DATA(self, _server, _session, envelope):  # noqa: N802  # aiosmtpd's name
        if "data" in self.rejections:
            return self.rejections.pop("data")
        message = email.message_from_bytes(envelope.content, policy=email.policy.SMTP)
        self.messages.append(message)
        return "250 OK"


@pytest.fixture
def deliver(tmp_path, monkeypatch):
    """Return a function that makes two attempts, and returns the problem after each."""
    monkeypatch.setattr(socket, "getfqdn", lambda: "stack.example.com")
    files = make_certificates(tmp_path)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(files.server, files.server_key)
    (tmp_path / "password").write_text(f"{_PASSWORD}\n")

    async def run(inbox, mode="starttls", name="Slow", **overrides):
        server = await asyncio.get_running_loop().create_server(
            lambda: SMTP(
                inbox,
                tls_context=context if mode == "starttls" else None,
                authenticator=inbox.authenticate,
                auth_require_tls=mode == "starttls",
            ),
            "127.0.0.1",
            0,
            ssl=context if mode == "implicit" else None,
        )
        scheme = "smtps" if mode == "implicit" else "smtp"
        settings = {
            "url": f"{scheme}://127.0.0.1:{server.sockets[0].getsockname()[1]}",
            "from": "stack@example.com",
            "to": "ops@example.com",
            "username": "stack",
            "password": f"${{file:{tmp_path / 'password'}}}",
            "tls": {"ca_file": str(files.ca)},
        }
        text, problems = f"notify: []\nemail: {settings | overrides}", []
        async with server, notifier(tmp_path, text) as stack:
            stack.post = None  # Use the real client.
            stack.restart()
            alert = Notification("firing", {"alertname": name}, {"summary": "é\n."}, 1)
            stack.alerting.state_store.record("rule", {}, [alert])
            for _ in range(2):
                await stack.tick(5)
                problems.append(stack.alerting.sender.problem)
        return problems

    return lambda *args, **settings: asyncio.run(run(*args, **settings))


@pytest.mark.parametrize(
    "settings",
    [
        {"mode": "starttls"},
        {"mode": "implicit"},
        {"username": "jörg"},
        {"mode": "plain", "username": "", "password": "", "tls": {"insecure": True}},
    ],
)
def test_email_is_delivered_once(deliver, settings):
    inbox = Inbox()

    assert deliver(inbox, **settings) == ["", ""]

    [message] = inbox.messages
    assert message["Subject"] == "[ZeroState] Firing: Slow"
    lines = message.get_content().splitlines()
    assert lines == ["Firing: Slow", "é", ".", f"{PAGE}/alerts"]


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"mode": "plain"}, "STARTTLS"),
        ({"tls": {}}, "tls.ca_file"),
        ({"password": "other secret"}, "password with SMTP 535: 5.7.8"),
    ],
)
def test_email_is_not_sent_without_tls_and_login(deliver, settings, expected):
    inbox = Inbox()

    _, problem = deliver(inbox, **settings)

    assert expected in problem
    assert "secret" not in problem
    assert not inbox.messages


def test_refused_password_is_tried_once_for_all_recipients(deliver):
    inbox = Inbox()

    _, problem = deliver(inbox, password="outdated", to=["a@a.test", "b@a.test"])

    assert problem.count("SMTP 535") == 2
    assert inbox.logins == len(["PLAIN", "LOGIN"])


@pytest.mark.parametrize(
    ("host", "hello", "greeting"),
    [
        ("stack.example.org", "", "stack.example.org"),
        ("3f2a9c", "", "example.com"),
        ("localhost.localdomain", "", "example.com"),
        ("stack.example.org", "out.example.net", "out.example.net"),
    ],
)
def test_greeting_has_a_qualified_name(deliver, monkeypatch, host, hello, greeting):
    monkeypatch.setattr(socket, "getfqdn", lambda: host)
    inbox = Inbox()

    deliver(inbox, hello=hello)

    assert inbox.greeting == greeting


@pytest.mark.parametrize("rejected", ["ops", "data"])
def test_rejected_email_is_retried_only_for_its_recipient(deliver, rejected):
    inbox, addresses = (
        Inbox(**{rejected: f"451 busy {_PASSWORD}"}),
        ["dev@a.test", "ops@a.test"],
    )

    first, second = deliver(inbox, to=", ".join(addresses))

    assert "SMTP 451: busy REDACTED" in first
    assert "secret" not in first
    assert not second
    assert sorted(each["To"] for each in inbox.messages) == addresses


@pytest.mark.parametrize("name", ["a\rCc: b", "=?utf-8?q?a=0ACc:_b?=", "\ud800\u2028é"])
def test_span_data_stays_in_the_subject(deliver, name):
    inbox = Inbox()

    assert deliver(inbox, name=name) == ["", ""]

    assert "Cc" not in inbox.messages[0]
