"""Summaries that were made with an earlier model of a request."""

import asyncio

import pytest

from kit.stack.incidents import expire, seconds, watched
from kit.stack.recording import Recording, http
from zerostate.stack.incidents import summariser
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.reading.columns.requests import RequestColumns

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


def _upgrade_without_spans(add_request, interval_s=4):
    """Return the incidents before and after an upgrade that finds only summaries.

    `add_request` records the request of a time as the version of that time reads it.
    """
    spans = Recording()
    end_s = 2 * _UPGRADE_S
    requests = {at: add_request(spans, at) for at in range(0, end_s, interval_s)}
    expired = [each.trace_id for at, each in requests.items() if at < _UPGRADE_S]

    async def run():
        async with watched(spans.batch(end_s=_UPGRADE_S)) as stack:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(summariser, "_REVISION", 0)
                before = await stack.incidents(_UPGRADE_S)
                await expire(stack, expired)
            stack.restart()
            await stack.incidents(_UPGRADE_S)
            # What the upgrade has marked must survive a restart.
            stack.restart()
            await stack.store.write(spans.batch(first_s=_UPGRADE_S))
            return before, await stack.incidents(end_s)

    return asyncio.run(run())


@pytest.mark.parametrize(
    ("status", "outage_s"),
    [(500, ()), (403, ()), (500, range(2_800, 2_900)), (500, range(3_200, 3_400))],
    ids=["failures", "rejections", "earlier outage", "later outage"],
)
def test_outcomes_that_obsolete_summaries_omit_are_not_new(status, outage_s):
    def add_request(spans, at):
        own = status if at >= _UPGRADE_S and at % 16 == 0 else 200
        return spans.add("api GET /", at, facts=http(500 if at in outage_s else own))

    before, after = _upgrade_without_spans(add_request)

    assert [seconds(each["startTimeUnixNano"]) for each in after] == list(outage_s[:1])
    assert {each["id"] for each in before} <= {each["id"] for each in after}


@pytest.mark.parametrize(
    ("names", "effects"),
    [("a", []), ("abc", []), ("", ["silent"])],
    ids=["renamed", "split", "stopped"],
)
def test_obsolete_operation_has_stopped_only_without_a_successor(names, effects):
    def add_request(spans, at):
        run, offset_s = divmod(at, 300)
        if not offset_s and at < _UPGRADE_S:
            return spans.query("api request", at, kind=SpanKind.INTERNAL)
        if not offset_s and names:
            return spans.query(f"api GET /{names[run % len(names)]}", at)
        return spans.add("api GET /", at)

    _, after = _upgrade_without_spans(add_request, interval_s=10)

    assert [each["effect"] for each in after] == effects
