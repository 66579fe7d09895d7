"""The endpoint to which an error is attributed."""

import asyncio

from kit.stack.incidents import watched
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from zerostate.stack.otlp import SpanKind
from zerostate.stack.selection.trace_sample import Window


def test_operation_takes_precedence_over_the_route_of_a_gateway():
    spans = Recording()
    gateway = spans.add("gateway POST /*", 1)
    call = spans.add("gateway POST", 1, parent=gateway, kind=SpanKind.CLIENT)
    spans.add(
        "api mutation Pay",
        1,
        parent=spans.add("api POST /graphql", 1, parent=call),
        kind=SpanKind.INTERNAL,
        facts={"graphql.operation.type": "mutation"},
        error="out of stock",
    )

    async def run():
        async with watched(spans.batch()) as stack:
            window = await Window.load(stack.store.reader, (T0_NS, T0_NS + 60 * 10**9))
            return (await stack.analyses.errors.groups(window)).body["groups"]

    [group] = asyncio.run(run())

    assert group["impact"] == "request"
    assert group["endpoints"] == [
        {"service": "api", "name": "mutation Pay", "count": 1}
    ]
