"""The webhook client against a real socket."""

import asyncio

import pytest

from zerostate.stack.alerts.webhook import DeliveryError, UnreachableError, Webhook


def _post(response: bytes, *, user: str = "", text: str = "") -> bytes:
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
        webhook = Webhook()
        try:
            await webhook.post(f"http://{user}127.0.0.1:{port}/secret", {"text": text})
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
        (b"HTTP/1.1 302 There\r\nLocation: /other\r\n\r\n", DeliveryError),
        (b"HTTP/1.1 503 Busy\r\n\r\n", UnreachableError),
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
