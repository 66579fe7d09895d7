"""Tracing state of a pytest session: span capture, and export of one trace per test."""

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from copy import copy
from typing import TYPE_CHECKING, Any, Final, final
from weakref import WeakSet

from opentelemetry import context, trace
from opentelemetry.context import Context
from opentelemetry.sdk.trace import ReadableSpan, SpanProcessor
from opentelemetry.trace import INVALID_SPAN, Span, StatusCode
from typing_extensions import override

from zerostate import testing
from zerostate._base.run_files import (
    BACKGROUND,
    BODY_END,
    BODY_START,
    TEST_NAME,
    TEST_STATUS,
)
from zerostate.telemetry import (
    TelemetryConfig,
    TelemetryHandle,
    init_tracer,
    record_error,
    run_file,
)
from zerostate.telemetry import provider as process_provider
from zerostate.telemetry.environment import child_environment
from zerostate.telemetry.profiling import code_hash
from zerostate.telemetry.program.instrumentations import (
    activate_instrumentations,
    is_automatic,
)
from zerostate.telemetry.program.own_providers import allow_own_providers
from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.runtime import real_time
from zerostate.telemetry.settings.effective import UNKNOWN_SERVICE, resolve
from zerostate.telemetry.tracer import DEFAULT_TIMEOUT_S
from zerostate.testing.automatic_calls import AutomaticCalls

if TYPE_CHECKING:
    from zerostate.testing.captured_spans import CapturedSpans

_RUN_VARIABLE: Final = "_ZEROSTATE_RUN"
"""Set in every process of ``zerostate run``."""

_TEST_KEY: Final = context.create_key("zerostate-test")
"""Holds the test's span in its context, which its tasks and the jobs of pools inherit."""


@final
class TracingSession(SpanProcessor):
    """Span processor that follows the global provider, whoever installs it and when."""

    def __init__(self) -> None:
        self._observed: WeakSet[object] = WeakSet()
        self._exporter: TelemetryHandle | None = None
        self._fallback: TelemetryHandle | None = None
        """Records for the current capture if the application has no provider."""
        self._captured: CapturedSpans | None = None
        self._calls = AutomaticCalls()
        self._test_span: Span = INVALID_SPAN
        self._test_thread = 0
        self._status = ""
        self._errors: list[BaseException] = []
        self._exit_timeout_s = DEFAULT_TIMEOUT_S
        process_provider.install_listeners.append(self._observe)

    def start_export(
        self, endpoint: str | None, default_service: str, *, exports: bool = True
    ) -> None:
        """Export a trace for each following test; without `exports`, only to a run's file.

        Raises:
            ConfigError: `endpoint` is invalid.
        """
        name = resolve(TelemetryConfig()).service_name
        config = TelemetryConfig(
            service_name=default_service if name.startswith(UNKNOWN_SERVICE) else name,
            otlp_endpoint=endpoint,
            exports=exports,
            enabled=True,
            sampling_rate=1.0,
        )
        is_off = process_provider.is_off(trace.get_tracer_provider())
        self._exit_timeout_s = DEFAULT_TIMEOUT_S if exports else run_file.EXIT_TIMEOUT_S
        self._exporter = (
            init_tracer(config) if is_off else TelemetryHandle(resolve(config))
        )

    def instrument(self, note: Callable[[str], None], *, exports: bool) -> None:
        """Trace libraries as ``zerostate run`` does, unless a wrapper already does."""
        provider: Any = trace.get_tracer_provider()
        exporter = self._exporter
        if exporter and getattr(provider, "current", None) is exporter.provider:
            real_time.protect()
            activate_instrumentations(note, tracer_provider=provider)
            self._calls.is_activated = True
            allow_own_providers(exporter, note, is_exported=exports)

    def instrument_calls(self) -> None:
        """Trace queries and HTTP calls for captures, unless all libraries are traced."""
        if not os.environ.get(_RUN_VARIABLE):
            self._calls.activate()

    def close(self) -> None:
        self._calls.close()
        process_provider.install_listeners.remove(self._observe)
        if self._exporter is not None:
            self._exporter.shutdown(self._exit_timeout_s)

    @contextmanager
    def capture(self) -> Iterator["CapturedSpans"]:
        self.instrument_calls()
        self._captured = captured = testing.CapturedSpans()
        try:
            self._observe()
            with self._calls.capture(captured):
                yield captured
        finally:
            self._captured = None
            self._stop_fallback()

    @contextmanager
    def trace_test(self, name: str, function: object = None) -> Iterator[None]:
        """Record the root span of a test, if export is enabled.

        The span is not made current, because server instrumentations would then start
        INTERNAL spans instead of SERVER spans; `on_start` adopts root spans instead.
        """
        if self._exporter is None:
            yield
            return
        self.start_attempt()
        attributes = {TEST_NAME: name, **code_hash.hash_attributes(function)}
        self._test_thread = threading.get_ident()
        self._test_span = span = self._exporter.get_tracer("pytest").start_span(
            name, Context(), attributes=attributes
        )
        try:
            self._observe()
            with _outside_the_run_span(span):
                token = context.attach(own := context.set_value(_TEST_KEY, span))
                try:
                    yield
                finally:
                    # A shared fixture may have attached a context for later tests.
                    if context.get_current() is own:
                        context.detach(token)
        finally:
            self._end_test()

    def start_attempt(self) -> None:
        """Forget the outcome so far, because only the last attempt of a test counts."""
        self._status = ""
        self._errors.clear()

    def _end_test(self) -> None:
        span, self._test_span = self._test_span, INVALID_SPAN
        if self._status:
            span.set_attribute(TEST_STATUS, self._status)
        if self._status == "fail":
            span.set_status(StatusCode.ERROR)
        while self._errors:
            record_error(span, self._errors.pop(0))
        span.end()

    @contextmanager
    def trace_body(self, *, is_random: bool) -> Iterator[None]:
        """Mark the part of a test that ``zerostate diff`` compares; none if `is_random`."""
        if not is_random:
            self._test_span.add_event(BODY_START)
        try:
            yield
        finally:
            if is_random:
                self._test_span.add_event(BODY_START)
            self._test_span.add_event(BODY_END)

    def record_status(self, status: str) -> None:
        if self._status != "fail":
            self._status = status

    def record_failure(self, error: BaseException | None) -> list[tuple[str, str]]:
        """Mark the test's span as failed; return titled sections for the test report."""
        span, self._status = self._test_span, "fail"
        if error is not None and span is not INVALID_SPAN:
            self._errors.append(error)
        sections = []
        if self._captured is not None and self._captured.spans:
            sections.append(("Captured spans", self._captured.summary()))
        if trace_id := span.get_span_context().trace_id:
            sections.append(("Trace", f"zerostate trace show {trace_id:032x}"))
        return sections

    @override
    def on_start(self, span: Span, parent_context: Context | None = None) -> None:
        test = self._test_span.get_span_context()
        if not test.is_valid or getattr(span, "parent", None) is not None:
            return
        is_own_thread = threading.get_ident() == self._test_thread
        if not is_own_thread and context.get_value(_TEST_KEY) is not self._test_span:
            span.set_attribute(BACKGROUND, value=True)
        if isinstance(span, RecordedSpan):
            span.trace_id, span.parent_id = test.trace_id, test.span_id
            span.built_context = None
        else:  # the ids of an SDK span are immutable
            self._test_span.add_link(span.get_span_context())

    @property
    def zerostate_skips_ends(self) -> bool:
        """Spare the recorder a copy of each span while no test captures them."""
        return self._captured is None

    @override
    def on_end(self, span: ReadableSpan) -> None:
        if (captured := self._captured) is None:
            return
        test_id = self._test_span.get_span_context().span_id
        if span.parent is not None and span.parent.span_id == test_id:
            # Assertions must see the same tree with and without export.
            span = copy(span)
            span._parent = None  # noqa: SLF001  # the SDK has no setter
        if (scope := span.instrumentation_scope) and is_automatic(scope.name):
            self._calls.on_end(span)
        else:
            captured.spans.append(span)

    @override
    def force_flush(self, timeout_millis: int = 30_000) -> bool:
        return True

    def _observe(self) -> None:
        """Ensure that a recording provider is installed and notifies this processor."""
        if self._captured is None and self._test_span is INVALID_SPAN:
            return
        provider: Any = trace.get_tracer_provider()
        if process_provider.is_off(provider):
            if process_provider.third_party_provider():
                raise RuntimeError(
                    "cannot capture spans: the global tracer provider is a"
                    " NoOpTracerProvider, and OpenTelemetry does not allow replacing it"
                )
            self._install()  # calls this method again
            return
        provider = getattr(provider, "current", provider)
        if provider not in self._observed:
            self._observed.add(provider)
            provider.add_span_processor(self)

    def _install(self) -> None:
        if self._exporter is not None:
            process_provider.install(self._exporter.provider)
            return
        self._stop_fallback()
        self._fallback = init_tracer(
            TelemetryConfig(
                service_name="pytest", enabled=True, exports=False, sampling_rate=1.0
            )
        )

    def _stop_fallback(self) -> None:
        fallback, self._fallback = self._fallback, None
        if fallback is not None:
            fallback.shutdown()


@contextmanager
def _outside_the_run_span(test: Span) -> Iterator[None]:
    """Keep a test and its subprocesses out of the root span of ``zerostate run``."""
    with ExitStack() as stack:
        if os.environ.get(_RUN_VARIABLE):
            stack.callback(context.detach, context.attach(Context()))
            inherited = child_environment({}, trace.set_span_in_context(test))
            for name in inherited:
                if name in os.environ:
                    stack.callback(os.environ.__setitem__, name, os.environ[name])
                else:
                    stack.callback(os.environ.pop, name, None)
            os.environ.update(inherited)
        yield
