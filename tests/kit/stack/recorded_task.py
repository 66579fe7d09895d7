"""A recorded task trace, with helpers to tamper with it and query it through the API."""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Self

import httpx
from opentelemetry.exporter.otlp.proto.common.trace_encoder import encode_spans
from starlette.applications import Starlette

from kit.node.task_world import World, open_world
from kit.stack.cli_client import stack_client
from kit.stack.client import AppClient
from kit.stack.temp_store import temporary_store
from zerostate.cli.trace.verification import (
    VerifiedTrace,
    chain_lookup,
)
from zerostate.evidence.channel import (
    ChannelTerms,
    SignedState,
    decode_state,
    encode_state,
    encode_terms,
    open_terms,
    state_digest,
)
from zerostate.evidence.channel_update import ChannelUpdate
from zerostate.evidence.ethereum import EthKey
from zerostate.evidence.receipt import Receipt, open_receipt
from zerostate.execution.examples import sha256_module
from zerostate.node.task.requester import TaskReport
from zerostate.payment.config import KEY_FILE
from zerostate.payment.keys.key_file import load_or_create_key
from zerostate.semconv import attributes as attr
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import (
    Event,
    Resource,
    ResourceSpans,
    Span,
    TraceBatch,
    decode_protobuf,
    encode_protobuf,
)
from zerostate.verification.fetching import prepare_verification

CARRIERS = {
    attr.EVENT_RECEIPT_ISSUED: attr.RECEIPT_ENVELOPE,
    attr.EVENT_PAYMENT_STATE: attr.PAYMENT_STATE_BYTES,
}
"""The attribute that carries the evidence of each event."""

Change = Callable[[Span], Span | None]


@dataclass(frozen=True)
class TaskRecording:
    """The spans of one task, and the signing keys of its parties."""

    trace_id: str
    groups: tuple[ResourceSpans, ...]
    keys: dict[str, EthKey]

    def map(self, change: Change) -> Self:
        """Return a copy with `change` applied to each span; None drops the span."""
        return replace(
            self, groups=tuple(_mapped(group, change) for group in self.groups)
        )

    def claiming(self, span_name: str, **claims: object) -> Self:
        """Return a copy with attributes replaced on the spans named `span_name`.

        In keyword names, ``__`` represents a dot.
        """
        values = {key.replace("__", "."): value for key, value in claims.items()}
        assert values.keys() <= dict(self.named(span_name).attributes).keys()

        def change(span: Span) -> Span:
            if span.name != span_name:
                return span
            return replace(span, attributes=_with(span.attributes, values))

        return self.map(change)

    def without_events(self, *names: str) -> Self:
        """Return a copy without the named events."""
        return self.with_events(
            lambda event: None if event.name in names else event,
        )

    def with_events(self, change: Callable[[Event], Event | None]) -> Self:
        """Return a copy with `change` applied to each event; None drops the event."""
        return self.map(
            lambda span: replace(
                span, events=tuple(filter(None, map(change, span.events)))
            )
        )

    def with_evidence(self, event_name: str, data: bytes) -> Self:
        """Return a copy with the evidence of each `event_name` event replaced by `data`."""

        def change(event: Event) -> Event:
            if event.name != event_name:
                return event
            return _evidence(event, data)

        return self.with_events(change)

    def and_evidence(self, event_name: str, data: bytes, **attributes: object) -> Self:
        """Return a copy with an extra `event_name` event on the first span that has one."""
        done = []

        def change(span: Span) -> Span:
            matches = [event for event in span.events if event.name == event_name]
            if not matches or done:
                return span
            done.append(span)
            values = {
                key.replace("__", "."): value for key, value in attributes.items()
            }
            more = _evidence(matches[0], data, values)
            return replace(span, events=(*span.events, more))

        return self.map(change)

    def named(self, name: str) -> Span:
        """Return the first span called `name`."""
        return next(span for span in self.spans() if span.name == name)

    def spans(self) -> Iterable[Span]:
        return (
            span
            for group in self.groups
            for scope in group.scope_spans
            for span in scope.spans
        )

    def evidence(self, event_name: str) -> bytes:
        """Return the evidence bytes of the `event_name` events."""
        matches = {
            dict(event.attributes)[CARRIERS[event_name]]
            for span in self.spans()
            for event in span.events
            if event.name == event_name
        }
        (data,) = matches
        assert isinstance(data, bytes)
        return data

    @property
    def sealed_receipt(self) -> bytes:
        return self.evidence(attr.EVENT_RECEIPT_ISSUED)

    @property
    def receipt(self) -> Receipt:
        return open_receipt(self.sealed_receipt)

    @property
    def state(self) -> SignedState:
        return decode_state(self.evidence(attr.EVENT_PAYMENT_STATE))

    @property
    def terms(self) -> ChannelTerms:
        return open_terms(self.state.terms)

    def signed(
        self,
        update: ChannelUpdate,
        terms: ChannelTerms | None = None,
        **keys: EthKey,
    ) -> bytes:
        """Return `update` signed by both parties; `keys` overrides their keys."""
        terms = terms or self.terms
        digest = state_digest(terms, update)
        signers = self.keys | keys
        return encode_state(
            SignedState(
                encode_terms(terms),
                update,
                signers["requester"].sign(digest).signature,
                signers["executor"].sign(digest).signature,
            )
        )

    def payload(self) -> bytes:
        """Return all spans as an OTLP export request."""
        return encode_protobuf(self.groups)

    def answer(self, path: str) -> dict[str, Any]:
        """Store the spans and return the JSON response to a GET of `path`."""
        count = len(list(self.spans()))
        with temporary_store(TraceBatch(self.groups, self.payload(), count)) as store:
            response = AppClient(Starlette(routes=query_routes(store.reader))).get(path)
        assert response.status_code == httpx.codes.OK, response.text
        return response.json()

    def verify(self, *more: ResourceSpans, chain: str | None = None) -> VerifiedTrace:
        """Store the spans, and `more` traces, read them back and verify them."""
        groups = (*self.groups, *more)
        count = sum(len(s.spans) for group in groups for s in group.scope_spans)
        batch = TraceBatch(groups, encode_protobuf(groups), count)

        async def read():
            async with stack_client(batch) as client:
                return await prepare_verification(
                    client, self.trace_id, chain_lookup(chain)
                )

        return VerifiedTrace(asyncio.run(read())(), chain)


async def record_task_trace(
    directory: Path, module: bytes | None = None, **fields: object
) -> tuple[TaskRecording, TaskReport]:
    """Run one task on three full nodes and record its trace."""
    async with open_world(directory) as world:
        report = await world.run(module or sha256_module(), **fields)
        return recording_of(world, report), report


def recording_of(world: World, report: TaskReport) -> TaskRecording:
    """Collect a task's trace from the recorders of all peers."""
    groups: list[ResourceSpans] = []
    for name, recorder in world.recorders.items():
        spans = [
            span
            for span in recorder.spans
            if f"{span.context.trace_id:032x}" == report.trace_id
        ]
        encoded = encode_spans(spans).SerializeToString()
        peer = (
            ("service.name", name),
            (attr.PEER_ID, world.layers[name].peers.peer_id),
        )
        groups += [
            replace(group, resource=Resource(peer))
            for group in decode_protobuf(encoded).batch.resource_spans
        ]
    keys = {
        name: load_or_create_key(path)
        for name in ("requester", "executor")
        for path in (world.directory / name).rglob(KEY_FILE)
    }
    return TaskRecording(report.trace_id, tuple(groups), keys)


def _mapped(group: ResourceSpans, change: Change) -> ResourceSpans:
    scopes = tuple(
        replace(scope, spans=tuple(filter(None, map(change, scope.spans))))
        for scope in group.scope_spans
    )
    return replace(group, scope_spans=scopes)


def _with(attributes, values):
    return tuple((dict(attributes) | values).items())


def _evidence(event: Event, data: bytes, attributes: dict[str, object] | None = None):
    values = {CARRIERS[event.name]: data} | (attributes or {})
    return replace(event, attributes=_with(event.attributes, values))
