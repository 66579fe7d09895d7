"""The facts about a span that do not depend on its trace, and that similar spans share."""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple, Self

from zerostate._base.redaction.messages import without_secrets
from zerostate.trace_analysis.reading import roles, routes
from zerostate.trace_analysis.reading.call_peers import Peer
from zerostate.trace_analysis.reading.call_status import Fault, http_status, status_of
from zerostate.trace_analysis.reading.calls import (
    CallKind,
    StatementText,
    call_of,
    queue_of,
    statement_text,
)
from zerostate.trace_analysis.reading.roles import Role
from zerostate.trace_analysis.reading.source_lines import frame_of
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.standard_form import (
    NO_RESPONSE,
    Ending,
    SpanFacts,
    ending_of,
    standard_form,
)
from zerostate.trace_analysis.reading.statements.statement import Cursor
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables import message_keys
from zerostate.trace_analysis.reading.tables.conventions import first_of, first_text
from zerostate.trace_analysis.reading.tables.dialects import UNARY_NAMES

MAX_TEXT_CHARS: Final = 300

_MAX_BATCH_DIGITS: Final = 7


def _first_line(message: str) -> str:
    """Return an error's first line, shortened in the middle because its end often has the cause."""
    line, half = message.lstrip().partition("\n")[0], MAX_TEXT_CHARS // 2
    if len(line) > MAX_TEXT_CHARS:
        line = without_secrets(line)
    return line if len(line) <= MAX_TEXT_CHARS else f"{line[:half]}…{line[-half:]}"


class PeerFacts(NamedTuple):
    """The attributes of a span of the task network. Missing ones are empty."""

    peer: str
    code: str
    program: str
    fuel: str
    close_reason: str
    peer_name: str
    attempt: str


class Shape(NamedTuple):
    """The fields that similar spans share, such as name, kind and callee, stored once for all of them.

    Attributes:
        text: The template of a call, or else the name.
        peer: The callee or queue, as the service graph names it.
        server: The callee without its database name.
        is_blocking: Whether the span waits by design, like a stream or a blocking read.
        is_rejected: Whether the callee responded that the request is invalid, and the call
            has failed or starts a trace.
        rejection: The status of a server span that declined its request. Such a span has
            not failed, although some instrumentations mark it as an error.
        statement: The fingerprint of a query.
        location: The source line of a query.
        recorded_kind: The kind in OTLP, which `kind` corrects.
        recorded_name: The name in OTLP with folded ids, if `name` is another.
        is_implied_failure: Whether the span has failed without an error status.
        is_rows: Whether it iterates over the result of the preceding statement.
        method: The HTTP method.
        route: The `specific_route` of a server span or an internal span.
        has_borrowed_name: Whether `name` comes from another span; see `RequestColumns.named`.
        may_poll: Whether it is background work if it starts a trace, or a consumer that
            `MessageColumns` may find to be a poll.
        queue: The queue of a send or a consumer, and `cluster` that of its broker.
        broker: The address to which a send went.
        group: The consumer group.
        batch_size: The number of messages of a send.
    """

    name: str
    kind: int
    text: str
    error: str
    scope: str
    peer: str = ""
    server: str = ""
    is_query: bool = False
    is_connection: bool = False
    is_blocking: bool = False
    is_rejected: bool = False
    relay: str = ""
    rejection: str = ""
    is_model: bool = False
    network: PeerFacts | None = None
    tables: tuple[str, ...] = ()
    statement: str = ""
    location: str = ""
    role: Role = Role.NONE
    recorded_kind: int = 0
    may_poll: bool = False
    expects_result: bool = False
    recorded_name: str = ""
    is_implied_failure: bool = False
    ending: Ending = Ending.UNKNOWN
    min_wait_s: float = 0
    cursor: Cursor = Cursor.NONE
    is_rows: bool = False
    is_handler: bool = False
    method: str = ""
    route: str = ""
    has_borrowed_name: bool = False
    is_session: bool = False
    statement_text: StatementText = StatementText.NO_QUERY
    is_retried: bool = False
    is_send: bool = False
    queue: str = ""
    cluster: str = ""
    broker: str = ""
    group: str = ""
    batch_size: int = 1

    @property
    def may_be_awaited(self) -> bool:
        """Whether it is an operation or a handler whose result a request may wait for."""
        return (self.role is Role.OPERATION or self.is_handler) and self.expects_result

    @classmethod
    def of(
        cls,
        name: str,
        kind: int,
        attributes: Mapping[str, object],
        error: str | None = None,
        scope: str = "",
    ) -> Self:
        """Read a span. `error` is its status message, or None if it did not fail."""
        return cls.of_facts(SpanFacts(name, kind, attributes, error, scope))

    @classmethod
    def of_facts(cls, sent: SpanFacts) -> Self:
        span = standard_form(sent)
        shape = cls._of_standard_form(span)
        if span is sent:
            return shape
        if span.name != sent.name:
            shape = shape._replace(recorded_name=roles.operation_name(sent.name))
        if sent.error is None and span.error is not None and not shape.rejection:
            error = shape.error or NO_RESPONSE
            shape = shape._replace(is_implied_failure=True, error=error)
        return shape._replace(recorded_kind=sent.kind)

    @classmethod
    def _of_standard_form(cls, span: SpanFacts) -> Self:
        name, kind, attributes, error, scope, *_ = span
        name = roles.operation_name(name)
        role = Role.NONE
        if kind not in (Kind.CLIENT, Kind.CONSUMER):
            role = roles.role_of(name, attributes, scope, is_server=kind == Kind.SERVER)
        rejection = ""
        responds = kind == Kind.SERVER or role is Role.OPERATION
        if responds:
            rejection = roles.rejection(attributes, has_error_status=error is not None)
        error = None if rejection else error
        status = status_of(attributes if error is not None or span.is_root else {})
        if error is not None:
            # The first of several lines may be only a heading.
            has_heading = "\n" in error.strip() or ":\n" in error
            error = "" if has_heading and status.text else error
            error = error or status.text or first_text(attributes, keys.ERROR_TYPE)
        is_handler = kind <= Kind.INTERNAL and roles.is_handler(attributes)
        shape = cls(
            name,
            kind,
            name,
            _first_line(error or ""),
            scope,
            rejection=rejection,
            role=role,
            recorded_kind=kind,
            expects_result=(responds or is_handler)
            and roles.expects_result(attributes),
            is_handler=is_handler,
            ending=ending_of(span),
            method=routes.method_of(attributes),
            route=routes.specific_route(attributes) if kind <= Kind.SERVER else "",
        )
        if scope.startswith(keys.NETWORK_SCOPE):
            facts = (first_of(attributes, (key,)) for key in keys.NETWORK_KEYS.values())
            shape = shape._replace(network=PeerFacts(*facts))
        is_stream = http_status(attributes) == keys.SWITCHING_PROTOCOLS or bool(
            re.search(keys.LONG_POLL_NAMES, name)
        )
        if kind == Kind.SERVER:
            min_wait_s = 0 if error is None else roles.min_wait_s(attributes)
            is_session = roles.is_session(attributes)
            is_poll = is_stream and not re.search(UNARY_NAMES, name)
            return shape._replace(
                is_blocking=is_poll or is_session,
                is_session=is_session,
                min_wait_s=min_wait_s,
            )
        shape = shape._with_send(attributes)  # noqa: SLF001  # the same class
        if kind == Kind.PRODUCER:
            return shape._replace(peer=shape.queue)
        if kind == Kind.CONSUMER:
            return shape._replace(
                queue=queue_of(attributes),
                cluster=first_of(attributes, message_keys.CLUSTER),
                group=first_of(attributes, message_keys.CONSUMER_GROUP),
                may_poll=roles.may_receive(name, attributes, scope),
                is_retried=roles.is_retried(attributes),
            )
        call = call_of(name, attributes, is_client=kind == Kind.CLIENT, scope=scope)
        if call is None or call.kind is CallKind.TOOL:
            return shape
        text = call.template
        if statement := call.statement:
            frame = frame_of(attributes)
            location = frame.text[-MAX_TEXT_CHARS:] if frame.file else ""
            text = statement.label
            shape = shape._replace(
                statement=statement.fingerprint,
                tables=statement.tables,
                location=location,
                statement_text=statement_text(call, name, attributes),
            )
        peer = Peer.of(attributes)
        fallback = call.template * (call.kind in (CallKind.MODEL, CallKind.MESSAGING))
        return shape._replace(
            kind=Kind.CLIENT,
            text=text[:MAX_TEXT_CHARS],
            peer=peer.name or fallback,
            server=peer._replace(database="").name,
            is_query=call.kind is CallKind.QUERY,
            is_connection=call.kind is CallKind.CONNECTION,
            is_blocking=call.is_blocking or is_stream,
            is_rows=call.kind is CallKind.ROWS,
            cursor=call.cursor,
            may_poll=roles.may_poll(call),
            is_model=call.kind is CallKind.MODEL,
            is_rejected=status.fault is Fault.CALLER,
            relay=first_text(attributes, *keys.RELAY),
        )

    def _with_send(self, attributes: Mapping[str, object]) -> Self:
        if not roles.sends_message(self.kind, attributes):
            return self
        size = first_of(attributes, message_keys.BATCH_SIZE)[:_MAX_BATCH_DIGITS]
        return self._replace(
            is_send=True,
            broker=Peer.of(attributes)._replace(service="").name,
            queue=queue_of(attributes),
            cluster=first_of(attributes, message_keys.CLUSTER),
            batch_size=max(int(size), 1) if size.isdecimal() else 1,
        )
