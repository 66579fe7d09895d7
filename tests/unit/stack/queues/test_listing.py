"""Tests of the lists of messages behind the figures of a queue."""

from kit.stack.queues import Messages, ask, get
from zerostate.units import NS_PER_S


def test_backlog_of_a_past_range_has_the_waits_at_its_end():
    spans = Messages().flow(range(0, 60, 10))
    spans.deliver(spans.send(70), 500)
    spans.send(90)

    async def question(analyses):
        [row] = (await get(analyses, end_s=120))["queues"]
        path = f"queues/{row['id']}/messages"
        return row, await get(analyses, path, end_s=120, figure="waiting")

    row, listed = ask(spans, 1_000, question)

    waits_s = [round(each["waitNano"] / NS_PER_S) for each in listed["messages"]]
    assert round(row["oldestNano"] / NS_PER_S) == waits_s[0] == 50
    assert len(waits_s) == row["waiting"]
