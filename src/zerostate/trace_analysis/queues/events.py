"""The sends and deliveries among some spans, as records that outlive them in memory."""

import re
import zlib
from collections.abc import Iterable
from typing import Final

import numpy as np

from zerostate.trace_analysis.queues.table import Lane, Table
from zerostate.trace_analysis.reading.columns.arrays import positions_in
from zerostate.trace_analysis.reading.columns.requests import RequestColumns
from zerostate.trace_analysis.reading.columns.spans import Array, Spans
from zerostate.trace_analysis.reading.requests import Outcome, Work
from zerostate.trace_analysis.reading.shape import Shape
from zerostate.trace_analysis.reading.tables.message_keys import GENERATED_NAMES

EVENT: Final = np.dtype(
    [
        *((name, "<u8") for name in ("trace_high", "trace_low", "key", "other")),
        *(("message_id", "<u8"), ("start_s", "<f8")),
        *((name, "<f4") for name in ("time_s", "due_in_s", "weight")),
        *((name, "<i4") for name in ("lane", "batch_size", "position")),
        *((name, "<i2") for name in ("partition", "broker", "process")),
        *((name, "?") for name in ("is_send", "is_link", "is_certain", "has_queue")),
        *((name, "?") for name in ("has_failed", "is_retry", "is_dead_lettered")),
        *(("is_request", "?"), ("outcome", "u1"), ("operation", "<u4")),
        ("is_partial", "?"),
    ]
)
"""A send or a delivery; see `MessageColumns`. Fields that `SPAN` also has are those of its span.

For a delivery, ``other`` is the key of its sender, and ``is_retry`` says that another attempt is
to come. A send with ``is_retry`` is that attempt's message, and ``other`` is the key of the
failed job. For any other send, it is the key of its wrapper. ``batch_size`` is the number of
messages, and ``position`` is free for the keeper of the records. ``broker`` and ``process`` are
hashes of a send's address and of a delivery's process. ``is_request`` says that the histograms of
requests count a delivery, under its ``outcome`` and the name whose `name_hash` is ``operation``.
"""

BROKERS: Final = 2**15

NO_EVENTS: Final = Table.empty(EVENT)

_GENERATED_NAME: Final = re.compile(GENERATED_NAMES)


def events_of(spans: Spans, requests: RequestColumns) -> Table:
    """Return the events of some spans, except for the gossip of the task network.

    `spans` are those of `requests`, with their final weights.
    """
    messages = requests.messages
    if not messages.may_exist:
        return NO_EVENTS
    sends, deliveries, keys = messages.sends, messages.deliveries, spans.rows["key"]
    at = np.append(sends, deliveries.at)
    names = [Lane("", _queue_name(e), e.cluster, group=e.group) for e in spans.shapes]
    events = Table.of_spans(spans, at, EVENT, names)
    events.rows["has_queue"] = spans.column("queue", bool)[at]
    sent, received = events.rows[: len(sends)], events.rows[len(sends) :]

    sent["is_send"], sent["is_retry"] = True, np.isin(sends, messages.resends)
    others = np.where(sent["is_retry"], requests.entries[sends], messages.wrappers)
    sent["other"], sent["due_in_s"] = keys[others], messages.due_in_s
    sent["batch_size"] = spans.column("batch_size")[sends]

    # The brokers of one Kafka cluster share their topics.
    addresses = ("" if e.cluster else e.broker for e in spans.shapes)
    sent["broker"] = _hashes(addresses)[spans.rows["shape"][sends]]

    jobs = deliveries.at
    processes = (f"{e.instance} {e.host} {e.process}" for e in spans.origins)
    received["process"] = _hashes(processes)[spans.rows["origin"][jobs]]
    received["other"] = deliveries.senders
    received["batch_size"] = deliveries.counts
    received["is_link"] = deliveries.is_link
    received["is_certain"] = deliveries.is_certain
    received["is_retry"] = messages.awaits_retry[jobs]
    received["is_dead_lettered"] = _are_dead_lettered(requests)
    received["has_failed"] = (
        requests.outcome[messages.reporters[jobs]] == Outcome.FAILED
    )
    received["is_request"] = requests.work[jobs] == Work.SERVED
    received["outcome"] = requests.outcome[jobs]
    operations = np.array([name_hash(e.name) for e in spans.shapes], np.uint32)
    received["operation"] = operations[spans.rows["shape"][jobs]]
    # The id on the span of a batch is at best that of one of its messages.
    received["message_id"][messages.batch_sizes[jobs] > 1] = 0
    return events.where(~spans.column("network", bool)[at])


def distinct(events: Table) -> Table:
    """Sort events by time, and keep one of the copies that clock corrections may leave."""
    rows = events.rows
    identities = rows["key"] ^ (rows["other"] * np.uint64(0x9E3779B97F4A7C15))
    at = np.unique(identities, return_index=True)[1]
    return events.take(at[np.argsort(rows["start_s"][at], kind="stable")])


def name_hash(name: str) -> int:
    return zlib.crc32(name.encode())


def _hashes(texts: Iterable[str]) -> Array:
    return np.array([name_hash(each) % BROKERS for each in texts], np.int16)


def _queue_name(shape: Shape) -> str:
    """Return a name that the temporary queues of one purpose share."""
    return _GENERATED_NAME.sub(r"\1?", shape.queue) if shape.queue else shape.name


def _are_dead_lettered(requests: RequestColumns) -> Array:
    """Return a mask of the deliveries. Which messages of a batch were given up is not known."""
    messages, jobs = requests.messages, requests.messages.deliveries.at
    senders = requests.entries[messages.dead_letters]
    counts = np.bincount(senders, minlength=len(requests.entries))
    ranks = positions_in(jobs, ~messages.deliveries.is_certain)
    return np.asarray(ranks < counts[jobs])
