"""Inferred rates yield to the thresholds of spans, and to the request metrics of their service."""

import asyncio
import random
from dataclasses import replace

import pytest

from kit.stack.head_samplers import php, python
from kit.stack.incidents import watched
from kit.stack.metrics import DELTA, T0_S, metric_request, point
from kit.stack.recording import MYSQL, Recording, http
from kit.stack.spans import T0_NS, batch, of_service
from unit.stack.derived.test_inferred_sampling import figures, get
from zerostate.stack.otlp import SpanKind

DURATION_S = 1_200


def traffic(state_of, failing_s=(), seed=0):
    """Return a request per second, of which those are exported for which `state_of` is not None."""
    rng, recording, spans = random.Random(seed), Recording(), []
    for at_s in range(DURATION_S):
        trace_id = rng.getrandbits(128)
        error = "deadlock" if at_s in failing_s else None
        state = state_of(trace_id, at_s)
        if state is not None:
            facts = http(500 if error else 200)
            top = recording.add(
                "shop GET /", at_s, trace=trace_id, error=error, facts=facts
            )
            fields = {"kind": SpanKind.CLIENT, "facts": MYSQL, "error": error}
            call = recording.add("shop call", at_s, 0.005, parent=top, **fields)
            spans += (replace(each, trace_state=state) for each in (top, call))
    return spans


def by_ratio(trace_id, _at_s):
    return "" if python(trace_id, 0.25) else None


def at_random(_trace_id, at_s):
    return None if at_s % 10 else ""


def metric(per_minute, name="http.server.request.duration", route="/", **options):
    fields = {"count": per_minute, "sum": 1, "attributes": {"http.route": route}}
    first_s = T0_NS // 10**9 - T0_S
    starts_s = range(first_s, first_s + DURATION_S, 60)
    points = [point(at_s, at_s + 60, **fields) for at_s in starts_s]
    return metric_request("histogram", points, DELTA, name=name, **options)


def views_of(spans, *views, metrics=(), **params):
    async def run():
        async with watched(batch(of_service("shop", *spans))) as stack:
            for each in metrics:
                await stack.store.metrics.write_protobuf(each)
            stack.clock.now_s = DURATION_S + 100
            return [await get(stack, each, **params) for each in views]

    return asyncio.run(run())


def sampling_gaps(body):
    return [each for each in body["gaps"] if each["kind"] == "sampling"]


@pytest.mark.parametrize("step", [{}, {"step": "7m"}])
def test_failures_that_were_kept_for_certain_are_not_scaled(step):
    failing_s, slow_s = range(0, DURATION_S, 3), range(1, DURATION_S, 30)

    def state_of(trace_id, at_s):
        is_kept = at_s in failing_s or at_s in slow_s
        return "ot=th:0" if is_kept else by_ratio(trace_id, at_s)

    spans = traffic(state_of, failing_s)
    calls = sum(1 if each.trace_state else 4 for each in spans) // 2

    views = "service-graph", "operations", "errors"
    graph, operations, groups = views_of(spans, *views, **step)

    assert calls == pytest.approx(DURATION_S, rel=0.1)
    for rows in graph["services"], graph["calls"], operations["operations"]:
        assert {figures(each) for each in rows} == {(calls, len(failing_s), True)}
    assert [each["count"] for each in groups["groups"]] == [len(failing_s)]


def test_ratio_of_an_sdk_multiplies_the_weight_of_a_later_processor():
    def state_of(trace_id, _at_s):
        return "ot=th:c" if php(trace_id, 0.25) and python(trace_id, 0.5) else None

    spans = traffic(state_of)

    [graph] = views_of(spans, "service-graph")

    assert figures(*graph["services"]) == (8 * len(spans) // 2, 0, True)


def test_ids_that_a_threshold_explains_give_no_rate():
    spans = traffic(lambda trace_id, _: "ot=th:c" if php(trace_id, 0.25) else None)

    graph, gaps = views_of(spans, "service-graph", "gaps")

    for rows in graph["services"], graph["calls"]:
        assert figures(*rows) == (4 * len(spans) // 2, 0, True)
    assert sampling_gaps(gaps) == []


def test_rate_ends_when_the_service_begins_to_record_thresholds():
    def state_of(trace_id, at_s):
        if at_s < DURATION_S // 2:
            return by_ratio(trace_id, at_s)
        return "ot=th:c" if php(trace_id, 0.25) else None

    spans = traffic(state_of)

    graph, gaps = views_of(spans, "service-graph", "gaps", first_s=DURATION_S // 2)

    recorded = sum(bool(each.trace_state) for each in spans) // 2
    for rows in graph["services"], graph["calls"]:
        assert figures(*rows) == (4 * recorded, 0, True)
    assert sampling_gaps(gaps) == []


@pytest.mark.parametrize(
    ("metrics", "weight"),
    [
        ([metric(15)], 1),
        ([metric(15, "http.server.duration")], 1),
        ([metric(60)], 4),
        ([metric(2)], 4),
        ([metric(15, resource={"deployment.environment.name": "staging"})], 4),
    ],
    ids=["refuted", "old name", "confirmed", "incomplete", "other environment"],
)
def test_rate_applies_unless_request_metrics_contradict_it(metrics, weight):
    spans = traffic(by_ratio)

    graph, gaps = views_of(spans, "service-graph", "gaps", metrics=metrics)

    for rows in graph["services"], graph["calls"]:
        assert figures(*rows) == (weight * len(spans) // 2, 0, weight != 1)
    assert len(sampling_gaps(gaps)) == (weight != 1)


def test_metrics_that_arrive_later_revise_the_weights_for_good():
    spans = traffic(by_ratio)
    half = len(spans) // 4 * 2

    async def run():
        async with watched(batch(of_service("shop", *spans[:half]))) as stack:
            stack.clock.now_s = DURATION_S + 100
            before = await get(stack, "services")
            await stack.store.metrics.write_protobuf(metric(15))
            await stack.store.write(batch(of_service("shop", *spans[half:])))
            stack.clock.now_s += 100
            await get(stack, "services")
            stack.restart()
            return before, await get(stack, "services")

    before, after = asyncio.run(run())

    assert figures(*before["services"]) == (4 * half // 2, 0, True)
    assert figures(*after["services"]) == (len(spans) // 2, 0, False)


@pytest.mark.parametrize("name", ["http.server.duration", "rpc.server.call.duration"])
def test_far_more_requests_than_spans_are_a_gap(name):
    [gaps] = views_of(traffic(at_random), "gaps", metrics=[metric(60, name)])

    [gap] = sampling_gaps(gaps)
    assert gap["text"].startswith("shop has spans for about 10 % of the requests")
    assert name in gap["text"]
    assert "tail_sampling" in gap["remedy"]


@pytest.mark.parametrize(
    ("state", "metrics"),
    [
        ("ot=th:e666", [metric(60)]),
        ("", [metric(6), metric(54, route="/healthz")]),
        ("", [metric(12)]),
    ],
    ids=["recorded", "health checks", "small difference"],
)
def test_explained_difference_from_metrics_is_no_gap(state, metrics):
    spans = traffic(lambda _, at_s: None if at_s % 10 else state)

    [gaps] = views_of(spans, "gaps", metrics=metrics)

    assert sampling_gaps(gaps) == []
