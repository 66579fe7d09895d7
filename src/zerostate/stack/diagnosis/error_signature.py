"""The parts of a diagnosis that group it with others and find them with TraceQL."""

import re
from collections.abc import Hashable
from typing import NamedTuple, Self

from zerostate.stack.diagnosis.error_origin import (
    HANDLED_NOTE,
    MAX_MESSAGE_CHARS,
    Cause,
)
from zerostate.stack.diagnosis.schemas import ErrorOrigin
from zerostate.stack.diagnosis.trace_sample import Window, quoted
from zerostate.stack.otlp import StatusCode
from zerostate.stack.otlp.model import kind_name
from zerostate.stack.store import StoredSpan
from zerostate.stack.store.failure_shapes import VERSION_KEY
from zerostate.stack.store.sampling_weight import weight_of
from zerostate.stack.store.service_identity import Service
from zerostate.trace_analysis.call_status import http_status
from zerostate.trace_analysis.conventions import STATUS_KEYS, first_text
from zerostate.trace_analysis.error_fingerprint import (
    application_frames,
    message_pattern,
    normalise_message,
)


class Signature(NamedTuple):
    """The operation and the error of a span.

    Attributes:
        error: The TraceQL condition on the status and the exception type.
        message: The TraceQL condition on the message; empty for any message.
    """

    service: Service
    name: str
    kind: int
    error: str
    message: str

    @classmethod
    def of(cls, row: StoredSpan) -> Self:
        span, attributes = row.span, dict(row.span.attributes)
        terms = [
            f"status {'=' if span.status.code == StatusCode.ERROR else '!='} error"
        ]
        terms += (
            f"span.{key} = {quoted(code) if isinstance(code, str) else code}"
            for key in STATUS_KEYS
            if isinstance(code := attributes.get(key), int | str)
            and not isinstance(code, bool)
        )
        field, message = "statusMessage", span.status.message
        events = [
            dict(event.attributes) for event in span.events if event.name == "exception"
        ]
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
        if not events:
            terms.append('!(event:name = "exception")')
        else:
            if isinstance(kind := events[-1].get("exception.type"), str):
                terms.append(f"event.exception.type = {quoted(kind)}")
            if isinstance(text := events[-1].get("exception.message"), str):
                field, message = "event.exception.message", text
        return cls(
            Service.of(row.origin.resource)._replace(environment=""),
            span.name,
            span.kind,
            " && ".join(terms),
            f"{field} =~ {quoted(message_pattern(message))}",
        )

    @property
    def coarse(self) -> Self:
        return self._replace(message="")

    def terms(self, window: Window) -> list[str]:
        terms = (
            window.of_service(self.service),
            f"name = {quoted(self.name)}",
            f"kind = {kind_name(self.kind) or 'unspecified'}",
            self.error,
            self.message,
        )
        return list(filter(None, terms))


class Failure(NamedTuple):
    """The parts of a `Cause` that error groups need, without its span.

    Attributes:
        fingerprint: Equal for the members of a group.
        ignores_message: Whether `fingerprint` is independent of the error message.
        is_own: Whether the service at fault recorded the origin span.
        version: The version of the service that recorded the origin span.
    """

    fingerprint: Hashable
    ignores_message: bool
    signature: Signature
    origin: ErrorOrigin
    title: str
    frames: list[str]
    impact: str
    is_own: bool
    has_orphans: bool
    trace_id: bytes
    start_ns: int
    version: str
    weight: float

    @classmethod
    def of(cls, cause: Cause) -> Self:
        span, resource = cause.row.span, cause.row.origin.resource
        own = Service.of(resource)
        is_own = cause.origin["service"] in (own.name, own.qualified_name)
        # The frames of a call without a response are the caller's, which is not at fault.
        stacktrace = first_text(cause.exception, "exception.stacktrace")
        frames = [] if cause.caller else application_frames(stacktrace)
        return cls(
            fingerprint=(cause.origin["service"], own[:2], *_details(cause, frames)),
            ignores_message=bool(cause.caller or frames),
            signature=Signature.of(cause.row),
            origin=cause.origin,
            title=_title(cause, is_own=is_own),
            frames=[
                f"{function} ({file}:{line})".lstrip()
                for file, function, line in frames
            ],
            impact=cause.impact,
            is_own=is_own,
            has_orphans=cause.has_orphans,
            trace_id=span.trace_id,
            start_ns=span.start_ns,
            version=first_text(dict(resource.attributes), VERSION_KEY),
            weight=weight_of(span.trace_state),
        )


def _details(cause: Cause, frames: list[tuple[str, str, int]]) -> tuple[Hashable, ...]:
    if cause.caller:
        # Refused, reset and timed-out connections are symptoms of the same outage.
        return ()
    kind = first_text(cause.exception, "exception.type")
    if frames:
        return kind, *(frame[:2] for frame in frames)
    span, origin = cause.row.span, cause.origin
    message = first_text(cause.exception, "exception.message") or span.status.message
    texts = map(normalise_message, (origin["operation"], message or origin["message"]))
    return kind, http_status(dict(span.attributes)), *texts


def _title(cause: Cause, *, is_own: bool) -> str:
    if not is_own or cause.caller:
        return cause.origin["headline"].removesuffix(HANDLED_NOTE)
    kind = first_text(cause.exception, "exception.type")[:MAX_MESSAGE_CHARS]
    return f"{kind.rpartition('.')[2] or 'Error'} in {cause.origin['service']}"
