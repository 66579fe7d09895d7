"""The endpoint to which an error is attributed."""

import asyncio

from kit.stack.incidents import watched
from kit.stack.logs import exception_record, log_request
from kit.stack.recording import MYSQL, Recording, http
from kit.stack.spans import T0_NS
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.selection.window import Window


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


def test_exception_that_is_logged_after_its_trace_counts_once():
    message = "column job.note does not exist"
    thrown = ("exception.type", "UndefinedColumn"), ("exception.message", message)
    spans = Recording().serve(
        "worker SELECT",
        (1, 20),
        kind=SpanKind.CLIENT,
        facts=MYSQL,
        error=message,
        events=[Event(T0_NS, "exception", thrown)],
    )
    # The last record has no span of its own.
    records = [
        exception_record("UndefinedColumn", message, T0_NS + at_ms * 10**6, "")
        for at_ms in (1_011, 20_011, 40_000)
    ]

    async def run():
        async with watched(spans.batch()) as stack:
            await stack.store.logs.write_protobuf(
                log_request(*records, service="worker")
            )
            window = await Window.load(stack.store.reader, (T0_NS, T0_NS + 60 * 10**9))
            return (await stack.analyses.errors.groups(window)).body["groups"]

    [group] = asyncio.run(run())

    assert (group["count"], group["precision"], group["impact"]) == (
        3,
        "exact",
        "logged",
    )


def test_lone_http_call_is_a_job_unlike_a_lone_query():
    spans = Recording()
    spans.add("cron GET", 1, kind=SpanKind.CLIENT, facts=http(500), error="")
    spans.add("worker SELECT", 1, kind=SpanKind.CLIENT, facts=MYSQL, error="lost")

    async def run():
        async with watched(spans.batch()) as stack:
            window = await Window.load(stack.store.reader, (T0_NS, T0_NS + 60 * 10**9))
            return (await stack.analyses.errors.groups(window)).body["groups"]

    impacts = {each["reportedBy"]: each["impact"] for each in asyncio.run(run())}

    assert impacts == {"cron": "job", "worker": "background"}
