import asyncio

import httpx
from starlette.responses import PlainTextResponse

from zerostate.stack.server.request_limit import RequestLimit


def test_request_over_limit_gets_503_with_retry_after():
    async def run():
        reached, release = asyncio.Event(), asyncio.Event()

        async def slow(scope, receive, send):
            reached.set()
            await release.wait()
            await PlainTextResponse("done")(scope, receive, send)

        transport = httpx.ASGITransport(app=RequestLimit(slow, 1))
        async with httpx.AsyncClient(
            transport=transport, base_url="http://a"
        ) as client:
            first = asyncio.create_task(client.get("/"))
            await reached.wait()
            rejected = await client.get("/")
            release.set()
            return await first, rejected, await client.get("/")

    first, rejected, later = asyncio.run(run())

    assert (first.text, later.text) == ("done", "done")
    assert rejected.status_code == 503
    assert rejected.headers["retry-after"] == "1"
