"""The figures of queues whose producers and consumers keep failed work that was not sampled."""

import pytest

from kit.stack.partial_traces import KEPT, PARTIAL, SAMPLED
from kit.stack.queues import Messages, ask, figures_of, gaps_of, get, only, rows


def _healthy():
    return Messages().flow(range(0, 200, 10))


def test_send_of_a_partial_trace_is_neither_waiting_nor_unknown():
    spans = _healthy()
    for at_s in (95, 300, 310):
        spans.send(at_s, trace_state=PARTIAL)

    row = only(spans)

    assert figures_of(row) == {"sent": 23, "done": 20}
    assert (gaps_of(row), row["estimated"]) == ([], True)


def _kept_sends(spans):
    """Send 100 messages from slow requests, and return the ten whose traces are sampled."""
    states = [KEPT, *[PARTIAL] * 9] * 10
    return [spans.send(200 + n, trace_state=e) for n, e in enumerate(states)][::10]


def test_backlog_counts_the_sends_of_partial_traces_behind_a_waiting_message():
    spans = _healthy()
    _kept_sends(spans)

    row = only(spans)

    assert (row["waiting"], row["estimated"]) == (100, True)


def test_sends_of_partial_traces_leave_the_backlog_with_their_predecessors():
    spans = _healthy()
    for message in _kept_sends(spans)[:4]:
        spans.deliver(message, 400, trace_state="ot=th:e")

    assert only(spans)["waiting"] == 60


def test_failed_delivery_of_a_partial_trace_has_no_untraced_send():
    spans = _healthy()
    for at_s in range(5, 100, 10):
        message = spans.send(at_s, trace_state=PARTIAL, is_exported=False)
        spans.deliver(message, at_s + 1, error="broken")

    row = only(spans)

    assert figures_of(row) == {"sent": 20, "done": 20, "failed": 10}
    assert (row["untracedSends"], gaps_of(row)) == (0, [])


def test_retry_that_a_partial_trace_omits_is_not_waiting():
    spans = _healthy()
    message = spans.send(300, trace_state=PARTIAL, is_exported=False)
    spans.deliver(message, 301, error="broken", facts={"celery.state": "RETRY"})

    assert figures_of(only(spans)) == {"sent": 20, "done": 20}


def test_wait_of_a_kept_delivery_has_the_weight_of_its_sampled_send():
    spans = Messages()
    for at_s in range(0, 100, 10):
        spans.deliver(spans.send(at_s, weight=8), at_s + 0.1)
    for at_s in range(100, 300, 10):
        message = spans.send(at_s, weight=8)
        spans.deliver(message, at_s + 5, error="broken", trace_state="ot=th:0")

    row = only(spans)

    assert row["failed"] == 20
    assert row["waitP50Nano"] > 4 * 10**9


def test_send_of_a_partial_trace_does_not_wait_behind_another_queue():
    spans = _healthy().flow(range(0, 200, 10), queue="texts")
    # By now the healthy messages are closed, so each partial send is the first of its queue.
    for queue in ("mails", "texts"):
        spans.send(1_250, queue, trace_state=PARTIAL)
        spans.send(1_300, queue)

    assert [row["waiting"] for row in rows(spans, 1_400).values()] == [1, 1]


def test_send_of_a_partial_trace_does_not_wait_before_it_is_due():
    spans = _healthy()
    spans.send(300)
    spans.send(310, trace_state=PARTIAL, facts={"celery.countdown": 7_200})

    async def sent(analyses):
        [row] = (await get(analyses))["queues"]
        return (await get(analyses, f"queues/{row['id']}/messages"))["messages"]

    states = [each["state"] for each in ask(spans, 1_000, sent)]

    assert (len(states), states.count("waiting")) == (22, 1)


async def _history(analyses):
    [row] = (await get(analyses))["queues"]
    return await get(analyses, f"queues/{row['id']}")


@pytest.mark.parametrize("now_s", [1_000, 6_000])
def test_past_backlog_of_kept_sends_has_its_size_after_the_deliveries(now_s):
    spans = _healthy()
    for message in _kept_sends(spans):
        spans.deliver(message, 600, trace_state=SAMPLED)

    points = ask(spans, now_s, _history)["points"]

    assert max(round(each["waiting"]) for each in points) == 100


def test_send_of_a_partial_trace_waits_only_in_a_stalled_partition():
    spans = Messages()
    for number in range(400):
        facts = {"messaging.destination.partition.id": str(number % 2)}
        is_sampled = number % 11 == 0
        state = KEPT if is_sampled else PARTIAL
        message = spans.send(number, facts=facts, trace_state=state)
        if is_sampled and (number % 2 or number < 198):
            spans.deliver(message, number + 0.1, facts=facts, trace_state=SAMPLED)

    partitions = ask(spans, 420, _history)["partitions"]

    assert sorted(each["total"]["waiting"] for each in partitions) == [0, 101]


def test_late_failure_of_a_partial_trace_has_its_wait():
    spans = Messages().flow(range(0, 1_500, 10))
    for at_s in range(201, 301, 10):
        spans.deliver(spans.send(at_s, trace_state=PARTIAL), at_s + 900, error="broken")

    assert only(spans, 2_000)["waitP95Nano"] > 800 * 10**9
