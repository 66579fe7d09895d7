import asyncio
from concurrent.futures import ThreadPoolExecutor
from math import inf
from threading import Event

import pytest

from zerostate.errors import QueryDeadlineError
from zerostate.stack.server.cancel_on_disconnect import LeftClients
from zerostate.stack.store.cancellation import ask_aside
from zerostate.stack.store.segments.query_timeout import TimeLimits

_SCOPE = {"type": "http", "method": "GET", "path": "/api/zs/compare"}


def test_work_ends_when_its_client_has_left():
    async def run():
        begun, left, ended = asyncio.Event(), asyncio.Event(), asyncio.Event()

        async def slow(scope, receive, send):
            assert (await receive())["type"] == "http.request"
            begun.set()
            try:
                await asyncio.Event().wait()
            finally:
                ended.set()

        async def receive():
            await left.wait()
            return {"type": "http.disconnect"}

        request = asyncio.create_task(LeftClients(slow)(_SCOPE, receive, None))
        await begun.wait()
        left.set()
        await request
        await ended.wait()

    asyncio.run(run())


def test_what_follows_an_answer_is_still_done():
    """Servers say that a client has left as soon as it has its answer."""

    async def run():
        answered, done = asyncio.Event(), []

        async def app(scope, receive, send):
            await send({"type": "http.response.body"})
            await asyncio.sleep(0)
            done.append("cleaned up")

        async def receive():
            await answered.wait()
            return {"type": "http.disconnect"}

        async def send(_message):
            answered.set()
            await asyncio.sleep(0)

        await LeftClients(app)(_SCOPE, receive, send)
        return done

    assert asyncio.run(run()) == ["cleaned up"]


def test_a_question_is_interrupted_when_nobody_waits_for_the_answer():
    limits = TimeLimits()
    begun, interrupted, refused = Event(), Event(), Event()

    def question():
        with limits.limited(interrupted.set, inf):
            begun.set()
            interrupted.wait()
        try:
            with limits.limited(interrupted.set, inf):
                pass
        except QueryDeadlineError:
            refused.set()

    async def run(threads):
        asking = asyncio.create_task(ask_aside(threads, question))
        await asyncio.to_thread(begun.wait)
        asking.cancel()
        with pytest.raises(asyncio.CancelledError):
            await asking

    with ThreadPoolExecutor(1) as threads:
        asyncio.run(run(threads))
    assert refused.is_set()
    limits.end()
