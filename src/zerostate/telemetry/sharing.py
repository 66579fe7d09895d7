"""Support for exchanging spans with other operators' processes.

The recorder's hot path is not involved: programs that exchange no spans pay nothing.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from copy import copy
from typing import TYPE_CHECKING, Any, Final, NamedTuple, final

from opentelemetry.context import Context
from opentelemetry.trace import (
    NonRecordingSpan,
    Span,
    SpanContext,
    SpanKind,
    TraceFlags,
    Tracer,
    TracerProvider,
    get_current_span,
    set_span_in_context,
)
from opentelemetry.util.types import AnyValue, Attributes
from typing_extensions import override

from zerostate.semconv.attributes import STDERR
from zerostate.semconv.sensitivity import SENSITIVITY
from zerostate.telemetry.export.batch import Encoded
from zerostate.telemetry.recorder import RecordedSpan, RecorderProvider
from zerostate.telemetry.recorder.bits import DEFERRED, SAMPLED
from zerostate.telemetry.recorder.current import CurrentSpan
from zerostate.telemetry.recorder.encode import SpanEncoder
from zerostate.telemetry.recorder.origin import Origin
from zerostate.telemetry.recorder.tracer import RecorderTracer
from zerostate.telemetry.recorder.wire import delimited, text_bytes
from zerostate.telemetry.sampling import ComposableSampler, Query, Sampler
from zerostate.telemetry.sampling.by_outcome import ByOutcome
from zerostate.telemetry.sampling.otel_state import otel_state
from zerostate.telemetry.sanitising import SanitiseConfig, build_sanitiser

if TYPE_CHECKING:
    from zerostate.telemetry.recorder.deferred.local_trace import LocalTraceSource

_SHARED_RESOURCE_KEYS: Final = ("service.name", "service.version")

BlockWrapper = Callable[[AbstractContextManager[Span]], AbstractContextManager[Span]]

_HANDLER_KINDS: Final = (SpanKind.SERVER, SpanKind.CONSUMER)


class ParentContext(NamedTuple):
    """The context of a span's parent. The ids are 0 if there is none."""

    trace_id: int
    span_id: int
    is_sampled: bool
    is_weighted: bool
    """Whether it stands for several spans, so that a failure changes its weight."""


class NewSpan(NamedTuple):
    """A span that is about to start."""

    name: str
    parent: Span
    is_handler: bool
    attributes: Attributes

    def under_current_span(self) -> "NewSpan":
        return self._replace(parent=get_current_span())

    def parent_context(self) -> ParentContext:
        context = self.parent.get_span_context()
        return ParentContext(
            context.trace_id,
            context.span_id,
            context.trace_flags.sampled,
            is_weighted=bool(otel_state(context.trace_state).threshold),
        )


SourceOf = Callable[[NewSpan], "LocalTraceSource | None"]
"""Returns the source of a span's local trace. With None, only the sampler decides."""


@final
class ObservedProvider(TracerProvider):
    """Provider that passes each span that may be exported to `on_start`, live and unredacted.

    A span processor would cost more than the span itself, because it receives a copy.

    Attributes:
        wrappers: By span name, functions that wrap the blocks of a `LayerTracer`.
    """

    def __init__(
        self,
        provider: RecorderProvider,
        on_start: Callable[[RecordedSpan], None],
        source_of: SourceOf,
    ) -> None:
        self._source_of = source_of
        self._provider = provider
        self._on_start = on_start
        self.wrappers: Final[dict[str, BlockWrapper]] = {}

    @override
    def get_tracer(self, *args: Any, **kwargs: Any) -> Tracer:
        tracer = self._provider.get_tracer(*args, **kwargs)
        return _ObservedTracer(tracer, self._on_start, self._source_of)


@final
class _ObservedTracer(Tracer):
    def __init__(
        self,
        tracer: RecorderTracer,
        on_start: Callable[[RecordedSpan], None],
        source_of: SourceOf,
    ) -> None:
        self._source_of = source_of
        self._tracer = tracer
        self._on_start = on_start

    @override
    def start_span(
        self,
        name: str,
        context: Context | None = None,
        kind: SpanKind = SpanKind.INTERNAL,
        attributes: Attributes = None,
        *args: Any,
        **kwargs: Any,
    ) -> Span:
        tracer = self._tracer
        parent = get_current_span(context)
        source = self._source_of(
            NewSpan(name, parent, kind in _HANDLER_KINDS, attributes)
        )
        if source is not tracer.local_traces:
            scope = tracer.origin.scope
            tracer = RecorderTracer(tracer.core, scope, tracer.verdicts, source)
        span = tracer.start_span(name, context, kind, attributes, *args, **kwargs)
        if type(span) is RecordedSpan and span.bits & (SAMPLED | DEFERRED):
            self._on_start(span)
        return span

    @override
    def start_as_current_span(self, *args: Any, **kwargs: Any) -> CurrentSpan:  # type: ignore[override]  # as in `RecorderTracer`
        block = self._tracer.start_as_current_span(*args, **kwargs)
        block.tracer = self
        return block


def current_span_id() -> int:
    return get_current_span().get_span_context().span_id


def is_handler(span: RecordedSpan) -> bool:
    """Return whether `span` handles a message from another process."""
    return span.kind in _HANDLER_KINDS


@final
class SharedSpanEncoder:
    """Encoder for a task's requester, which must not see private data. Not thread-safe.

    It drops private attributes, links to other traces, and the resource except for
    the service name and version. ``wasm.stderr`` is retained, because the
    requester also receives it with the result.
    """

    def __init__(self, resource: Mapping[str, AnyValue]) -> None:
        private = [
            key
            for key, sensitivity in SENSITIVITY.items()
            if sensitivity == "private" and key != STDERR
        ]
        config = SanitiseConfig(attributes=dict.fromkeys(private, "drop"))
        self._encoder = SpanEncoder(
            {key: resource[key] for key in _SHARED_RESOURCE_KEYS if key in resource},
            sanitise=build_sanitiser(config),
        )

    def encode(self, spans: Iterable[tuple[RecordedSpan, int]], now_ns: int) -> bytes:
        """Encode (span, parent id) pairs as ``TracesData``. Open spans end at `now_ns`."""
        shared = [_shared(span, parent_id, now_ns) for span, parent_id in spans]
        return self._encoder.encode(shared).payload


def _shared(span: RecordedSpan, parent_id: int, now_ns: int) -> RecordedSpan:
    detail = span.detail
    has_links = detail is not None and detail.links
    if span.end_time is not None and parent_id == span.parent_id and not has_links:
        return span
    shared = copy(span)
    shared.parent_id = parent_id
    shared.end_time = max(span.start_time, span.end_time or now_ns)
    if detail is not None and has_links:
        shared.detail = copy(detail)
        shared.detail.links = [
            link for link in detail.links if link.context.trace_id == span.trace_id
        ]
        shared.detail.dropped_links += len(detail.links) - len(shared.detail.links)
    return shared


class ForwardedSpan(NamedTuple):
    """A finished span of another process."""

    resource: bytes
    """A serialised OTLP ``Resource``."""

    scope: str
    span: bytes
    """A serialised OTLP ``Span``."""


def is_turned_off(sampler: Sampler, name: str, attributes: Attributes) -> bool:
    """Return whether `sampler` gives such a root span no chance of being sampled."""
    head = sampler.head if isinstance(sampler, ByOutcome) else sampler
    if not isinstance(head, ComposableSampler):
        return False
    query = Query(None, 1, name, SpanKind.INTERNAL, attributes, ())
    return head.intent(query).threshold is None


def exports(provider: RecorderProvider) -> bool:
    """Return whether `provider` has a destination."""
    return provider.get_tracer(__name__).core.put is not None


def export_encoder(provider: RecorderProvider) -> SpanEncoder:
    """Return a new encoder with the resource and the sanitiser of `provider`'s exports."""
    sanitiser = provider.get_tracer(__name__).core.redactor.sanitiser
    return SpanEncoder(provider.resource_attributes, sanitise=sanitiser)


def exported_host_name(provider: RecorderProvider) -> str:
    """Return ``host.name`` as `provider` exports it, or an empty string."""
    redactor = provider.get_tracer(__name__).core.redactor
    name = redactor.attributes(provider.resource_attributes).get("host.name")
    return name if isinstance(name, str) else ""


def forward_spans(provider: RecorderProvider, spans: Iterable[ForwardedSpan]) -> None:
    """Queue `spans` for export. They are batched and counted like the provider's own."""
    core = provider.get_tracer(__name__).core
    if core.put is not None:
        for span in spans:
            core.count_started()
            core.count_ended()
            core.put(span)


def divert(span: RecordedSpan, on_end: Callable[[RecordedSpan], None]) -> None:
    """Pass an open span to `on_end` when it ends, which must export or discard it."""
    origin = Origin(span.origin.core, span.origin.scope)
    origin.put = on_end
    span.origin = origin


def export_diverted(span: RecordedSpan, exported: RecordedSpan | ForwardedSpan) -> None:
    """Queue `exported` in place of a diverted span, which is already counted as ended."""
    put = span.origin.core.put
    if put is not None:
        put(exported)


def discard_diverted(span: RecordedSpan) -> None:
    """Count a diverted span as discarded, because another process has exported it."""
    span.origin.core.count_discarded()


def forward_log(
    scope: str,
    body: str,
    attributes: Mapping[str, AnyValue],
    *,
    time_ns: int,
    ids: tuple[int, int],
) -> None:
    """Emit a log record of another process's span, given by its trace and span id."""
    from zerostate.telemetry.log_export import logger_provider  # noqa: PLC0415  # rarely used

    parent = SpanContext(
        *ids, is_remote=True, trace_flags=TraceFlags(TraceFlags.SAMPLED)
    )
    context = set_span_in_context(NonRecordingSpan(parent))
    logger_provider.global_logger(scope).emit(
        timestamp=time_ns, context=context, body=body, attributes=attributes
    )


def encode_forwarded(spans: Iterable[ForwardedSpan]) -> bytes:
    """Encode `spans` as an ``ExportTraceServiceRequest``."""
    resources: dict[bytes, dict[str, list[bytes]]] = {}
    for resource, scope, span in spans:
        scopes = resources.setdefault(resource, {})
        if scope not in scopes:
            scopes[scope] = [delimited(b"\x0a", delimited(b"\x0a", text_bytes(scope)))]
        scopes[scope].append(delimited(b"\x12", span))
    return b"".join(
        delimited(
            b"\x0a",
            delimited(b"\x0a", resource)
            + b"".join(delimited(b"\x12", b"".join(part)) for part in scopes.values()),
        )
        for resource, scopes in resources.items()
    )


def encode_batch(encoder: SpanEncoder, spans: Sequence[Any]) -> Encoded:
    """Encode a pipeline's batch, which may mix recorded and forwarded spans."""
    if ForwardedSpan not in set(map(type, spans)):
        return encoder.encode(spans)
    own = encoder.encode([span for span in spans if type(span) is not ForwardedSpan])
    # Concatenated protobuf messages merge.
    forwarded = encode_forwarded(s for s in spans if type(s) is ForwardedSpan)
    return Encoded(own.payload + forwarded, own.skipped_spans)
