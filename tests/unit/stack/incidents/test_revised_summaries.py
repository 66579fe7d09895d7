"""Summaries that were made with an earlier model of a request."""

import asyncio

import pytest

from kit.stack.incidents import expire, watched
from kit.stack.recording import Recording
from zerostate.stack.incidents import summariser
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.incidents.measure.requests import RequestColumns

_UPGRADE_S = 3_000
_END_S = 3_600


def _graphql(outage_s):
    """Return traffic in which every fifth operation fails, and its traces by time."""
    spans = Recording()
    traces = {}
    for at in range(0, _END_S, 2):
        request = spans.add(
            "api POST /graphql", at, error="down" if at in outage_s else None
        )
        spans.add(
            "api mutation Login",
            at,
            parent=request,
            kind=SpanKind.INTERNAL,
            facts={"graphql.operation.type": "mutation"},
            error=None if at % 10 else "wrong password",
        )
        traces[at] = request.trace_id
    return spans, traces


@pytest.mark.parametrize(
    ("outage_s", "expired_s"),
    [(range(0), 0), (range(0), 600), (range(1_200, 1_300), 0)],
    ids=["healthy", "partly expired", "earlier outage"],
)
def test_upgrade_leaves_the_incidents_unchanged(outage_s, expired_s):
    spans, traces = _graphql(outage_s)

    async def run():
        async with watched(spans.batch(end_s=_UPGRADE_S)) as stack:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(summariser, "_REVISION", 0)
                patch.setattr(RequestColumns, "refined", lambda self: self._spans)
                await stack.incidents(_UPGRADE_S - 600)
                await expire(stack, [traces[at] for at in range(0, expired_s, 2)])
                before = await stack.incidents(_UPGRADE_S)
            stack.restart()
            await stack.store.write(spans.batch(first_s=_UPGRADE_S))
            return before, await stack.incidents(_END_S)

    before, after = asyncio.run(run())

    assert len(before) == bool(outage_s)
    assert [(each["id"], each["summary"]) for each in after] == [
        (each["id"], each["summary"]) for each in before
    ]
