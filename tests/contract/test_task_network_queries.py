"""Every backend totals payments and finds tasks in the same way."""

from dataclasses import replace

import pytest

from kit.stack.peers import peer
from kit.stack.spans import MS_NS, T0_NS, batch, span
from zerostate.semconv import attributes as attr
from zerostate.stack.api.native.task_network import task_search
from zerostate.stack.api.native.task_network.jobs import JobsApi, RetriedAttempts
from zerostate.stack.api.native.task_network.task_search import TaskFilter
from zerostate.stack.running import RunningSpans
from zerostate.stack.store import TraceQuery
from zerostate.stack.task_network.network import payments
from zerostate.testing import FakeClock

_END_NS = T0_NS + 60_000 * MS_NS


def _flow(number, payee, **fields):
    attributes = ((attr.TASK_ID, f"task-{number}"), (attr.PEER_ID, f"id-{payee}"))
    return span(number, 1, "payment.flow", attributes=attributes, **fields)


def _transaction(number, payee, amount, *more, attempt=0, **fields):
    attributes = (
        (attr.TASK_ID, f"task-{number}"),
        (attr.CHANNEL_ID, f"channel-{payee}"),
        (attr.PAYMENT_AMOUNT, amount),
        *more,
    )
    name = "payment.transaction"
    return span(number, 2 + attempt, name, attributes=attributes, **fields)


def _totals(query_store, *groups):
    return query_store(
        [batch(*groups)],
        lambda reader: payments.payment_totals(reader.analysis, T0_NS, _END_NS),
    )


def test_each_countersigned_payment_of_the_range_counts_once(query_store):
    alice = peer(
        "alice",
        _flow(1, "bob", start_ms=-5_000),
        _transaction(1, "bob", 100),
        _transaction(1, "bob", 100, attempt=1),
        _transaction(2, "bob", 20),  # its flow was lost
        _flow(3, "carol"),
        _transaction(3, "carol", 3),
        _transaction(4, "carol", 4_000, error=True),
        _transaction(5, "carol", 5_000, (attr.CANCELLED, True)),
        _transaction(6, "carol", 6_000, start_ms=-1),
    )
    bob = peer("bob", _flow(7, "carol"), _transaction(7, "carol", 7))

    assert _totals(query_store, alice, bob) == payments.PaymentTotals(
        paid={"id-alice": 123, "id-bob": 7}, earned={"id-bob": 120, "id-carol": 10}
    )


def test_sampled_payment_is_extrapolated_and_marked(query_store):
    sampled = replace(_transaction(1, "bob", 100), trace_state="ot=th:c")

    totals = _totals(query_store, peer("alice", _flow(1, "bob"), sampled))

    assert (totals.earned, totals.is_estimated) == ({"id-bob": 400}, True)


def test_totals_above_the_limit_are_partial(query_store, monkeypatch):
    monkeypatch.setattr(payments, "MAX_PAYMENTS", 1)
    rows = _flow(1, "bob"), _transaction(1, "bob", 5), _transaction(2, "bob", 5)

    totals = _totals(query_store, peer("alice", *rows))

    assert (totals.paid, totals.is_partial) == ({"id-alice": 5}, True)


def test_totals_without_a_payee_are_partial(query_store):
    rows = _flow(1, "bob"), _transaction(1, "bob", 5), _transaction(2, "carol", 5)

    totals = _totals(query_store, peer("alice", *rows))

    assert (totals.earned, totals.is_partial) == ({"id-bob": 5}, True)


def _task(trace, number, label, *, parent=1, error=False, executor="bob"):
    task = (attr.TASK_ID, f"task-{number}")
    run = task, (attr.TASK_LABEL, label), (attr.TASK_EXECUTOR, f"id-{executor}")
    result = (
        task,
        (attr.PEER_ID, f"id-{executor}"),
        (attr.PEER_NAME, executor.upper() + " PC"),
    )
    fields = {"start_ms": number, "error": error}
    nested = {"parent": parent} if parent else {}
    return (
        span(trace, number, "task.run", attributes=run, **nested, **fields),
        span(
            trace,
            number + 100,
            "task.result",
            parent=number,
            attributes=result,
            **fields,
        ),
    )


_TASKS = peer(
    "alice",
    *_task(0xABC1, 10, "single", parent=None, error=True),
    span(2, 1, "job.run"),
    *_task(2, 11, 'a" || .*', error=True),
    *_task(2, 12, "b", executor="carol"),
    *_task(2, 13, "c", error=True),
    *_task(2, 14, "d"),
)


def _pages(query_store, limit=10, **params):
    async def read(reader):
        pages, query = [], TraceQuery(operation="task.run", limit=limit)
        clock = FakeClock()
        retried = RetriedAttempts(JobsApi(reader, clock, RunningSpans(clock)))
        while not pages or query.after:
            matches = await task_search.find_finished(
                reader, TaskFilter.of(params), query, _END_NS, retried
            )
            pages.append([task["label"] for task in matches.tasks.values()])
            query = replace(query, after=matches.after)
        return pages

    return query_store([batch(_TASKS)], read)


@pytest.mark.parametrize(
    ("params", "labels"),
    [
        ({"state": "failed"}, ["c", 'a" || .*', "single"]),
        ({"state": "done"}, ["d", "b"]),
        ({"text": "Carol pc"}, ["b"]),
        ({"text": '" || .*'}, ['a" || .*']),
        ({"text": "abc1"}, ["single"]),
        ({"judgement": "contradicts"}, []),
    ],
)
def test_filter_selects_single_tasks_and_those_of_jobs(query_store, params, labels):
    assert _pages(query_store, **params) == [labels]


def test_pages_of_a_filter_have_each_match_once(query_store):
    assert _pages(query_store, 2, state="failed") == [["c", 'a" || .*'], ["single"]]


def test_search_continues_after_its_limit_of_candidates(query_store, monkeypatch):
    monkeypatch.setattr(task_search, "MAX_EXAMINED", 3)

    pages = _pages(query_store, judgement="unchecked")

    assert pages == [["d", "c", "b"], ['a" || .*', "single"]]
