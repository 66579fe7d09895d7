"""The choice of a proxy by the client of the exporters and of notifications."""

import asyncio
import os

import pytest

from zerostate.stack.pipelines.exporters import http_client
from zerostate.stack.pipelines.exporters.tls import ClientTlsSettings


@pytest.mark.parametrize(
    ("variable", "no_proxy", "is_direct"),
    [
        ("HTTP_PROXY", "127.0.0.0/8", True),
        ("HTTP_PROXY", "fd00::/8, 127.0.0.1", True),
        ("HTTP_PROXY", "*", True),
        ("HTTP_PROXY", "fd00::/8,10.0.0.0/8", False),
        ("ALL_PROXY", "", False),
        ("HTTPS_PROXY", "", True),
    ],
)
def test_proxy_is_used_unless_no_proxy_covers_the_host(
    monkeypatch, variable, no_proxy, is_direct
):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    # One local server stands in for both a remote receiver and the proxy.
    monkeypatch.setattr(http_client, "is_loopback", lambda _: False)
    requests = []

    async def serve(reader, writer):
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(b"HTTP/1.1 204 Done\r\n\r\n")
        writer.close()

    async def run():
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
            monkeypatch.setenv(variable, address)
            monkeypatch.setenv("NO_PROXY", no_proxy)
            client = http_client.HttpClient(
                f"http://{address}/hook",
                headers={},
                tls=ClientTlsSettings(),
                proxy_url="",
                timeout_s=60,
            )
            await client.post(b"", {})
            await client.aclose()

    asyncio.run(run())

    assert requests[0].startswith(b"POST /hook " if is_direct else b"POST http://")
