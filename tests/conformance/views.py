"""The query API of an in-process stack that holds a period of a recording."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from math import inf

import httpx
from starlette.applications import Starlette

from benchmarks.accuracy.virtual_stack import KEEP_S
from conformance.recorded import Period, Recorded
from conformance.setups import SERVICE
from kit.stack.incidents import watched
from kit.stack.response_schemas import checked_client
from kit.stack.spans import T0_NS
from zerostate.stack.api.native.logs import LogsApi
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import decode_json
from zerostate.stack.otlp.json_codec.log_json import logs_from_json
from zerostate.units import NS_PER_S

AGE_S = 900
"""The time from the end of the period to the queries, so that all results are final."""
MAX_SPANS = 1_000


class Views:
    def __init__(self, client: httpx.AsyncClient) -> None:
        self._client = client

    async def get(self, view: str, **parameters: object) -> dict:
        parameters = {"since": "1h", **parameters}
        response = await self._client.get(f"/api/zs/{view}", params=parameters)
        assert response.is_success, f"{view}: {response.text}"
        return response.json()

    async def gaps(self) -> frozenset[str]:
        """Return the kinds of the application's gaps."""
        body = await self.get("gaps", service=SERVICE)
        return frozenset(gap["kind"] for gap in body["gaps"])

    async def count_traces(self, traceql: str) -> int:
        query = {"query.traceql": traceql, "query.searchDepth": MAX_SPANS}
        body = await self.get("spans", **query)
        return len(
            {
                span["traceId"]
                for resource in body["result"]["resourceSpans"]
                for scope in resource["scopeSpans"]
                for span in scope["spans"]
            }
        )


@asynccontextmanager
async def views_of(recorded: Recorded, period: Period) -> AsyncIterator[Views]:
    async with watched(keep_s=KEEP_S) as stack:
        store, clock = stack.store, stack.clock
        clock.now_s = round(period.end_s + AGE_S - T0_NS / NS_PER_S)
        for export in recorded.exports(period):
            body = json.dumps(export).encode()
            if "resourceLogs" in export:
                await store.logs.write_protobuf(logs_from_json(body, 0))
            else:
                await store.write(decode_json(body).batch)
        evaluator = stack.analyses.evaluator
        assert await evaluator.catch_up(inf), evaluator.health.problem
        routes = [
            *LogsApi(store.logs, store.reader, clock).routes(),
            *query_routes(
                store.reader, clock, logs=store.logs, analyses=stack.analyses
            ),
        ]
        async with checked_client(Starlette(routes=routes)) as client:
            yield Views(client)
