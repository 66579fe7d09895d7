"""A failed or partial response may quote deleted data, like any other."""

import asyncio

import pytest
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from kit.stack.spans import T0_NS
from zerostate.stack.api.shared_views import SharedViews
from zerostate.stack.store.capabilities.analysis import report_timeout
from zerostate.testing.clocks import FakeClock

_PATH = "/api/zs/errors"


@pytest.mark.parametrize(("version", "expected"), [(0, b"0"), (1, b"1")])
def test_timeout_is_shared_only_until_the_version_changes(version, expected):
    versions = [0]

    async def run():
        is_started, is_released = asyncio.Event(), asyncio.Event()
        bodies = iter("01")

        async def compute(_request):
            is_started.set()
            await is_released.wait()
            report_timeout()
            return Response(next(bodies))

        views = SharedViews(FakeClock(T0_NS), lambda: versions[-1], lambda: False)
        [route] = views.routes([Route(_PATH, compute)])
        scope = {"type": "http", "path": _PATH, "query_string": b"", "headers": []}
        # Tasks start in order, so the second waits for the first before this one resumes.
        tasks = [asyncio.create_task(route.endpoint(Request(scope))) for _ in range(2)]
        await is_started.wait()
        versions.append(version)
        is_released.set()
        return [each.body for each in await asyncio.gather(*tasks)]

    assert asyncio.run(run()) == [b"0", expected]
