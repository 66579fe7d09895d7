"""The messages that a trace sends or consumes, followed across traces to both ends of their chains."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable
from operator import attrgetter
from typing import Final, TypeVar, final

from zerostate.stack.api.native.trace.message_graph import (
    Event,
    Message,
    MessageGraph,
)
from zerostate.stack.api.native.trace.trace_schemas import (
    DeliveryAttempt,
    DeliveryGroup,
    DeliveryOutcome,
    TracedMessage,
    TracedMessages,
)
from zerostate.stack.selection.fitting import (
    MAX_READ_SPANS,
    fitting_traces,
    within_budget,
)
from zerostate.stack.store import Reader, StoredSpan, Trace
from zerostate.stack.store.context.omissions import has_omission
from zerostate.stack.store.model.standard_spans import facts_of
from zerostate.trace_analysis.labels.span_labels import error_text
from zerostate.trace_analysis.reading.calls import queue_of
from zerostate.trace_analysis.reading.columns.spans import keys_of
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE, SpanState
from zerostate.trace_analysis.reading.standard_form import standard_form

MAX_MESSAGES: Final = 50
"""Each message may be in a trace of its own, which costs a search for links."""

MAX_TRACES: Final = 200
"""The linked traces that are read: one for each message, and the retries of a poison message."""

MAX_ATTEMPTS: Final = 200
"""The deliveries that are listed for one message. Its times include the others."""

_Item = TypeVar("_Item")


async def traced_messages(reader: Reader, trace: Trace) -> TracedMessages:
    """Return the messages of a trace, those that led to them, and all that followed from either."""
    if len(trace.spans) > MAX_READ_SPANS:
        return {"messages": [], "endToEndNs": None, "truncated": True}
    search = _Search(reader, trace.trace_id)
    await search.run(trace)
    return await asyncio.to_thread(search.result)


@final
class _Search:
    def __init__(self, reader: Reader, trace_id: bytes) -> None:
        self._reader, self._trace_id = reader, trace_id
        self._graph = MessageGraph()
        self._causes: list[Message] = []
        self._found: list[Message] = []
        self._searched: set[bytes] = set()
        self._linking_traces: defaultdict[int, list[bytes]] = defaultdict(list)
        self._requested = {trace_id}
        self._span_budget = MAX_READ_SPANS
        self._is_truncated = False

    async def run(self, trace: Trace) -> None:
        traces = [trace]
        while traces:
            await asyncio.to_thread(self._add, traces)
            # The trace's own messages and their causes come first, so that limits spare them.
            traces = await self._load(self._sending_traces())
            traces = traces or await self._load(await self._consuming_traces())
        self._is_truncated |= has_omission("links")

    def _add(self, traces: list[Trace]) -> None:
        self._graph.add([row for trace in traces for row in trace.spans])
        own = [
            message
            for message in self._graph.messages
            if any(
                each.row.span.trace_id == self._trace_id
                for each in (message.send, *message.resends, *message.deliveries)
            )
        ]
        self._causes = _reachable(own, attrgetter("causes"))
        self._found = _reachable(self._causes, attrgetter("effects"))

    def _sending_traces(self) -> list[bytes]:
        rows = [e for e in self._graph.receivers if e.span.trace_id == self._trace_id]
        rows += [each.source for each in self._causes[:MAX_MESSAGES] if each.source]
        trace_ids = (link.trace_id for row in rows for link in row.span.links)
        return self._limited(list(dict.fromkeys(trace_ids)), MAX_MESSAGES)

    async def _consuming_traces(self) -> list[bytes]:
        found = self._found[:MAX_MESSAGES]
        sends = [send for each in found for send in (each.send, *each.resends)]
        for trace_id in {each.row.span.trace_id for each in sends} - self._searched:
            self._searched.add(trace_id)
            links = await self._reader.links(trace_id)
            incoming = [link for link in links if link.direction == "in"]
            keys = keys_of([(trace_id, link.own_span_id) for link in incoming])
            for key, link in zip(keys.tolist(), incoming, strict=True):
                self._linking_traces[key].append(link.trace_id)
        keys_sent = (key for send in sends for key in (send.key, send.other))
        return [each for key in keys_sent for each in self._linking_traces[key]]

    async def _load(self, trace_ids: Iterable[bytes]) -> list[Trace]:
        """Return those of some traces that are new, as far as the limits allow."""
        new = [key for key in dict.fromkeys(trace_ids) if key not in self._requested]
        new = self._limited(new, MAX_TRACES + 1 - len(self._requested))
        if not new:
            return []
        self._requested.update(new)
        sizes = await self._reader.analysis.sizes(new)
        chosen = within_budget(new, sizes, self._span_budget)
        self._span_budget -= sum(size.span_count for size in chosen.values())
        traces = await fitting_traces(self._reader.analysis, list(chosen))
        self._is_truncated |= len(traces) < len(sizes)
        return list(traces.values())

    def _limited(self, items: list[_Item], limit: int) -> list[_Item]:
        self._is_truncated |= len(items) > limit
        return items[:limit]

    def result(self) -> TracedMessages:
        found = set(self._limited(self._found, MAX_MESSAGES))
        messages = [each for each in self._graph.messages if each in found]
        return {
            "messages": list(map(self._message, messages)),
            "endToEndNs": _end_to_end_ns(messages),
            "truncated": self._is_truncated,
        }

    def _message(self, message: Message) -> TracedMessage:
        send, deliveries = message.send.row, message.deliveries
        groups: dict[tuple[str, str, DeliveryOutcome, str], list[DeliveryAttempt]] = {}
        for delivery in self._limited(deliveries, MAX_ATTEMPTS):
            groups.setdefault(_label(delivery), []).append(_attempt(send, delivery.row))
        facts = standard_form(facts_of(send))
        return {
            "traceId": send.span.trace_id.hex(),
            "spanId": send.span.span_id.hex(),
            "service": send.origin.service_name,
            "name": facts.name,
            "queue": queue_of(facts.attributes),
            "sentTimeUnixNano": str(send.span.start_ns),
            "waitNs": _wait_ns(message.send, deliveries[0]) if deliveries else None,
            "endToEndNs": _end_to_end_ns([message]),
            "deliveries": [
                DeliveryGroup(
                    service=service,
                    name=name,
                    outcome=outcome,
                    error=error,
                    attempts=attempts,
                )
                for (service, name, outcome, error), attempts in groups.items()
            ],
        }


def _reachable(
    messages: list[Message], neighbours: Callable[[Message], list[Message]]
) -> list[Message]:
    """Return some messages and all that `neighbours` leads to, nearest first."""
    chain, seen = list(messages), set(messages)
    # Breadth-first traversal: the list grows during iteration.
    for message in chain:
        unseen = [each for each in neighbours(message) if each not in seen]
        chain += unseen
        seen.update(unseen)
    return chain


def _end_ns(event: Event) -> int:
    return event.row.span.start_ns + event.row.span.duration_ns


def _end_to_end_ns(messages: list[Message]) -> int | None:
    """Return the time from the first send to the end of the last delivery that results from any."""
    chain = _reachable(messages, attrgetter("effects"))
    ends_ns = [_end_ns(each) for message in chain for each in message.deliveries]
    if not ends_ns:
        return None
    return max(0, max(ends_ns) - messages[0].send.row.span.start_ns)


def _wait_ns(send: Event, first: Event) -> int:
    """Return the time from when a message was due, or else sent. Clock skew cannot make it negative."""
    due_ns = first.due_ns or send.due_ns or _end_ns(send)
    return max(0, first.row.span.start_ns - due_ns)


def _label(delivery: Event) -> tuple[str, str, DeliveryOutcome, str]:
    facts = standard_form(facts_of(delivery.row))
    outcome: DeliveryOutcome = "failed" if delivery.has_failed else "completed"
    if facts.attributes.get(STATE_ATTRIBUTE) in (
        SpanState.RUNNING,
        SpanState.ABANDONED,
    ):
        outcome = "unfinished"
    return delivery.row.origin.service_name, facts.name, outcome, error_text(facts)


def _attempt(send: StoredSpan, delivery: StoredSpan) -> DeliveryAttempt:
    return {
        "traceId": delivery.span.trace_id.hex(),
        "spanId": delivery.span.span_id.hex(),
        "afterNs": max(0, delivery.span.start_ns - send.span.start_ns),
        "durationNs": delivery.span.duration_ns,
    }
