"""The webhook client against a real socket."""

import asyncio
import logging

import pytest

from kit.stack.alerts import rules
from zerostate.stack.alerts.transports.failures import DeliveryError, UnreachableError
from zerostate.stack.alerts.transports.webhook import Webhook


def _post(
    response: bytes,
    *,
    user: str = "",
    text: str = "",
    settings: str = "webhook: http://{}/secret",
) -> bytes:
    """Post to a server that sends `response`, and return the raw request."""
    requests = []

    async def serve(reader, writer) -> None:
        head = await reader.readuntil(b"\r\n\r\n")
        length = int(head.lower().split(b"content-length: ")[1].split(b"\r\n")[0])
        requests.append(head + await reader.readexactly(length))
        writer.write(response)
        await writer.drain()
        writer.close()

    async def run() -> None:
        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        webhook = Webhook(
            *rules(settings.format(f"{user}127.0.0.1:{port}")).destinations
        )
        try:
            await webhook.post({"text": text})
        finally:
            await webhook.aclose()
            server.close()

    asyncio.run(run())
    return requests[0]


def test_post_sends_ascii_json_with_basic_auth_from_url():
    request = _post(b"HTTP/1.1 204 Done\r\n\r\n", user="ann:pw@", text="\ud800é")

    assert request.startswith(b"POST /secret HTTP/1.1\r\n")
    assert b"authorization: basic yw5uonb3" in request.lower()
    assert request.endswith(b'{"text": "\\ud800\\u00e9"}')


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (b"HTTP/1.1 400 No\r\n\r\n", DeliveryError),
        (b"HTTP/1.1 302 There\r\nLocation: /other\r\n\r\n", UnreachableError),
        (b"HTTP/1.1 503 Busy\r\n\r\n", DeliveryError),
        (b"", UnreachableError),
        (b"nonsense\r\n\r\n", UnreachableError),
    ],
)
def test_non_2xx_response_raises_without_leaking_url_path(response, error):
    with pytest.raises(DeliveryError) as caught:
        _post(response)

    assert type(caught.value) is error
    assert "127.0.0.1" in str(caught.value)
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize(
    ("status", "body", "reason", "is_permanent"),
    [
        (400, '{"ok":false,"description":"chat not found"}', "chat not found", True),
        (404, '{"message":"Unknown Webhook","code":10015}', "Unknown Webhook", True),
        (401, '{"error":{"code":"X","message":"Expired"}}', "Expired", True),
        (410, "is\narchived\x1b", r"is archived\x1b", True),
        (404, "<html><pre>Cannot POST /secret</pre>", "Cannot POST REDACTED", True),
        (403, r'{"path":"\/secret"}', '{"path": "REDACTED"}', True),
        (401, "pw is not YW5uOnB3", "REDACTED is not REDACTED", True),
        (401, "wrong key secret", "wrong key REDACTED", True),
        (502, "<html><title>Bad &amp; slow</title>x", "Bad & slow", False),
        pytest.param(429, "[" * 9_000, "[" * 300 + "…", False, id="long"),
    ],
)
def test_error_quotes_the_receiver_without_secrets(status, body, reason, is_permanent):
    with pytest.raises(DeliveryError) as caught:
        _post(f"HTTP/1.1 {status} No\r\n\r\n{body}".encode(), user="ann:pw@")

    assert str(caught.value).endswith(f"HTTP {status}: {reason}")
    assert caught.value.is_permanent == is_permanent


@pytest.mark.parametrize(
    "body", [b'{"ok":false}', b'{"code":19002}', b"<!DOCTYPE html><title>Sign in"]
)
def test_chat_must_acknowledge_but_a_plain_webhook_need_not(body):
    head, chat = b"HTTP/1.1 200 OK\r\n\r\n", "slack: http://{}/secret"

    assert _post(head + body)
    assert _post(head + b'{"ok":true,"code":0}', settings=chat)
    with pytest.raises(DeliveryError, match="200 without an acknowledgement"):
        _post(head + body, settings=chat)


@pytest.mark.parametrize(
    ("body", "is_permanent"),
    [
        ("Webhook message delivery failed with error: unknown", True),
        ("Webhook message delivery failed with error: HTTP error 413 with", True),
        ("Webhook message delivery failed with error: HTTP error 503 with", False),
        ("Microsoft Teams endpoint returned HTTP error 429 with ContextId", False),
    ],
)
def test_failure_that_teams_reports_as_text_is_not_a_delivery(body, is_permanent):
    head, teams = b"HTTP/1.1 200 OK\r\n\r\n", "teams: http://{}/secret"

    assert _post(head + b"1", settings=teams)
    with pytest.raises(DeliveryError, match="200 without an ack") as caught:
        _post(head + body.encode(), settings=teams)
    assert caught.value.is_permanent == is_permanent


_DONE = b"HTTP/1.1 204 Done\r\n\r\n"


@pytest.mark.parametrize(
    ("response", "after_s"),
    [
        (b"429 Slow\r\nRetry-After: 30", 30),
        (b"503 Busy\r\nRetry-After: 7", 7),
        (b"429 Slow", 5),
        (b"500 Oops", 0),
    ],
)
def test_error_has_the_delay_that_the_receiver_asks_for(response, after_s):
    with pytest.raises(DeliveryError) as caught:
        _post(b"HTTP/1.1 " + response + b"\r\n\r\n")

    assert caught.value.after_s == after_s


def test_request_goes_through_the_configured_proxy_with_its_headers():
    settings = (
        "webhook: {{url: 'http://127.0.0.2:1/hook', proxy_url: 'http://{}',"
        " headers: {{X-Key: abc}}}}"
    )

    request = _post(_DONE, settings=settings)

    assert request.startswith(b"POST http://127.0.0.2:1/hook HTTP/1.1\r\n")
    assert b"X-Key: abc" in request


def test_proxy_variables_do_not_apply_to_loopback(monkeypatch):
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    monkeypatch.setenv("no_proxy", "")

    assert _post(_DONE).startswith(b"POST /secret ")


def test_request_is_not_logged_with_its_url(caplog):
    with caplog.at_level(logging.INFO):
        _post(_DONE, user="ann:secret@")
        logging.getLogger("httpx").info("a request of the embedding program")

    assert caplog.messages == ["a request of the embedding program"]


@pytest.mark.parametrize(
    ("settings", "target"),
    [
        ("ntfy: http://{}/topic?auth=a", b"/?auth=a"),
        ("discord: http://{}/hook?thread_id=1", b"/hook?thread_id=1&wait=true"),
    ],
)
def test_chat_message_is_posted_to_the_endpoint_of_its_kind(settings, target):
    assert _post(_DONE, settings=settings).split()[1] == target
