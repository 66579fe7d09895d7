"""The recording span, optimised to do minimal work on the application's thread.

No locks are used. `RecordedSpan.end` runs once because its test and store have no function
call between them, so the interpreter cannot switch threads there.
"""

import sys
from collections.abc import Mapping
from time import time_ns
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, final

from opentelemetry.trace import Span, SpanContext, Status, StatusCode
from opentelemetry.util.types import AnyValue, Attributes
from typing_extensions import override

from zerostate.telemetry.export.snapshot import DropReason
from zerostate.telemetry.recorder.aborts import fails_work, is_unanswered, is_unwinding
from zerostate.telemetry.recorder.attributes import (
    PlainAttributes,
    clean_mapping,
    evict,
    store,
)
from zerostate.telemetry.recorder.bits import (
    DEFERRED,
    DISCARDED,
    ENDING,
    RECORDS_EXCEPTIONS,
    SAMPLED,
    SETS_STATUS,
    WORK,
)
from zerostate.telemetry.recorder.coerce import as_text, as_time_ns
from zerostate.telemetry.recorder.detail import (
    SpanDetail,
    SpanEvent,
    SpanLink,
    Unfinished,
    end_all,
)
from zerostate.telemetry.recorder.exception_summary import ExceptionSummary
from zerostate.telemetry.recorder.rewriting import RewritableView
from zerostate.telemetry.recorder.stacktrace import (
    format_exception,
    message_of,
    qualified_name,
)
from zerostate.telemetry.sanitising.plain_values import PLAIN_TYPES

if TYPE_CHECKING:
    from zerostate.telemetry.recorder.initial_links import InitialLinks

BACKEND: Final = "python"

EXCEPTION_EVENT: Final = "exception"
"""Name of the event (OpenTelemetry semantic conventions, "Exceptions")."""


@final
class RecordedSpan(RewritableView, Span):
    """A recording span created by `RecorderTracer`. Thread-safe; its methods never raise.

    Implements the OpenTelemetry API and a live view of the SDK's ``ReadableSpan``. Changes
    after `end` are ignored, with one warning per method.
    """

    __slots__ = ("local_trace",)

    local_trace: Any
    """The `LocalTrace` of a `DEFERRED` span; importing that class would create a cycle."""

    def is_kept(self) -> bool:
        """Return whether the span is already known to be exported when it ends."""
        if self.bits & (DEFERRED | DISCARDED | SAMPLED) != DEFERRED:
            return bool(self.bits & SAMPLED)
        verdict = self.local_trace.verdict
        return verdict is not None and verdict.is_kept

    @override
    def is_recording(self) -> bool:
        return self.end_time is None or bool(self.bits & ENDING)

    @override
    def set_attribute(self, key: str, value: AnyValue) -> None:
        origin = self.origin
        if (
            type(value) in origin.plain_types
            and type(key) is str
            and key
            and self.end_time is None
        ):
            attributes = self.raw_attributes
            if key in attributes:
                # Re-insert the key so that `evict` treats it as newest. No thread
                # switch can occur before the store.
                del attributes[key]
                attributes[key] = value
                return
            attributes[key] = value
            if len(attributes) > origin.max_attributes:
                self._evict()
        else:
            self._set_attribute_slow(key, value)

    def begin_with(self, attributes: Mapping[str, AnyValue]) -> None:
        """Set the initial attributes, before the span is visible to other code."""
        origin = self.origin
        self.raw_attributes, dropped = clean_mapping(
            attributes, origin.max_attributes, origin.core.limits.max_value_chars
        )
        if dropped:
            self._ensure_detail().dropped_attributes += dropped

    def begin_with_links(self, links: "InitialLinks") -> None:
        for link in links:
            self.add_link(link.context, link.attributes)
        if links.unread:
            self._ensure_detail().dropped_links += links.unread

    @override
    def set_attributes(self, attributes: Mapping[str, AnyValue]) -> None:
        if self.end_time is not None and self._warn_if_ended("set_attributes"):
            return
        origin = self.origin
        if type(attributes) is PlainAttributes and origin.plain_types is PLAIN_TYPES:
            cleaned: dict[str, AnyValue] = attributes
        else:
            cleaned, dropped = clean_mapping(
                attributes, sys.maxsize, origin.core.limits.max_value_chars
            )
            if dropped:
                self._ensure_detail().dropped_attributes += dropped
        present = self.raw_attributes
        if present.keys().isdisjoint(cleaned):
            present |= cleaned
            if len(present) > origin.max_attributes:
                self._evict()
        else:
            self._merge(cleaned)

    @override
    def add_event(
        self, name: str, attributes: Attributes = None, timestamp: int | None = None
    ) -> None:
        time = time_ns() if timestamp is None else as_time_ns(timestamp)
        if self.end_time is not None and self._warn_if_ended("add_event"):
            return
        limits = self.origin.core.limits
        cleaned, dropped = clean_mapping(
            attributes, limits.max_event_attributes, limits.max_detail_chars
        )
        detail = self._ensure_detail()
        events = detail.events
        events.append(SpanEvent(as_text(name), time, cleaned, dropped))
        if len(events) > limits.max_events:
            del events[0]
            detail.dropped_events += 1

    @override
    def add_link(self, context: SpanContext, attributes: Attributes = None) -> None:
        if self.end_time is not None and self._warn_if_ended("add_link"):
            return
        untyped: object = context
        if not isinstance(untyped, SpanContext):
            self.origin.core.once.warn(
                "link",
                "telemetry: a link requires a SpanContext, got %r",
                type(untyped),
            )
            return
        limits = self.origin.core.limits
        cleaned, dropped = clean_mapping(
            attributes, limits.max_link_attributes, limits.max_detail_chars
        )
        if not (context.is_valid or cleaned or dropped or context.trace_state):
            return
        detail = self._ensure_detail()
        links = detail.links
        links.append(SpanLink(context, cleaned, dropped))
        if len(links) > limits.max_links:
            del links[0]
            detail.dropped_links += 1

    @override
    def update_name(self, name: str) -> None:
        if self.end_time is not None and self._warn_if_ended("update_name"):
            return
        self.name = self.redactor.text(as_text(name))

    @override
    def set_status(
        self, status: Status | StatusCode, description: str | None = None
    ) -> None:
        if self.end_time is not None and self._warn_if_ended("set_status"):
            return
        code: object = status
        if isinstance(status, Status):
            code, description = status.status_code, status.description
        if not isinstance(code, StatusCode) or code is StatusCode.UNSET:
            return
        detail = self._ensure_detail()
        if detail.code is StatusCode.OK:
            return
        detail.code = code
        # Only an error status has a description ("Set Status" in the specification).
        has_description = code is StatusCode.ERROR and description is not None
        detail.description = as_text(description) if has_description else None

    @override
    def record_exception(
        self,
        exception: BaseException,
        attributes: Attributes = None,
        timestamp: int | None = None,
        escaped: bool = False,
    ) -> None:
        if self.end_time is not None and self._warn_if_ended("record_exception"):
            return
        fields: dict[str, AnyValue] = {
            "exception.type": qualified_name(type(exception)),
            "exception.message": message_of(exception),
            "exception.stacktrace": format_exception(exception),
            "exception.escaped": as_text(escaped),
        }
        try:
            fields.update(attributes or {})
            if (
                "db.system.name" in self.raw_attributes
                or "db.system" in self.raw_attributes
            ):
                # The stack trace ends at the instrumentation, below the application.
                fields = {**self.origin.core.locate_call(), **fields}
        except Exception:  # noqa: BLE001  # bad mapping; still record the exception
            self.origin.core.once.warn(
                "exception", "telemetry: cannot read exception attributes"
            )
        self.add_event(EXCEPTION_EVENT, fields, timestamp)

    def record_failure(
        self, failure: BaseException, *, records: bool, sets_status: bool, escaped: bool
    ) -> None:
        """Record an exception that escaped a ``with`` block, according to its options."""
        if self.end_time is not None:
            return
        if records:
            self.record_exception(failure, escaped=escaped)
        if sets_status:
            described = f"{type(failure).__name__}: {message_of(failure)}"
            self.set_status(StatusCode.ERROR, described)

    def note_handled(self, summary: ExceptionSummary | None) -> None:
        """Keep `summary`, to record it if the span fails without an exception."""
        if summary is not None and self.end_time is None:
            self._ensure_detail().handled = summary

    def begin_work(self) -> None:
        """Make this new span a request or job."""
        self.bits |= WORK
        if (outer := sys.exception()) is not None:
            self._ensure_detail().outer_exception_id = id(outer)

    def record_abort(self, error: BaseException) -> None:
        """Fail the span with `error`, which is no `Exception`, unless it has an outcome."""
        detail = self._ensure_detail()
        if self.end_time is not None or detail.code is StatusCode.OK:
            return
        is_recorded = any(event.name == EXCEPTION_EVENT for event in detail.events)
        is_unset = detail.code is StatusCode.UNSET
        if is_unset:
            self.set_attribute("error.type", type(error).__qualname__)
        self.record_failure(
            error, records=not is_recorded, sets_status=is_unset, escaped=True
        )

    def _check_for_abort(self, error: BaseException) -> None:
        if self.detail and self.detail.outer_exception_id == id(error):
            return
        if isinstance(error, GeneratorExit):
            # A stop has bypassed the hook that would exit the span's context manager, so
            # the garbage collector closes it. The stop's exception is gone by now.
            is_open = self.end_time is None and self.status.is_unset
            if is_open and is_unanswered(self.kind, self.raw_attributes):
                self.set_status(StatusCode.ERROR, "aborted without a response")
        elif fails_work(error, self.kind, self.raw_attributes) and is_unwinding(error):
            self.record_abort(error)

    def end_early(self) -> None:
        """End the span for its owner, whose own call of `end` then has no effect."""
        if self.end_time is None:
            self._ensure_detail().is_held = False
            self.end()
            self.hold()

    def hold(self) -> None:
        """Keep the span open until both its owner and the caller have called `end`."""
        self._ensure_detail().is_held = True

    def unfinished_children(self) -> dict[Unfinished, int]:
        """Return the children to end with this span at the latest, with their end times."""
        detail = self.detail or self._ensure_detail()
        if detail.unfinished is None:
            detail.unfinished = {}
        return detail.unfinished

    def _before_end(self, detail: SpanDetail) -> None:
        if detail.unfinished:
            end_all(detail.unfinished)
        if (
            (handled := detail.handled)
            and detail.code is StatusCode.ERROR
            and all(event.name != EXCEPTION_EVENT for event in detail.events)
        ):
            self.add_event(EXCEPTION_EVENT, handled.event_attributes())
        detail.handled = None

    @override
    def end(self, end_time: int | None = None) -> None:
        detail = self.detail
        if detail is not None:
            if detail.is_held:
                detail.is_held = False
                return
            if detail.unfinished or detail.handled is not None:
                self._before_end(detail)
        # Instrumentations end a span in a `finally` clause, and record only errors.
        if self.bits & WORK and (error := sys.exception()) is not None:
            self._check_for_abort(error)
        ended = time_ns() if end_time is None else as_time_ns(end_time)
        if self.end_time is not None:
            self._warn_if_ended("end")
            return
        self.end_time = ended
        origin = self.origin
        try:  # noqa: SIM105  # faster than `pop` or `suppress`
            del origin.open_spans[self]
        except KeyError:  # evicted, or started before a fork
            pass
        if origin.core.processors:
            origin.core.on_end(self)
        if self.bits & DEFERRED:
            self.local_trace.add(self, ended)
            return
        # Loaded before the calls: CPython does not specialise a call of a slot's value.
        count_ended, put = origin.count_ended, origin.put
        count_ended()
        if self.bits & SAMPLED and put is not None:
            put(self)
        else:
            self._count_unexported()

    @override
    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc_val: BaseException | None,
        exc_tb: TracebackType | None,
    ) -> None:
        """Record any failure and end the span.

        Unlike in the SDK, cancellation and `SystemExit` fail only a request or a job.
        """
        if isinstance(exc_val, Exception):
            bits = self.bits
            self.record_failure(
                exc_val,
                records=bool(bits & RECORDS_EXCEPTIONS),
                sets_status=bool(bits & SETS_STATUS),
                escaped=True,
            )
        self.end()

    @override
    def __repr__(self) -> str:
        return f"{type(self).__name__}(name={self.name!r}, context={self.context!r})"

    def _set_attribute_slow(self, key: object, value: object) -> None:
        if self.end_time is not None and self._warn_if_ended("set_attribute"):
            return
        cleaned: dict[str, AnyValue] = {}
        max_chars = self.origin.core.limits.max_value_chars
        if not isinstance(key, str) or not store(cleaned, key, value, max_chars):
            self._ensure_detail().dropped_attributes += 1
            shown = repr(str.__str__(key)) if isinstance(key, str) else type(key)
            self.origin.core.once.warn(
                "attribute",
                "telemetry: attribute %s was dropped: the key must be a non-empty"
                " string and the value must be convertible to a string",
                shown,
            )
            return
        self._merge(cleaned)

    def _merge(self, cleaned: dict[str, AnyValue]) -> None:
        attributes = self.raw_attributes
        for key, value in cleaned.items():
            if key in attributes:
                del attributes[key]
            attributes[key] = value
            if len(attributes) > self.origin.max_attributes:
                self._evict()

    def _evict(self) -> None:
        dropped = evict(self.raw_attributes, self.origin.max_attributes)
        if dropped:
            self._ensure_detail().dropped_attributes += dropped

    def _count_unexported(self) -> None:
        if self.bits & DISCARDED:
            self.origin.core.count_discarded()
        elif not self.bits & SAMPLED:
            self.origin.core.dropped(DropReason.NOT_SAMPLED)

    def _warn_if_ended(self, method: str) -> bool:
        if self.bits & ENDING:
            return False
        self.origin.core.once.warn(
            method, "telemetry: %s on the ended span %r is ignored", method, self.name
        )
        return True
