"""Messages that a test places one by one, and the responses about their queues."""

import asyncio
import math

import pytest
from starlette.applications import Starlette

from kit.stack.incidents import watched
from kit.stack.recording import Recording
from kit.stack.response_schemas import checked_client
from kit.stack.spans import T0_NS
from zerostate.stack.api.native.queues import QueuesApi
from zerostate.stack.derived import follower
from zerostate.stack.otlp import Link, SpanKind
from zerostate.stack.queues import stored

FIGURES = ("sent", "done", "retried", "failed", "waiting", "unknown")


def link_to(span):
    return Link(trace_id=span.trace_id, span_id=span.span_id)


class Messages(Recording):
    """The sends of the service `shop`, and their deliveries."""

    def send(self, at_s, queue="mails", *, facts=(), name="shop send", **fields):
        facts = {"messaging.destination.name": queue, **dict(facts)}
        fields = {"kind": SpanKind.PRODUCER, **fields}
        return self.add(name, at_s, 0.002, facts=facts, **fields)

    def deliver(
        self, message, at_s, *, name="worker process", is_linked=False, **fields
    ):
        """Record a delivery that names the queue of its message."""
        queue = dict(message.attributes)["messaging.destination.name"]
        facts = {"messaging.destination.name": queue, **dict(fields.pop("facts", ()))}
        tie = {"links": [link_to(message)]} if is_linked else {"parent": message}
        fields = {"kind": SpanKind.CONSUMER, **tie, **fields}
        return self.add(name, at_s, fields.pop("time_s", 0.01), facts=facts, **fields)

    def spans_of(self, service):
        return self._groups[service, ()]

    def flow(self, times_s, wait_s=0.1, queue="mails", **fields):
        for at_s in times_s:
            self.deliver(self.send(at_s, queue), at_s + wait_s, **fields)
        return self


async def get(analyses, path="queues", first_s=0, end_s=None, **params):
    """Return a response for a range in seconds from `T0_NS`, by default up to the present."""
    params["start"] = T0_NS + first_s * 10**9
    if end_s is not None:
        params["end"] = T0_NS + end_s * 10**9
    app = Starlette(routes=QueuesApi(analyses.queues).routes())
    async with checked_client(app) as http:
        return (await http.get(f"/api/zs/{path}", params=params)).json()


def figures_of(row, names=FIGURES):
    """Return the figures of a row that are not zero. A missing one is None."""
    return {name: row.get(name) for name in names if row.get(name) != 0}


def ask(spans, now_s, question):
    async def run():
        async with watched(spans.batch(end_s=now_s)) as stack:
            stack.clock.now_s = now_s
            return await question(stack.analyses)

    # On busy cores, a day of messages does not fit into one slice of wall time.
    with pytest.MonkeyPatch.context() as patch:
        for module in (follower, stored):
            patch.setattr(module, "SLICE_S", math.inf)
        return asyncio.run(run())


def rows(spans, now_s=1_000, **params):
    body = ask(spans, now_s, lambda analyses: get(analyses, **params))
    assert body["complete"]
    return {(each["queue"], each["consumer"]): each for each in body["queues"]}


def only(spans, now_s=1_000, **params):
    [row] = rows(spans, now_s, **params).values()
    return row


def gaps_of(row):
    return [each["kind"] for each in row["gaps"]]
