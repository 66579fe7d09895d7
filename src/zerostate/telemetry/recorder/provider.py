"""The tracer provider that `init_tracer` installs."""

import logging
from collections.abc import Callable, Iterable, Mapping
from time import monotonic
from typing import TYPE_CHECKING, Final, Protocol, final, runtime_checkable

from opentelemetry.trace import TracerProvider
from opentelemetry.util.types import AnyValue, Attributes
from typing_extensions import override

from zerostate.telemetry.recorder.attributes import clean_mapping
from zerostate.telemetry.recorder.coerce import as_text
from zerostate.telemetry.recorder.core import RecorderCore, SpanCounter
from zerostate.telemetry.recorder.ids import RandomIdGenerator
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.recorder.processors import Processors
from zerostate.telemetry.recorder.redaction import Redactor
from zerostate.telemetry.recorder.sampling_decision import SamplingDecider
from zerostate.telemetry.recorder.scope import Scope
from zerostate.telemetry.recorder.span import RecordedSpan
from zerostate.telemetry.recorder.tracer import RecorderTracer
from zerostate.telemetry.runtime.locks import ForkSafeLock
from zerostate.telemetry.sampling.by_outcome import ByOutcome

if TYPE_CHECKING:
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import SpanProcessor

    from zerostate.clock import Clock
    from zerostate.telemetry.recorder.deferred.local_traces import LocalTraces
    from zerostate.telemetry.sampling import Sampler
    from zerostate.telemetry.sanitising import Sanitiser

MAX_TRACERS: Final = 1024
"""Size of the tracer cache. Further scopes work, but `get_tracer` creates a tracer each time."""

MAX_SCOPE_ATTRIBUTES: Final = 128
"""Maximum number of scope attributes (the specification's default limit)."""

DEFAULT_TIMEOUT_S: Final = 30.0
"""Default timeout of `shutdown`; the same as the SDK's ``force_flush``."""

_Key = tuple[str, str, str, tuple[tuple[str, str], ...]]


class SpanSink(Protocol):
    def put(self, span: RecordedSpan) -> None:
        """Accept `span` on the thread that ended it. Must not raise or block."""


@runtime_checkable
class Drainable(SpanSink, Protocol):
    """A buffering sink that can be flushed."""

    def force_flush(self, timeout_s: float) -> bool:
        """Export all ended spans; return whether that finished within `timeout_s`."""

    def shutdown(self, timeout_s: float) -> bool:
        """Export all ended spans and stop."""


@final
class RecorderProvider(TracerProvider):
    """Tracer provider whose ended spans are passed to `sink`.

    A drop-in replacement for the SDK's ``TracerProvider``, including `resource`,
    `id_generator`, `add_span_processor`, `force_flush` and `shutdown`.

    Args:
        resource: Resource attributes, normalised like span attributes.
        sink: Receives ended spans; if None, only span processors do.
        ledger: Counts span starts and ends.
        logger: Receives one warning per kind of API misuse.
        sanitiser: Redacts the data that span processors read; None disables this.
        export_urls: Endpoints of `sink`, used to warn about duplicate exporters.
        clock: Times the budgets and waits of sampling by outcome.
    """

    def __init__(
        self,
        *,
        resource: Mapping[str, AnyValue],
        sampler: "Sampler",
        sink: SpanSink | None,
        ledger: SpanCounter,
        limits: SpanLimits,
        logger: logging.Logger | None = None,
        sanitiser: "Sanitiser | None" = None,
        export_urls: Iterable[str] = (),
        clock: "Clock | None" = None,
    ) -> None:
        self._sink: Final = sink
        self._core: Final = RecorderCore(
            resource_attributes=_cleaned(resource),
            put=None if sink is None else sink.put,
            ledger=ledger,
            limits=limits,
            logger=logger or logging.getLogger("zerostate.telemetry"),
            redactor=Redactor(sanitiser),
        )
        self._processors: Final = Processors(self._core, export_urls)
        self._verdicts: Final = SamplingDecider(sampler, self._core.once)
        self.local_traces: Final = _local_traces(self._core, sampler, clock)
        self._lock: Final = ForkSafeLock()
        self._tracers: dict[_Key, RecorderTracer] = {}
        self.open_spans: Final = self._core.open_spans
        self.sampler: Final = sampler
        self.id_generator: Final = RandomIdGenerator()

    @property
    def resource(self) -> "Resource":
        """The resource as an SDK object. Imports the SDK on first use."""
        return self._core.resource()

    @property
    def resource_attributes(self) -> Mapping[str, AnyValue]:
        """The resource attributes, without importing the SDK."""
        return self._core.resource_attributes

    def describe(self, resource: Mapping[str, AnyValue]) -> None:
        self._core.resource_attributes = _cleaned(resource)
        self._core.sdk_resource = None

    @property
    def misuse(self) -> Mapping[str, int]:
        """Number of API misuses and processor failures, by kind."""
        return self._core.once.counts

    @override
    def get_tracer(
        self,
        instrumenting_module_name: str,
        instrumenting_library_version: str | None = None,
        schema_url: str | None = None,
        attributes: Attributes = None,
    ) -> RecorderTracer:
        name = as_text(instrumenting_module_name or "")
        if not name:
            self._core.once.warn("scope", "telemetry: tracer name is empty")
        version = as_text(instrumenting_library_version or "")
        url = as_text(schema_url or "")
        cleaned, _ = clean_mapping(attributes, MAX_SCOPE_ATTRIBUTES, None)
        pairs = tuple(sorted((key, repr(value)) for key, value in cleaned.items()))
        key = (name, version, url, pairs)
        with self._lock:
            tracer = self._tracers.get(key)
            if tracer is None:
                scope = Scope(name, version, url, cleaned)
                tracer = RecorderTracer(
                    self._core, scope, self._verdicts, self.local_traces
                )
                if len(self._tracers) < MAX_TRACERS:
                    self._tracers[key] = tracer
            return tracer

    def add_span_processor(self, span_processor: "SpanProcessor") -> None:
        """Register `span_processor` for spans that start from now on.

        ``on_start`` receives the live span and ``on_end`` an SDK ``ReadableSpan``, both
        redacted and on the application's thread. Building the latter costs slightly
        more than an SDK span. Without a call to `shutdown`, the processor is shut down
        at process exit, with a timeout of five seconds.
        """
        self._processors.add(span_processor)

    def _set_call_locator(self, locate: Callable[[], dict[str, str | int]]) -> None:
        self._core.locate_call = locate

    def _set_start_hook(self, hook: Callable[[RecordedSpan], None]) -> None:
        self._core.start_hook = hook
        self._core.observes_starts = True

    def force_flush(self, timeout_millis: int = 30_000) -> bool:
        """Flush the sink and all processors.

        Returns:
            True if all finished within `timeout_millis`. Otherwise a daemon thread may
                still be flushing.
        """
        deadline_s = monotonic() + timeout_millis / 1000
        # Without a timeout, the caller only wants to start an export.
        if self.local_traces is not None and timeout_millis:
            self.local_traces.flush()
        done = True
        if isinstance(self._sink, Drainable):
            done = self._sink.force_flush(max(0.0, deadline_s - monotonic()))
        return self._processors.force_flush(max(0.0, deadline_s - monotonic())) and done

    def shutdown(self, timeout_s: float = DEFAULT_TIMEOUT_S) -> bool:
        """Flush and stop the sink and processors; return whether that took under `timeout_s`.

        Spans can still be created afterwards; the sink decides how to handle them.
        """
        deadline_s = monotonic() + timeout_s
        done = True
        if isinstance(self._sink, Drainable):
            done = self._sink.shutdown(timeout_s)
        return self._processors.shutdown(max(0.0, deadline_s - monotonic())) and done


def _local_traces(
    core: RecorderCore, sampler: "Sampler", clock: "Clock | None"
) -> "LocalTraces | None":
    if not isinstance(sampler, ByOutcome) or core.put is None:
        return None
    from zerostate.telemetry.recorder.deferred.local_traces import (  # noqa: PLC0415  # loads the tables of conventions
        LocalTraces,
    )

    return LocalTraces(core, clock)


def _cleaned(resource: Mapping[str, AnyValue]) -> Mapping[str, AnyValue]:
    attributes, _ = clean_mapping(resource, max(len(resource), 1), None)
    return attributes
