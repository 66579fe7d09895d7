"""The responses of the stack's views for the spans of a `Recording`."""

import asyncio
from contextlib import asynccontextmanager
from math import inf

from starlette.applications import Starlette

from kit.stack.incidents import watched
from kit.stack.response_schemas import checked_client
from kit.stack.spans import T0_NS
from zerostate.stack.api.routes import query_routes

_END_S = 1_200


@asynccontextmanager
async def views_of(recording):
    """Yield a function that returns the body of a view, once all spans are evaluated."""
    async with watched(recording.batch()) as stack:
        stack.clock.now_s = _END_S
        assert await stack.analyses.evaluator.catch_up(inf)
        routes = query_routes(
            stack.store.reader,
            stack.clock,
            logs=stack.store.logs,
            analyses=stack.analyses,
        )
        async with checked_client(Starlette(routes=routes)) as client:

            async def get(view, **params):
                times = {"start": T0_NS, "end": T0_NS + _END_S * 10**9}
                response = await client.get(f"/api/zs/{view}", params=times | params)
                assert response.is_success, response.text
                return response.json()

            yield get


def view_of(recording, view, **params):
    async def run():
        async with views_of(recording) as get:
            return await get(view, **params)

    return asyncio.run(run())


def count_matches(recording, traceql):
    """Return the number of spans that a query finds."""
    body = view_of(recording, "spans", **{"query.traceql": traceql})
    resources = body["result"].get("resourceSpans", [])
    return sum(len(e["spans"]) for each in resources for e in each["scopeSpans"])
