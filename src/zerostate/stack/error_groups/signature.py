"""The parts of a diagnosis that group it with others and find them with TraceQL."""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple, Self

from zerostate.semconv.attributes import STDERR
from zerostate.stack.error_groups.group_ids import identity, stable_hash
from zerostate.stack.error_groups.impact import HANDLED_NOTE
from zerostate.stack.error_groups.messages import (
    MAX_MESSAGE_CHARS,
    exception_events,
    sent_fields,
    shortened,
)
from zerostate.stack.error_groups.origin import TraceError
from zerostate.stack.error_groups.schemas import ErrorOrigin, Impact
from zerostate.stack.otlp import AnyValue, SpanKind, StatusCode
from zerostate.stack.otlp.model import kind_name
from zerostate.stack.selection.request_queries import FAILED_SPAN
from zerostate.stack.selection.window import Window
from zerostate.stack.store import StoredSpan
from zerostate.stack.store.aggregates.failure_shapes import VERSION_KEY
from zerostate.stack.store.model.sampling_weight import weight_of
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.store.model.standard_spans import facts_of
from zerostate.trace_analysis.error_groups.fingerprint import (
    ERROR_CLASS,
    RootCause,
    message_pattern,
    root_cause,
)
from zerostate.trace_analysis.reading.call_status import http_status
from zerostate.trace_analysis.reading.error_records import (
    exception_in,
    is_error_event,
    retried_exception,
)
from zerostate.trace_analysis.reading.identities import is_identity
from zerostate.trace_analysis.reading.named_spans import renamed_to
from zerostate.trace_analysis.reading.query_text import any_of, field_of, quoted
from zerostate.trace_analysis.reading.requests import ABANDONED
from zerostate.trace_analysis.reading.roles import operation_name
from zerostate.trace_analysis.reading.service_names import NAMESPACE_KEY
from zerostate.trace_analysis.reading.standard_form import Ending, ending_of
from zerostate.trace_analysis.reading.tables.conventions import (
    ERROR_TYPE,
    RETRY_REASON,
    STATUS_KEYS,
    URL,
    first_text,
)
from zerostate.trace_analysis.reading.tables.dialects import STATUS_SPELLINGS

_MAX_HASHED_CHARS: Final = 100_000

_NUMBER: Final = re.compile(r"\b(?:0x)?[0-9a-f]{8,}\b|(?<![A-Za-z_])[0-9]+")
_ERROR_CLASS: Final = re.compile(ERROR_CLASS)


class Signature(NamedTuple):
    """The operation and the error of a span.

    Attributes:
        kind: The span's kind, or None for a log record, which may belong to any span.
        error: The TraceQL condition on the status and the exception type.
        message: The TraceQL condition on the message; empty for any message.
    """

    service: Service
    name: str
    kind: int | None
    error: str
    message: str

    @classmethod
    def of(cls, cause: TraceError) -> Self:
        row = cause.stored or cause.row
        span, attributes = row.span, dict(row.span.attributes)
        service = Service.of(row.origin.resource)._replace(environment="")
        if cause.row.span.status.message == ABANDONED and cause.stored:
            return cls(
                service, span.name, span.kind, f"status != error && {FAILED_SPAN}", ""
            )
        terms = [
            f"status {'=' if span.status.code == StatusCode.ERROR else '!='} error"
        ]
        is_named_by_type = cause.unnamed and cause.lacks_message
        codes = (*STATUS_KEYS, ERROR_TYPE) if is_named_by_type else STATUS_KEYS
        terms += _equalities(attributes, codes)
        terms += _terms_of_standard_form(cause.row, row)
        field, message = "statusMessage", span.status.message
        events = [dict(event.attributes) for event in exception_events(span)]
        if message and events:
            # Much cheaper to evaluate than the events, and it usually repeats them.
            prefix, colon, _ = message.partition(": ")
            if (
                colon
                and prefix.replace(".", "").isidentifier()
                and str(events[-1].get("exception.type")).endswith(prefix)
            ):
                terms.append(
                    f"statusMessage =~ {quoted(re.escape(prefix) + ': (?s:.*)')}"
                )
                events = [{}]
        if cause.exception and not (
            exception_events(cause.row.span) or cause.is_from_record
        ):
            events = [dict(cause.exception)]  # from a log record
        if not events:
            terms.append('!(event:name = "exception")')
            if exception_events(cause.row.span) and not exception_in(attributes):
                errors = (e for e in span.events if is_error_event(dict(e.attributes)))
                field, message = "event:name", next(errors).name
        else:
            if isinstance(kind := events[-1].get("exception.type"), str):
                terms.append(f"event.exception.type = {quoted(kind)}")
            if isinstance(text := events[-1].get("exception.message"), str):
                field, message = "event.exception.message", text
        pattern = message_pattern(message)
        if cause.program and cause.program.line and STDERR in attributes:
            field = f"span.{STDERR}"
            pattern = f"(?s:.*){message_pattern(cause.program.line)}(?s:.*)"
        is_logged = cause.impact == "logged"
        return cls(
            service,
            span.name,
            None if is_logged else span.kind,
            " && ".join(terms[is_logged:]),
            _retry_condition(attributes) or f"{field} =~ {quoted(pattern)}",
        )

    @property
    def coarse(self) -> Self:
        return self._replace(message="")

    def terms(self, window: Window) -> list[str]:
        terms = [window.of_service(self.service)]
        if self.kind is not None:
            terms.append(f"name = {quoted(self.name)}")
            terms.append(f"kind = {kind_name(self.kind) or 'unspecified'}")
        return list(filter(None, [*terms, self.error, self.message]))


def _retry_condition(attributes: Mapping[str, object]) -> str:
    """Return the condition for the attempts with the same reason for a retry, if it has an exception."""
    if (retried := retried_exception(attributes)) is None:
        return ""
    kind, arguments = retried
    pattern = "(?s:.*): " + message_pattern(f"{kind}({arguments})")
    return f"{field_of(RETRY_REASON[0])} =~ {quoted(pattern)}"


def _terms_of_standard_form(row: StoredSpan, stored: StoredSpan) -> Iterator[str]:
    """Yield the conditions that tell a span from others with its stored name and status."""
    standard, sent = row.span, facts_of(stored)
    if standard.name != sent.name:
        yield from filter(None, [renamed_to(operation_name(standard.name))])
    status = http_status(dict(standard.attributes))
    if status and status != http_status(sent.attributes):
        # The negations allow the status to be on another event than the message.
        yield f"!(!({any_of(_equalities(sent.attributes, STATUS_SPELLINGS))}))"
    is_implied = standard.status.code != stored.span.status.code and not status
    # Withdrawn requests have the same error as those whose caller gave up.
    if is_implied or ending_of(facts_of(row)) is Ending.CALLER_LEFT:
        yield FAILED_SPAN


def _equalities(attributes: Mapping[str, object], keys: Iterable[str]) -> Iterator[str]:
    for key in keys:
        if isinstance(value := attributes.get(key), str):
            yield f"{field_of(key)} = {quoted(value)}"
        elif type(value) is int:
            yield f"{field_of(key)} = {value}"


class Failure(NamedTuple):
    """The parts of a `TraceError` that error groups need, without its span.

    Attributes:
        group_id: A hash of the fingerprint, which the members of a group share.
        content_hash: Identifies similar occurrences independently of the rules for `group_id`.
        ignores_message: Whether `group_id` is independent of the error message.
        is_own: Whether the service at fault recorded the origin span.
        version: The version of the service that recorded the origin span.
        environments: Those of the origin span and of the trace's other failed spans.
        is_provisional: Whether later spans of other traces may identify the callee, or a later
            log record the error.
        is_from_log: Whether the exception is that of a log record.
        user: The `user_hash` of the trace's user.
        is_in_body: Whether a log record outside failed traces has the exception in its body.
    """

    group_id: str
    content_hash: str
    ignores_message: bool
    signature: Signature
    origin: ErrorOrigin
    title: str
    frames: list[str]
    impact: Impact
    endpoint: tuple[str, str] | None
    exception_type: str
    environment: str
    is_own: bool
    has_orphans: bool
    trace_id: bytes
    start_ns: int
    version: str
    weight: float
    environments: tuple[str, ...]
    is_provisional: bool
    is_from_log: bool
    user: int = 0
    is_in_body: bool = False

    @classmethod
    def of(cls, cause: TraceError) -> Self:
        if (error := cause.program) is None:
            return cls._of_span(cause)
        # The executor is chosen anew for each task, so the requester's span stands for it.
        span, fingerprint = error.row.span, ("program", error.program, error.key)
        origin = cause.origin | {
            "service": error.row.origin.service_name,
            "operation": span.name,
            "message": shortened(error.line or span.status.message),
        }
        failure = cls._of_span(cause._replace(row=error.row, origin=origin))
        own = _ERROR_CLASS.search(error.line)
        name = own[0] if own else failure.exception_type.rpartition(".")[2]
        return failure._replace(
            group_id=stable_hash(fingerprint),
            # The spans of a program's different errors would have equal hashes.
            content_hash=stable_hash(fingerprint),
            ignores_message=False,
            title=shortened(f"{name or 'Error'} in {error.program or 'a program'}"),
            frames=[],
        )

    @classmethod
    def _of_span(cls, cause: TraceError) -> Self:
        span, resource = cause.row.span, cause.row.origin.resource
        own = Service.of(resource)
        is_own = _is_own(cause)
        kind, message, stacktrace = sent_fields(_exception_of(cause))
        # The frames of a call without a response are the caller's, which is not at fault.
        root = root_cause(kind, message, "" if cause.caller else stacktrace)
        group_id, ignores_message = identity(cause, root)
        return cls(
            group_id=group_id,
            content_hash=_content_hash(cause),
            ignores_message=ignores_message,
            signature=Signature.of(cause),
            origin=cause.origin,
            title=_title(cause, root, is_own=is_own),
            frames=[
                f"{function} ({path.rpartition('/')[2]}:{line})".lstrip().removesuffix(
                    " (:0)"
                )
                for path, function, line, _ in root.frames or cause.callers
            ],
            impact=cause.impact,
            endpoint=None if cause.impact == "background" else cause.endpoint,
            exception_type=kind[:MAX_MESSAGE_CHARS],
            environment=own.environment,
            is_own=is_own,
            has_orphans=cause.has_orphans,
            trace_id=span.trace_id,
            start_ns=span.start_ns,
            version=first_text(dict(resource.attributes), VERSION_KEY),
            weight=weight_of(span.trace_state),
            environments=(own.environment,),
            is_provisional=(span.kind == SpanKind.CLIENT and not is_own)
            or cause.needs_record,
            is_from_log=bool(cause.exception)
            and not (exception_events(span) or cause.is_from_record),
        )


def _is_own(cause: TraceError) -> bool:
    reporter = Service.of(cause.row.origin.resource)
    return cause.origin["service"] in (reporter.name, reporter.qualified_name)


def _exception_of(cause: TraceError) -> Mapping[str, AnyValue]:
    # A callee's failure is one group, whichever exceptions its callers make of it.
    return cause.exception or dict(cause.outer if _is_own(cause) else ())


def user_hash(user: str) -> int:
    """Return 64 bits that stand for a user id, or 0 for a placeholder."""
    return int(stable_hash(user), 16) if is_identity(user) else 0


def _content_hash(cause: TraceError) -> str:
    """Hash what the service sent about an occurrence, without its numbers and ids.

    Triage decisions are stored with these hashes. Changing this function detaches them
    from their groups at the next change of the fingerprint.
    """
    span, attributes = cause.row.span, dict(cause.row.span.attributes)
    exception = cause.exception or dict(cause.outer)
    texts = (span.name, span.status.message, *sent_fields(exception))
    parts = (
        cause.row.origin.service_name,
        (cause.unnamed or cause.origin)["service"]
        if span.kind == SpanKind.CLIENT
        else "",
        first_text(dict(cause.row.origin.resource.attributes), NAMESPACE_KEY),
        first_text(attributes, *STATUS_KEYS),
        first_text(attributes, *URL).partition("?")[0] if not cause.exception else "",
        *(_NUMBER.sub("", text[:_MAX_HASHED_CHARS]) for text in texts),
    )
    return stable_hash(parts)


def _title(cause: TraceError, root: RootCause, *, is_own: bool) -> str:
    if not is_own or cause.caller:
        return cause.origin["headline"].removesuffix(HANDLED_NOTE)
    return f"{root.name} in {cause.origin['service']}"
