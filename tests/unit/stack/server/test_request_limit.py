import asyncio

import httpx
from starlette.responses import PlainTextResponse

from zerostate.stack.server.request_limit import RequestLimit


def test_requests_beyond_the_limit_are_asked_to_come_back():
    async def run():
        reached, go_on = asyncio.Event(), asyncio.Event()

        async def slow(scope, receive, send):
            reached.set()
            await go_on.wait()
            await PlainTextResponse("done")(scope, receive, send)

        transport = httpx.ASGITransport(app=RequestLimit(slow, 1))
        async with httpx.AsyncClient(
            transport=transport, base_url="http://a"
        ) as client:
            first = asyncio.create_task(client.get("/"))
            await reached.wait()
            refused = await client.get("/")
            go_on.set()
            return await first, refused, await client.get("/")

    first, refused, later = asyncio.run(run())

    assert (first.text, later.text) == ("done", "done")
    assert refused.status_code == 503
    assert refused.headers["retry-after"] == "1"
