"""The example recording causes no notifications."""

import asyncio
from contextlib import closing

import pytest

from kit.stack.alerts import Stack
from kit.stack.notifier import notifier
from kit.stack.spans import T0_NS, batch, of_service, span
from kit.stack.temp_store import temporary_store
from kit.stack.traffic import during, traffic
from zerostate.cli.trace.example_import import as_example
from zerostate.stack.alerts.without_example import without_example
from zerostate.stack.store import SeriesQuery
from zerostate.stack.trace_files import Portion
from zerostate.stack.traceql import parse


def marked(spans):
    return as_example(Portion("", spans)).batch


@pytest.mark.parametrize("is_example", [False, True])
def test_incidents_and_errors_of_the_example_are_not_notified(tmp_path, is_example):
    async def run():
        async with notifier(tmp_path) as stack:
            await stack.tick(120)
            spans = traffic(during(60, 999, query_fails=True), length_s=120, rate=1)
            await stack.store.write(marked(spans) if is_example else spans)
            for _ in range(8):
                await stack.tick(60)
                stack.restart()
            return stack.messages

    assert bool(asyncio.run(run())) is not is_example


@pytest.mark.parametrize(
    "spans",
    [
        "{ }",
        '{ name = "child" || name = "root" }',
        "{ } | count() > 0",
        '{ name = "root" } &> { }',
    ],
)
def test_rules_count_all_spans_but_those_of_the_example(spans):
    def trace(number, resource=()):
        pair = span(number, 1, "root"), span(number, 2, "child", parent=1)
        return batch(of_service("web", *pair, resource=resource))

    real = trace(1), trace(2, (("deployment.environment.name", "production"),))
    query = SeriesQuery(
        metrics=parse(f"{spans} | count_over_time()").root,
        start_ns=T0_NS,
        end_ns=T0_NS + 10**10,
        step_ns=10**10,
    )

    with temporary_store(*real, marked(trace(3))) as store:
        [series] = asyncio.run(without_example(store.reader).series(query)).series

    assert series.values == (4,)


def test_alerting_queries_without_the_example(tmp_path):
    queries = []

    with closing(Stack(tmp_path)) as stack:
        original = stack.reader.series
        stack.reader.series = lambda query: queries.append(query) or original(query)
        stack.evaluate()

    assert "zerostate-example" in repr(queries)
