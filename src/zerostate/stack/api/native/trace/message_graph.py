"""The messages of some traces with their stored spans, as the model of Queues matches them."""

import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, final

import numpy as np

from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import StoredSpan
from zerostate.stack.store.model.span_records import columns_of
from zerostate.stack.store.queries.span_samples import Converted, joined
from zerostate.trace_analysis.queues.events import events_of
from zerostate.trace_analysis.queues.jobs import Jobs
from zerostate.trace_analysis.queues.table import Table
from zerostate.trace_analysis.reading.columns.requests import RequestColumns
from zerostate.trace_analysis.reading.columns.spans import (
    Spans,
    by_start,
    find,
    keys_of,
    roots,
)
from zerostate.units import NS_PER_S


class Event(NamedTuple):
    """A send or a delivery with its span. `key` and `other` are the fields of `EVENT`."""

    row: StoredSpan
    key: int
    other: int
    due_in_s: float
    has_failed: bool

    @property
    def due_ns(self) -> int | None:
        if math.isinf(self.due_in_s):
            return None
        return self.row.span.start_ns + round(self.due_in_s * NS_PER_S)


@dataclass(eq=False, slots=True)
class Message:
    """A send and what followed from it. Events are in time order.

    Attributes:
        source: The span of the delivery that has sent it.
        causes: The messages of that delivery.
        effects: The messages that its own deliveries have sent.
    """

    send: Event
    resends: list[Event] = field(default_factory=list)
    deliveries: list[Event] = field(default_factory=list)
    source: StoredSpan | None = None
    causes: list["Message"] = field(default_factory=list)
    effects: list["Message"] = field(default_factory=list)


@final
class MessageGraph:
    """The messages of the spans that were added.

    Attributes:
        messages: In time order.
        receivers: The spans that may deliver a message, even if its send is not known.
    """

    def __init__(self) -> None:
        self.messages: list[Message] = []
        self.receivers: list[StoredSpan] = []
        self._spans = Spans.of([])
        self._stored: dict[int, StoredSpan] = {}

    def add(self, rows: Sequence[StoredSpan]) -> None:
        """Add whole traces, and match all spans anew, since a message may turn out to be a retry."""
        part = columns_of(rows)
        keys = keys_of([(row.span.trace_id, row.span.span_id) for row in rows])
        is_server = np.array([row.span.kind == SpanKind.SERVER for row in rows])
        keys = part.rows["key"][part.locate(keys, is_server)]
        self._stored.update(zip(keys.tolist(), rows, strict=True))
        self._spans = joined(
            [
                Converted(e.rows, e.shapes, e.origins, e.links)
                for e in (self._spans, part)
            ]
        )
        self._match(self._spans)

    def _match(self, spans: Spans) -> None:
        requests, keys = RequestColumns(spans), spans.rows["key"]
        table = events_of(spans, requests)
        if not len(table.rows):
            return
        table = table._replace(rows=by_start(table.rows))
        at, is_send = find(keys, table.rows["key"]), table.rows["is_send"]
        shown = keys[requests.messages.reporters[at]].tolist()
        fields = table.rows[list(Event._fields[1:])].tolist()
        events = [
            Event(self._stored[key], *own)
            for key, own in zip(shown, fields, strict=True)
        ]
        jobs = Jobs(table, None)
        messages = _messages(events, table, jobs)
        self.messages = list(messages.values())
        self.receivers = [self._stored[key] for key in keys[np.unique(at[~is_send])]]

        workers = at[jobs.members[~is_send[jobs.members]]]
        above = requests.parents.copy()
        # The search for the delivery above a send ends at the nearest one.
        above[workers] = workers
        sources = roots(above)[at]
        is_caused = np.isin(sources, workers)
        self._connect(
            (message, int(keys[sources[send]]))
            for send, message in messages.items()
            if is_caused[send]
        )

    def _connect(self, sources: Iterable[tuple[Message, int]]) -> None:
        """Tie messages to their causes, given the key of the delivery that has sent each."""
        delivered: defaultdict[int, list[Message]] = defaultdict(list)
        for message in self.messages:
            for delivery in message.deliveries:
                delivered[delivery.key].append(message)
        for message, key in sources:
            message.source, message.causes = self._stored[key], delivered[key]
            for cause in message.causes:
                cause.effects.append(message)


def _messages(events: Sequence[Event], table: Table, jobs: Jobs) -> dict[int, Message]:
    """Return the messages by the index of their send. If that is missing, the first resend stands in."""
    is_send, sends = table.rows["is_send"], jobs.sends.tolist()
    originals = np.setdiff1d(np.flatnonzero(is_send), jobs.members).tolist()
    messages = {each: Message(events[each]) for each in originals}
    # An attempt and its resend may have the same start, so the order cannot tell them apart.
    is_kept = ~np.isin(jobs.members, jobs.firsts[jobs.sends < 0])
    members = np.column_stack([jobs.members, jobs.owners])[is_kept]
    for member, job in sorted(members.tolist()):
        if sends[job] in messages:
            message = messages[sends[job]]
            own = message.resends if is_send[member] else message.deliveries
            own.append(events[member])
        elif is_send[member]:
            sends[job], messages[member] = member, Message(events[member])
    return dict(sorted(messages.items()))
