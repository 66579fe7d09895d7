"""Attempts whose retries follow later than the margin with which spans are read."""

import asyncio
from math import inf

import pytest
from starlette.applications import Starlette

from kit.stack.incidents import erase, watched
from kit.stack.queues import Messages, link_to
from kit.stack.response_schemas import checked_client
from kit.stack.spans import T0_NS
from kit.stack.views import count_matches, view_of
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import SpanKind

HOUR_S = 3_600


def retried(times_s, delay_s, errors=("boom", None), spans=None, **fields):
    """Record a message at each time, with a delivery for each of `errors`."""
    spans = spans or Messages()
    for at_s in times_s:
        message = spans.send(at_s)
        for number, error in enumerate(errors):
            spans.deliver(message, at_s + 0.1 + number * delay_s, error=error, **fields)
    return spans


async def get(stack, view, first_s=0, end_s=None, **params):
    reader, logs = stack.store.reader, stack.store.logs
    routes = query_routes(reader, stack.clock, logs=logs, analyses=stack.analyses)
    params["start"] = T0_NS + first_s * 10**9
    params["end"] = T0_NS + (end_s or stack.clock.now_s) * 10**9
    async with checked_client(Starlette(routes=routes)) as client:
        response = await client.get(f"/api/zs/{view}", params=params)
    assert response.is_success, response.text
    return response.json()


async def settle(stack, now_s):
    stack.clock.now_s = now_s
    analyses = stack.analyses
    for each in (analyses.evaluator, analyses.requests, analyses.queues):
        assert await each.catch_up(inf)
    # A round or a view takes only as many steps as its time allows.
    present, _ = await analyses.queues.present(waits=True)
    assert analyses.queues.ledger.settle(present.slot)


def view(spans, now_s, name, *bounds_s, **params):
    async def run():
        async with watched(spans.batch(end_s=now_s)) as stack:
            await settle(stack, now_s)
            return await get(stack, name, *bounds_s, **params)

    return asyncio.run(run())


def totals(figures):
    return figures["calls"], figures["errors"], figures.get("retries", {}).get("calls")


def counts(graph):
    """Return the requests, failures and retries of the worker, with which its edge must agree."""
    [service] = [each for each in graph["services"] if each["service"] == "worker"]
    [edge] = [each for each in graph["calls"] if each["connection"] == "consume"]
    assert (edge["calls"], edge["errors"]) == (service["calls"], service["errors"])
    return totals(service)


@pytest.mark.parametrize("is_linked", [False, True])
@pytest.mark.parametrize(
    ("delay_s", "now_s"), [(30, 200), (30, HOUR_S), (900, 1_100), (900, 3 * HOUR_S)]
)
def test_attempt_with_a_late_retry_is_no_request(delay_s, now_s, is_linked):
    spans = retried(range(100), delay_s, is_linked=is_linked)

    assert counts(view(spans, now_s, "service-graph")) == (100, 0, 100)


def test_last_failed_attempt_counts_once_beside_quick_and_late_retries():
    spans = retried(range(10), 400, ["boom"] * 3)
    retried(range(20), 1, spans=spans)

    assert counts(view(spans, HOUR_S, "service-graph")) == (30, 10, 40)


def test_delivery_with_an_id_is_repeated_without_a_failure():
    spans = retried([0], 30, [None, None], facts={"messaging.message.id": "m1"})

    assert counts(view(spans, HOUR_S, "service-graph")) == (1, 0, 1)


def test_delivery_that_was_recorded_as_a_client_span_is_repeated():
    facts = {"messaging.operation": "process"}
    spans = retried(range(10), 30, kind=SpanKind.CLIENT, facts=facts)

    body = view(spans, HOUR_S, "durations", service="worker")

    assert totals(body) == (10, 0, 10)


def test_batch_is_a_retry_in_the_share_of_its_repeated_messages():
    spans = Messages()
    sent = [spans.send(at_s) for at_s in range(4)]
    spans.deliver(sent[0], 5, is_linked=True, links=map(link_to, sent), error="boom")
    spans.deliver(sent[0], 65, is_linked=True, links=map(link_to, sent[:3]))

    assert counts(view(spans, HOUR_S, "service-graph")) == (4, 1, 3)


@pytest.mark.parametrize("now_s", [1_100, 3 * HOUR_S])
@pytest.mark.parametrize(("first_s", "retries"), [(0, 60), (45, 15)])
def test_range_without_the_retries_moves_only_its_own_attempts(now_s, first_s, retries):
    spans = retried(range(100), 900)
    retried(range(50, 55), 0, ["boom"], spans)

    graph = view(spans, now_s, "service-graph", first_s, 60)

    assert counts(graph) == (5, 5, retries)


def test_retry_moves_only_the_attempts_of_its_operation():
    spans = retried(range(10), 30, name="worker mail")
    retried(range(5), 0, ["boom"], spans, name="worker print")

    body = view(spans, HOUR_S, "endpoints", service="worker")

    found = {e["operation"]: (e["calls"], e["errors"]) for e in body["operations"]}
    assert found == {"mail": (10, 0), "print": (5, 5)}


def test_long_steps_have_the_attempts_that_started_in_them():
    spans = retried(range(3_000, 48 * HOUR_S, HOUR_S), 900)
    retried([30 * HOUR_S], 0, ["boom"], spans)

    body = view(spans, 72 * HOUR_S, "services", step="6h")

    [worker] = (each for each in body["services"] if each["service"] == "worker")
    assert totals(worker) == (49, 1, 48)
    assert [each["calls"] for each in worker["points"] if each["errors"]] == [7]


@pytest.mark.parametrize("is_reversed", [False, True])
def test_attempts_are_matched_in_any_order_of_arrival(is_reversed):
    spans = retried(range(10), 900)
    batches = [spans.batch(end_s=600), spans.batch(first_s=600)]

    async def run():
        async with watched() as stack:
            for each in reversed(batches) if is_reversed else batches:
                await stack.store.write(each)
                await settle(stack, HOUR_S)
                graph = await get(stack, "service-graph")
            return graph

    assert counts(asyncio.run(run())) == (10, 0, 10)


def test_attempt_is_a_request_again_once_its_retry_is_deleted():
    spans = retried([0], 900, is_linked=True)
    _, retry = spans.spans_of("worker")

    async def run():
        async with watched(spans.batch()) as stack:
            await settle(stack, HOUR_S)
            before = await get(stack, "service-graph")
            await erase(stack, [retry.trace_id])
            await stack.analyses.erase_deleted(erases_history=False)
            return counts(before), counts(await get(stack, "service-graph"))

    assert asyncio.run(run()) == ((1, 0, 1), (1, 1, None))


@pytest.mark.parametrize("delay_s", [30, 900])
def test_searches_and_errors_find_a_late_retry_in_the_same_trace(delay_s):
    spans = retried(range(10), delay_s)

    [group] = view_of(spans, "errors")["groups"]

    assert (group["count"], group["impact"]) == (10, "retried")
    assert count_matches(spans, "{ work:kind = retry }") == 10
    assert count_matches(spans, "{ work:kind = request && work:outcome = failed }") == 0


def test_stored_error_notices_a_retry_that_arrives_in_the_next_slot():
    spans = retried([580], 30)

    async def run():
        async with watched() as stack:
            for first_s, end_s in ((0, 590), (590, 620)):
                await stack.store.write(spans.batch(first_s, end_s))
                await settle(stack, end_s)
                [group] = (await get(stack, "errors"))["groups"]
            return group["impact"]

    assert asyncio.run(run()) == "retried"


def test_retries_of_another_environment_move_nothing():
    spans = Messages()
    for name, errors in (("a", ["boom", None]), ("b", ["boom"])):
        resource = {"deployment.environment.name": name}
        for at_s in range(10):
            message = spans.send(at_s, resource=resource)
            for number, error in enumerate(errors):
                start_s = at_s + 0.1 + 30 * number
                spans.deliver(message, start_s, error=error, resource=resource)

    graph = view(spans, HOUR_S, "service-graph", environment="b")

    assert counts(graph) == (10, 10, None)


def test_repeated_batch_of_one_send_is_a_retry_for_each_message():
    spans = Messages()
    message = spans.send(0, facts={"messaging.batch.message_count": 4})
    links = [link_to(message)] * 4
    for at_s, error in ((5, "boom"), (65, None)):
        spans.deliver(message, at_s, is_linked=True, links=links, error=error)

    assert counts(view(spans, HOUR_S, "service-graph")) == (4, 0, 4)
