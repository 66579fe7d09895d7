"""The time that messages wait in queues, found by matching producers and consumers across minutes."""

from collections.abc import Mapping
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.due_times import scheduled_delays_s
from zerostate.trace_analysis.incidents.measure.overdue import Sent, overdue
from zerostate.trace_analysis.incidents.measure.scales import MAX_LEVEL, WAIT
from zerostate.trace_analysis.incidents.measure.summaries import (
    CELL,
    DUE,
    MESSAGE,
    Summary,
    last_starts_s,
    merge_cells,
)
from zerostate.trace_analysis.incidents.shared.thresholds import EXPORT_DELAY_S, STEP_S
from zerostate.trace_analysis.reading.columns.arrays import (
    GroupedTimes,
    concatenate,
    encode,
)
from zerostate.trace_analysis.reading.columns.backlogs import Places, known_partitions
from zerostate.trace_analysis.reading.columns.spans import Array, find

MAX_WAIT_S: Final = 180
"""A message that waits longer counts as unconsumed, so no later span changes its cell."""

CONTEXT_MINUTES: Final = 4 * MAX_WAIT_S // 60
"""The minutes on each side that the cells of a minute depend on."""

_MAX_DELAY_S: Final = MAX_WAIT_S
"""A message that is scheduled for later has no cell, which would depend on too distant minutes."""

_MAX_AGE_S: Final = 3 * MAX_WAIT_S
"""A consumer that starts later after its message was sent is too distant to reveal its schedule."""

_MEMORY_S: Final = 3 * MAX_WAIT_S - STEP_S
"""A partition whose last job is older when a message is judged is no longer known."""


def with_queue_cells(
    minutes: Mapping[int, Summary], now_s: float
) -> dict[int, Summary]:
    """Match sent messages with their consumers, and add the queue waits to each minute's summary.

    Only minutes that have messages, or have or had waits, are returned. The wait of a
    scheduled message starts when it is due.

    An unconsumed message that is not `overdue` has `MAX_LEVEL` and no time: it may belong to
    a stall that began long ago, so it cannot open a change, but keeps one open. Cells of `Signal.RECEIPT` count
    the messages from each operation to each consuming service.
    """
    summary = Summary.join(list(minutes.values()))
    is_replaced = summary.has_signal(Signal.QUEUE, Signal.RECEIPT)
    others = summary.cells[~is_replaced[summary.cells["series"]]]
    rows, delays_s = _when_due(_without_partial_ends(summary))
    times_s = rows["start_s"] + rows["delay_s"]
    order = np.lexsort((rows["span"], times_s))
    rows, times_s = rows.take(order), times_s[order]
    is_sent = summary.has_signal(Signal.QUEUE)[rows["series"]]
    sent, sent_s, delays_s = rows[is_sent], times_s[is_sent], delays_s[order][is_sent]
    receipts, received_s = rows[~is_sent], times_s[~is_sent]
    # Of several deliveries of a message, the first ends its wait.
    keys, firsts = np.unique(receipts["span"], return_index=True)
    found = np.append(firsts, -1)[find(keys, sent["span"])]
    waits_s = np.append(received_s, np.inf)[found] - sent_s
    found[np.abs(waits_s) > MAX_WAIT_S] = -1
    ages_s = (
        received_s - np.append(sent_s, -np.inf)[find(sent["span"], receipts["span"])]
    )
    known = receipts["request"][np.abs(ages_s) <= 2 * MAX_WAIT_S]
    is_stray = ~np.isin(receipts["request"], known)
    activity_s = np.sort(last_starts_s(others))
    activity_s = np.append(0, activity_s[activity_s <= now_s])
    ends_s = activity_s[np.searchsorted(activity_s, sent_s + MAX_WAIT_S) - 1]

    is_taken, jobs = found >= 0, concatenate([receipts, np.zeros(1, MESSAGE)])[found]
    messages = Sent(
        Places(sent["series"], known_partitions(sent, jobs, is_taken), sent_s),
        np.append(received_s, np.nan)[found],
        jobs["request_time_s"],
        delays_s,
    )
    late, late_waits_s = _overdue(messages, receipts, found, is_stray, ends_s)

    cells = np.zeros(len(sent), CELL)
    for name in ("start_s", "series", "weight", "request_time_s"):
        cells[name] = sent[name]
    cells["count"], cells["calls"], cells["is_timed"] = 1, 1, is_taken
    cells["time_s"] = np.where(is_taken, np.maximum(waits_s, 0), 0)
    cells["time_s"][late], cells["is_timed"][late] = late_waits_s, True
    cells["level"] = WAIT.level(cells["time_s"])
    is_missing = (cells["is_timed"] == 0) & (ends_s - sent_s > EXPORT_DELAY_S)
    cells["level"][is_missing] = MAX_LEVEL

    series = {each: code for code, each in enumerate(summary.series)}
    edges = cells[found >= 0]
    pairs = np.column_stack([edges["series"], receipts["series"][found[found >= 0]]])
    distinct, groups = np.unique(pairs, axis=0, return_inverse=True)
    new = (_edge(summary.series[a], summary.series[b]) for a, b in distinct.tolist())
    edges["series"], edges["level"] = encode(new, series)[groups.reshape(-1)], 0
    merged = merge_cells(concatenate([cells, edges]), STEP_S)
    complete = Summary(list(series), concatenate([others, merged]), summary.messages)
    replaced = summary.cells["start_s"][is_replaced[summary.cells["series"]]]
    starts_s = np.concatenate([summary.messages["start_s"], cells["start_s"], replaced])
    numbers = set(np.unique(starts_s // 60).tolist())
    return {number: each for number, each in complete.split(60) if number in numbers}


def _without_partial_ends(summary: Summary) -> Summary:
    """Drop the sends and receipts of partial traces whose other end is not nearby."""
    rows = summary.messages
    is_partial = rows["weight"] < 0
    if not is_partial.any():
        return summary
    is_sent = summary.has_signal(Signal.QUEUE)[rows["series"]]
    sent, receipts = rows[is_sent], rows[~is_sent]
    sent_s = np.append(sent["start_s"], -np.inf)[find(sent["span"], receipts["span"])]
    paired = receipts["span"][receipts["start_s"] - sent_s <= MAX_WAIT_S]
    rows = rows[~is_partial | np.isin(rows["span"], paired)]
    rows["weight"] = np.abs(rows["weight"])
    return summary._replace(messages=rows)


def _when_due(summary: Summary) -> tuple[Array, Array]:
    """Return the messages and receipts, with each message moved to its due time, and by how much."""
    rows = summary.messages
    is_due = rows["request"] == DUE
    if not is_due.any():
        return rows, np.zeros(len(rows))
    due, rows = rows[is_due], rows[~is_due]
    at = np.flatnonzero(summary.has_signal(Signal.QUEUE)[rows["series"]])
    keys, sent_s = rows["span"][at], rows["start_s"][at] + rows["delay_s"][at]
    ages_s = due["start_s"] - np.append(sent_s, -np.inf)[find(keys, due["span"])]
    due = due[ages_s <= _MAX_AGE_S]
    delays_s = np.zeros(len(rows))
    delays_s[at] = scheduled_delays_s(
        keys, sent_s, due["span"], due["start_s"] + due["delay_s"]
    )
    rows["start_s"] += delays_s
    is_near = delays_s <= _MAX_DELAY_S
    return rows[is_near], delays_s[is_near]


def _edge(queue: Series, consumer: Series) -> Series:
    return Series(*queue[:3], Signal.RECEIPT, consumer.service, consumer.service)


def _overdue(
    sent: Sent, receipts: Array, found: Array, is_stray: Array, ends_s: Array
) -> tuple[Array, Array]:
    """Return the overdue messages and their waits. `found` has the receipt of each message."""
    due_s = sent.places.due_s
    at_s = due_s // STEP_S * STEP_S + MAX_WAIT_S
    at, waits_s, lasts = overdue(sent, at_s, ends_s, _MEMORY_S)
    # A consumer of unknown messages is sampled independently of its producer.
    strays = receipts[is_stray]
    counts = GroupedTimes(
        strays["series"], strays["start_s"] + strays["delay_s"]
    ).count(
        receipts["series"][found[lasts]], due_s[at] - MAX_WAIT_S, due_s[at] + MAX_WAIT_S
    )
    return at[counts == 0], waits_s[counts == 0]
