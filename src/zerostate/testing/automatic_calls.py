"""The capture of the calls that only ZeroState's instrumentations trace.

They have a provider of their own, so the application's exporters and other tests never
receive their spans.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import TYPE_CHECKING, Any, final

from opentelemetry.sdk.trace import ReadableSpan, SpanProcessor
from opentelemetry.trace import SpanKind
from typing_extensions import override

from zerostate.telemetry import TelemetryConfig, TelemetryHandle
from zerostate.telemetry.program.instrumentations import is_automatic
from zerostate.telemetry.program.own_providers import DISPLACED
from zerostate.telemetry.provider import DelegatingTracerProvider
from zerostate.telemetry.sampling import AlwaysOn
from zerostate.telemetry.settings.effective import resolve
from zerostate.testing.call_visibility import CallVisibility
from zerostate.testing.traces import span_id

if TYPE_CHECKING:
    from zerostate.testing.captured_spans import CapturedSpans


@final
class AutomaticCalls(SpanProcessor):
    def __init__(self) -> None:
        self.is_activated = False
        self._switch = DelegatingTracerProvider()
        self._recorder: TelemetryHandle | None = None
        self._observed: set[object] = set()
        self._captured: CapturedSpans | None = None

    @cached_property
    def _visibility(self) -> CallVisibility:
        return CallVisibility()

    def activate(self) -> None:
        if self.is_activated:
            return
        self.is_activated = True
        config = TelemetryConfig(
            service_name="pytest",
            enabled=True,
            exports=False,
            sampler=AlwaysOn(),
            stack_sampling=False,
        )
        self._recorder = TelemetryHandle(resolve(config))
        self._observe(self._recorder.provider)
        self._visibility.activate(self._switch)

    def close(self) -> None:
        if self._recorder is not None:
            self._recorder.shutdown()

    @contextmanager
    def capture(self, captured: "CapturedSpans") -> Iterator[None]:
        self._visibility.forget_closed_connections()
        captured._visibility = self._visibility  # noqa: SLF001  # not for users
        for provider in DISPLACED:
            self._observe(provider)
        if self._recorder is not None:
            self._switch.switch(self._recorder.provider)
        self._captured = captured
        try:
            yield
        finally:
            self._captured = None
            self._switch.disable_recording()

    def _observe(self, provider: Any) -> None:  # noqa: ANN401  # the API's type has no processors
        if provider not in self._observed:
            self._observed.add(provider)
            provider.add_span_processor(self)

    @property
    def zerostate_skips_ends(self) -> bool:
        """Spare the recorder a copy of each span while no test captures them."""
        return self._captured is None

    @override
    def on_end(self, span: ReadableSpan) -> None:
        captured, scope = self._captured, span.instrumentation_scope
        is_call = span.kind is SpanKind.CLIENT and scope and is_automatic(scope.name)
        if captured is not None and is_call:
            # By id, because the tracer copies the spans of the program's provider.
            captured._automatic.setdefault(span_id(span), span)  # noqa: SLF001  # not for users

    @override
    def force_flush(self, timeout_millis: int = 30_000) -> bool:
        return True
