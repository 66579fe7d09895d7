"""Tests of the waits of messages, and of consumers that stop or are not recorded."""

import numpy as np
import pytest

from kit.stack.incidents import brief, briefs, causes, incidents_of
from kit.stack.recording import JOBS, Recording
from kit.stack.traffic import START_S, stored_spans
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.model.span_records import columns_of
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.forest import charges_of
from zerostate.trace_analysis.incidents.measure.messages import with_queue_cells
from zerostate.trace_analysis.incidents.measure.scales import MAX_LEVEL
from zerostate.trace_analysis.incidents.measure.summaries import Summary, summarise
from zerostate.trace_analysis.reading.columns.backlogs import known_partitions


def _until_300(at):
    return [0.01] if at < 300 else []


def _queue(waits_of, end_s=400, job_s=0.01):
    """Send a message every 2 s, which is delivered after each of `waits_of(at_s)`."""
    spans = Recording()
    for at in range(0, end_s, 2):
        top = spans.add("web POST", at)
        sent = spans.add(
            "web send", at, 0.001, parent=top, kind=SpanKind.PRODUCER, facts=JOBS
        )
        for wait_s in waits_of(at):
            fields = {"parent": sent, "kind": SpanKind.CONSUMER}
            spans.add("worker job", at + 0.001 + wait_s, job_s, **fields)
    return spans


@pytest.mark.parametrize(
    ("wait_s", "expected"), [(0.8, []), (3, [("jobs", "recovered", 200, 301, 50, 0)])]
)
def test_queue_absorbs_waits_below_a_second(wait_s, expected):
    spans = _queue(lambda at: [wait_s if 200 <= at < 300 else 0.01])

    assert briefs(spans.incidents(400)) == expected


def test_redelivery_does_not_lengthen_a_wait():
    assert _queue(lambda at: [0.01, 20] if at >= 200 else [0.01]).incidents(430) == []


def test_queue_without_a_traced_consumer_is_no_incident():
    assert _queue(lambda _: [], 900).incidents(900) == []


def test_messages_before_a_consumed_one_were_only_not_recorded():
    spans = _queue(lambda at: [] if 200 <= at < 300 else [0.01])

    assert spans.incidents(400) == []


def test_consumer_that_was_mostly_not_recorded_has_not_stopped():
    spans = _queue(lambda at: [0.01] if at < 300 and at % 8 == 0 else [])

    assert spans.incidents(400) == []


def test_consumer_of_unknown_messages_has_not_stopped():
    spans = _queue(lambda at: [0.01] if at < 300 else [])
    for at in range(300, 400, 10):
        sent = spans.add("web send", at, is_exported=False)
        spans.add("worker job", at, parent=sent, kind=SpanKind.CONSUMER)

    assert spans.incidents(400) == []


def test_jobs_that_are_still_running_are_not_overdue():
    assert _queue(lambda _: [0.01], job_s=60).incidents(400) == []


@pytest.mark.parametrize("ahead_s", [(), [450]], ids=["alone", "clock ahead"])
def test_stopped_consumer_counts_its_messages(ahead_s):
    spans = _queue(_until_300).serve("browser click", ahead_s)

    [incident] = incidents_of(spans.batch(), now_s=400)

    assert brief(incident) == ("worker", "ongoing", 300, None, 46, 0)
    assert incident["summary"].startswith("46 messages were delayed.")
    assert ": it consumed nothing from the queue jobs." in incident["summary"]


def test_stopped_consumer_recovers_when_it_has_drained_its_backlog():
    def waits_of(at):
        return [max(0.01, 900 + (at - 300) / 100 - at) if at >= 300 else 0.01]

    [incident] = _queue(waits_of, 1_100).incidents(1_100)

    found = brief(incident)
    assert (found.status, found.start_s) == ("recovered", 300)
    assert found.end_s == pytest.approx(906, abs=3)
    assert set(causes(incident)) == {"worker", "jobs"}


def _cells(spans, end_s, step_s):
    """Return the queue's cells for one step, in which five messages are sent."""
    charges = charges_of(columns_of(stored_spans(spans.batch(end_s=end_s))))
    minutes = with_queue_cells(dict(summarise(charges).split(60)), START_S + end_s)
    summary = Summary.join(list(minutes.values()))
    cells = summary.cells[summary.has_signal(Signal.QUEUE)[summary.cells["series"]]]
    return cells[(cells["start_s"] - START_S) // 10 == step_s // 10]


def _with_strays(spans):
    sent = spans.add("web send", 310, is_exported=False)
    spans.add("worker job", 310, parent=sent, kind=SpanKind.CONSUMER)
    return spans


@pytest.mark.parametrize(
    ("spans", "end_s", "wait_s"),
    [
        (_queue(lambda _: [3]), 400, 3),
        (_queue(lambda _: [20, 3]), 400, 3),
        (_queue(lambda _: [-3]), 400, 0),
        (_queue(_until_300), 400, 94),
        (_queue(_until_300, 700), 700, 178),
        (_queue(lambda at: [0.01 if at < 300 else 200], 700), 700, 178),
        (_queue(lambda at: [] if 300 <= at < 350 else [0.01]), 400, None),
        (_queue(lambda at: _until_300(at) if at % 8 == 2 else []), 400, None),
        (_with_strays(_queue(_until_300)), 400, None),
        (_queue(_until_300, job_s=30), 400, None),
    ],
    ids=[
        *("consumed", "redelivered", "skew", "overdue", "limit", "consumed too late"),
        *("overtaken", "mostly unrecorded", "sampled separately", "long jobs"),
    ],
)
def test_unconsumed_message_has_a_wait_only_if_it_is_overdue(spans, end_s, wait_s):
    cells = _cells(spans, end_s, 300)

    assert cells["count"].sum() == 5
    assert set(cells["is_timed"]) == {wait_s is not None}
    mean_s = np.average(cells["time_s"], weights=cells["count"])
    assert mean_s == pytest.approx(wait_s or 0, abs=2.1)


@pytest.mark.parametrize("first_s", [600, 300])
def test_message_without_a_delivery_keeps_a_change_open(first_s):
    spans = _queue(lambda at: [] if first_s <= at < 750 else [0.01], 800)

    [cell] = _cells(spans, 800, 700)

    assert (cell["is_timed"], cell["level"]) == (0, MAX_LEVEL)


def test_backlog_ends_although_some_deliveries_are_never_recorded():
    def waits_of(at):
        return [] if at % 6 == 0 else [20 if 300 <= at < 400 else 0.01]

    [incident] = _queue(waits_of, 900).incidents(900)

    assert brief(incident).status == "recovered"
    assert brief(incident).end_s == pytest.approx(420, abs=15)


def _topic(is_consumed, end_s, partitions=4, *, is_recorded=False):
    """Send two messages per second, to each partition in turn."""
    spans = Recording()
    for number in range(2 * end_s):
        at, partition = number / 2, number % partitions
        facts = {"messaging.destination.partition.id": str(partition)}
        fields = {
            "kind": SpanKind.PRODUCER,
            "facts": JOBS | (facts if is_recorded else {}),
        }
        sent = spans.add(
            "web send", at, 0.001, parent=spans.add("web POST", at), **fields
        )
        if is_consumed(at, partition):
            fields = {"parent": sent, "kind": SpanKind.CONSUMER, "facts": facts}
            spans.add("worker job", at + 0.01, 0.01, **fields)
    return spans


@pytest.mark.parametrize("is_recorded", [False, True])
@pytest.mark.parametrize("end_s", [340, 1_500])
def test_stalled_partition_is_an_incident_while_it_lasts(end_s, is_recorded):
    spans = _topic(lambda at, n: at < 300 or n > 0, end_s, is_recorded=is_recorded)

    [incident] = spans.incidents(end_s)

    assert brief(incident)[1:4] == ("ongoing", 300, None)


@pytest.mark.parametrize("end_s", [445, 560])
def test_quiet_partition_does_not_turn_lost_deliveries_into_a_backlog(end_s):
    spans = _topic(lambda at, _: not 400 <= at < 420, end_s, partitions=100)

    assert spans.incidents(end_s) == []


def test_consumer_without_messages_is_not_silent():
    spans = _queue(lambda _: [0.01], 300).serve("web POST", range(300, 500, 2))

    assert spans.incidents(500) == []


def test_partition_of_a_send_counts_although_its_job_records_none():
    sends, jobs = (
        np.array(each, [("partition", "i2")]) for each in ([3, -1, -1], [-1, 2, 7])
    )

    partitions = known_partitions(sends, jobs, np.array([True, True, False]))

    assert partitions.tolist() == [3, 2, -1]
