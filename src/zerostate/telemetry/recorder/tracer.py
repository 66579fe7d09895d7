"""The tracer: parent lookup, sampling and span creation."""

from collections.abc import Sequence
from time import time_ns
from typing import TYPE_CHECKING, Any, Final, final

from opentelemetry.context import Context
from opentelemetry.trace import Link, Span, SpanKind, Tracer
from opentelemetry.util.types import Attributes
from typing_extensions import override

from zerostate.telemetry.recorder.bits import (
    DEFAULT_OPTIONS,
    DEFERRED,
    DISCARDED,
    FLAGS_MASK,
    RANDOM,
    RECORDS_EXCEPTIONS,
    SAMPLED,
    SETS_STATUS,
)
from zerostate.telemetry.recorder.coerce import as_text, as_time_ns
from zerostate.telemetry.recorder.current import CurrentSpan
from zerostate.telemetry.recorder.excluded import ExcludedSpan
from zerostate.telemetry.recorder.ids import SPAN_ID_BITS, TRACE_ID_BITS, random_bits
from zerostate.telemetry.recorder.initial_links import InitialLinks, read_links
from zerostate.telemetry.recorder.origin import Origin
from zerostate.telemetry.recorder.sampling_decision import (
    SamplingDecider,
    SamplingOutcome,
)
from zerostate.telemetry.recorder.span import RecordedSpan
from zerostate.telemetry.recorder.unrecorded import UnrecordedSpan
from zerostate.telemetry.runtime.runtime_context import SPAN_KEY, get_context
from zerostate.telemetry.sampling.otel_state import RANDOMNESS_MASK, otel_state
from zerostate.telemetry.suppression import is_suppressed, suppressed_span

if TYPE_CHECKING:
    from opentelemetry.trace import TraceState

    from zerostate.telemetry.recorder.core import RecorderCore
    from zerostate.telemetry.recorder.deferred.local_trace import LocalTraceSource
    from zerostate.telemetry.recorder.scope import Scope

_ROOT_BITS: Final = SAMPLED | RANDOM | DEFAULT_OPTIONS
_FATE_BITS: Final = SAMPLED | DEFERRED
_INHERITED_BITS: Final = FLAGS_MASK | DEFERRED
_WAITING_BITS: Final = DEFERRED | DISCARDED
_INTERNAL: Final = SpanKind.INTERNAL
_WORK_KINDS: Final[tuple[SpanKind, ...]] = (SpanKind.SERVER, SpanKind.CONSUMER)


@final
class RecorderTracer(Tracer):
    """Tracer for one instrumentation scope. Thread-safe."""

    __slots__ = (
        "core",
        "follows_parent",
        "leaves_out_roots",
        "local_traces",
        "open_spans",
        "origin",
        "records_children",
        "records_roots",
        "root_probability",
        "verdicts",
    )

    def __init__(
        self,
        core: "RecorderCore",
        scope: "Scope",
        verdicts: SamplingDecider,
        local_traces: "LocalTraceSource | None" = None,
    ) -> None:
        self.origin: Final = Origin(core, scope)
        self.verdicts: Final = verdicts
        self.local_traces: Final = local_traces
        # Copied to save an attribute lookup on the hot path.
        self.core: Final = core
        self.open_spans: Final = core.open_spans
        self.follows_parent: Final = verdicts.follows_parent
        self.records_roots: Final = verdicts.records_roots
        self.leaves_out_roots: Final = verdicts.leaves_out_roots
        self.root_probability: Final = verdicts.root_probability
        self.records_children: Final = verdicts.records_children

    @override
    def start_as_current_span(  # type: ignore[override]  # equivalent to the API's private contextlib type
        self,
        name: str,
        context: Context | None = None,
        kind: SpanKind = SpanKind.INTERNAL,
        attributes: Attributes = None,
        links: Sequence[Link] | None = None,
        start_time: int | None = None,
        record_exception: bool = True,
        set_status_on_exception: bool = True,
        end_on_exit: bool = True,
    ) -> CurrentSpan:
        opened = CurrentSpan()
        opened.tracer = self
        opened.name = name
        opened.parent_context = context
        opened.kind = kind
        opened.attributes = attributes
        opened.links = links
        opened.start_time = start_time
        opened.records_exceptions = record_exception
        opened.sets_status = set_status_on_exception
        opened.ends = end_on_exit
        return opened

    @override
    def start_span(  # noqa: C901, PLR0911, PLR0912, PLR0915  # inlined: each extra call adds 10% to the cost of a span
        self,
        name: str,
        context: Context | None = None,
        kind: SpanKind = SpanKind.INTERNAL,
        attributes: Attributes = None,
        links: Sequence[Link] | None = None,
        start_time: int | None = None,
        record_exception: bool = True,
        set_status_on_exception: bool = True,
    ) -> Span:
        if is_suppressed():
            return suppressed_span(context)
        parent: Any
        added: Attributes = None
        if context is None:
            # Tested first, because method calls on a dict subclass are slow.
            current = get_context()
            parent = current.get(SPAN_KEY) if current else None
        else:
            try:
                parent = context.get(SPAN_KEY)
            except AttributeError:
                parent = self._on_invalid_context(context)
        if links is not None:
            links = self._links(links)
        kind = kind if kind is _INTERNAL or type(kind) is SpanKind else _INTERNAL
        span: RecordedSpan
        local = None
        if parent is None and links is None and self.records_roots:
            span = RecordedSpan()
            span.trace_id = random_bits(TRACE_ID_BITS) or 1
            span.parent_id = 0
            span.bits = _ROOT_BITS
            span.trace_state = span.given_parent = None
        elif (
            type(parent) is RecordedSpan
            and parent.bits & _FATE_BITS == SAMPLED
            and (
                self.follows_parent
                or (self.records_children and parent.trace_state is None)
            )
        ):
            span = RecordedSpan()
            span.trace_id = parent.trace_id
            span.parent_id = parent.span_id
            span.bits = parent.bits & FLAGS_MASK | DEFAULT_OPTIONS
            span.trace_state = parent.trace_state
            span.given_parent = None
        elif (
            type(parent) is RecordedSpan
            and parent.bits & _WAITING_BITS == DEFERRED
            and self.local_traces is not None
        ):
            span = RecordedSpan()
            span.trace_id = parent.trace_id
            span.parent_id = parent.span_id
            span.bits = parent.bits & _INHERITED_BITS | DEFAULT_OPTIONS
            span.trace_state = parent.trace_state
            span.given_parent = None
            local = parent.local_trace
        elif parent is None and links is None and self.leaves_out_roots:
            return self._unrecorded_span(random_bits(TRACE_ID_BITS) or 1, RANDOM, None)
        elif type(parent) is UnrecordedSpan and self.follows_parent:
            return self._unrecorded_span(
                parent.trace_id, parent.bits, parent.trace_state
            )
        elif parent is None and links is None and (rule := self.root_probability):
            trace_id = random_bits(TRACE_ID_BITS) or 1
            is_sampled = trace_id & RANDOMNESS_MASK >= rule.threshold
            deferred = 0 if self.local_traces is None else DEFERRED
            if not (is_sampled or deferred):
                return self._unrecorded_span(trace_id, RANDOM, None)
            span = RecordedSpan()
            span.trace_id = trace_id
            span.parent_id = 0
            span.bits = RANDOM | DEFAULT_OPTIONS | is_sampled | deferred
            span.trace_state = rule.trace_state if is_sampled else None
            span.given_parent = None
        elif type(parent) is ExcludedSpan:
            return parent
        else:
            verdict = self.verdicts.decide(parent, name, kind, attributes, links or ())
            if self.local_traces is not None and _may_wait(parent, verdict):
                verdict = verdict._replace(bits=verdict.bits | DEFERRED)
            elif not verdict.is_recorded:
                return self._unrecorded_span(
                    verdict.trace_id, verdict.bits & FLAGS_MASK, verdict.trace_state
                )
            span = _span_from_result(verdict)
            added = verdict.attributes
        span.origin = self.origin
        span.name = name if type(name) is str else as_text(name)
        span.kind = kind
        span.span_id = random_bits(SPAN_ID_BITS) or 1
        span.end_time = span.detail = span.built_context = None
        span.raw_attributes = {}
        if attributes is not None:
            span.begin_with(attributes)
        if added is not None:
            span.set_attributes(added)
        if links is not None:
            span.begin_with_links(links)
        if kind in _WORK_KINDS:
            span.begin_work()
        if not record_exception:
            span.bits &= ~RECORDS_EXCEPTIONS
        if not set_status_on_exception:
            span.bits &= ~SETS_STATUS
        span.start_time = time_ns() if start_time is None else as_time_ns(start_time)
        if not span.bits & DEFERRED:
            # Loaded before the call: CPython does not specialise a call of a slot's value.
            count_started = self.origin.count_started
            count_started()
        elif local is not None and local.verdict is None:
            span.local_trace = local
            local.open_count += 1
        elif self.local_traces is not None:
            local = span.local_trace = self.local_traces.of(span, local)
            local.open_count += 1
        open_spans = self.open_spans
        owners = open_spans.owners
        current_owner = open_spans.current_owner
        owners[span] = None if current_owner is None else current_owner()
        if len(owners) > open_spans.threshold:
            open_spans.on_threshold()
        if self.core.observes_starts:
            self.core.on_start(span, context)
        return span

    def _unrecorded_span(
        self, trace_id: int, bits: int, trace_state: "TraceState | None"
    ) -> UnrecordedSpan:
        count = self.core.count_sampled_out
        count()
        span: UnrecordedSpan = UnrecordedSpan.__new__(UnrecordedSpan)
        span.trace_id = trace_id
        span.span_id = random_bits(SPAN_ID_BITS) or 1
        span.bits = bits
        span.trace_state = trace_state
        span.built_context = None
        span.count_child = count if self.follows_parent else None
        return span

    def _links(self, links: Sequence[Link]) -> InitialLinks | None:
        """Return the valid links in `links`, or None if there are none."""
        try:
            return read_links(links, self.core.limits.max_links)
        except Exception as exc:  # noqa: BLE001  # not iterable; logged
            self.core.once.failed(exc, "links", "telemetry: links cannot be read")
            return None

    def _on_invalid_context(self, context: object) -> object:
        self.core.once.warn(
            "context", "telemetry: context must be a Context, got %r", type(context)
        )
        return get_context().get(SPAN_KEY)


def _may_wait(parent: object, verdict: SamplingOutcome) -> bool:
    """Return whether the outcome of a new entry span may change the decision or its weight."""
    if type(parent) is UnrecordedSpan:
        return False
    if type(parent) is RecordedSpan and parent.bits & DISCARDED:
        return False
    state = verdict.trace_state
    is_certain = verdict.bits & SAMPLED and state and otel_state(state).threshold == 0
    return not is_certain


def _span_from_result(verdict: SamplingOutcome) -> RecordedSpan:
    span: RecordedSpan = RecordedSpan()
    span.trace_id = verdict.trace_id
    span.given_parent = verdict.parent
    span.parent_id = 0 if verdict.parent is None else verdict.parent.span_id
    span.bits = verdict.bits | DEFAULT_OPTIONS
    span.trace_state = verdict.trace_state
    return span
