"""Replaceable global tracer provider.

OpenTelemetry allows the global provider to be set only once, but tests and reloading
servers shut tracing down and restart it. The installed provider is therefore a proxy that
delegates to the current one.
"""

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, Final, TypeAlias, final

from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.trace import (
    INVALID_SPAN,
    Link,
    NonRecordingSpan,
    Span,
    SpanKind,
    Tracer,
)
from opentelemetry.trace import (
    TracerProvider as TracerProvider,  # noqa: PLC0414  # part of our own API
)
from opentelemetry.util.types import AnyValue, Attributes
from typing_extensions import override

from zerostate.telemetry.disabled import DISABLED_TRACER
from zerostate.telemetry.runtime.runtime_context import SPAN_KEY, get_context

if TYPE_CHECKING:
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import SpanProcessor

_SERVER: Final = SpanKind.SERVER
_CONSUMER: Final = SpanKind.CONSUMER

_ServerHook: TypeAlias = Callable[[str, Attributes], Callable[[Span], None] | None]

server_span_hook: _ServerHook | None = None
"""Called before a global tracer starts a server span; its result receives that span."""

consumer_span_hook: Callable[[], None] | None = None
"""Called before a global tracer starts a consumer span."""


@final
class DisabledProvider(trace.NoOpTracerProvider):
    """No-op provider with the additional methods of the SDK's provider.

    Lets applications that add processors or flush run with tracing disabled.
    """

    def __init__(self, resource_attributes: Mapping[str, AnyValue]) -> None:
        self.resource_attributes: Final = resource_attributes

    @property
    def resource(self) -> "Resource":
        """The resource of this process. Imports the SDK."""
        from opentelemetry.sdk.resources import (  # noqa: PLC0415  # heavy; rarely needed
            Resource,
        )

        return Resource(self.resource_attributes)

    @override
    def get_tracer(
        self,
        instrumenting_module_name: str,
        instrumenting_library_version: str | None = None,
        schema_url: str | None = None,
        attributes: Attributes = None,
    ) -> Tracer:
        return DISABLED_TRACER

    def add_span_processor(self, span_processor: "SpanProcessor") -> None:
        """Ignore the processor."""

    def force_flush(self, timeout_millis: int = 30_000) -> bool:  # noqa: ARG002  # SDK signature
        return True

    def shutdown(self) -> bool:
        return True


@final
class DelegatingTracerProvider(TracerProvider):
    """Proxy that delegates every call to the current provider.

    This includes SDK attributes such as `resource`, `add_span_processor` and `force_flush`.
    """

    def __init__(self) -> None:
        self._current: TracerProvider = DisabledProvider({})
        self.generation = 0

    def __getattr__(self, name: str) -> Any:  # noqa: ANN401  # delegated
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._current, name)

    def switch(self, provider: TracerProvider) -> None:
        """Make `provider` the delegate, including for existing tracers."""
        self._current = provider
        self.generation += 1

    def disable_recording(self) -> None:
        """Stop recording, but retain the resource attributes."""
        self.switch(DisabledProvider(getattr(self._current, "resource_attributes", {})))

    def shutdown(self) -> bool:
        """Flush and stop recording until another provider is installed.

        Returns:
            True if the flush completed within the current provider's timeout.
        """
        stopped: Any = self._current
        self.disable_recording()
        return stopped.shutdown() is not False

    @property
    def current(self) -> TracerProvider:
        return self._current

    @override
    def get_tracer(
        self,
        instrumenting_module_name: str,
        instrumenting_library_version: str | None = None,
        schema_url: str | None = None,
        attributes: Attributes = None,
    ) -> Tracer:
        name, version = instrumenting_module_name, instrumenting_library_version
        return _DelegatingTracer(self, name, version, schema_url, attributes)


def is_off(provider: TracerProvider) -> bool:
    """Return whether `provider` is currently a known no-op provider."""
    if type(provider) is DelegatingTracerProvider:
        provider = provider.current
    # `isinstance` is slow for abstract classes, so the common cases come first.
    kind = type(provider)
    return kind in _OFF or not _OFF.isdisjoint(kind.__mro__)


_OFF: Final = frozenset(
    {DisabledProvider, trace.NoOpTracerProvider, trace.ProxyTracerProvider}
)


def span_if_off(provider: TracerProvider | None) -> Span | None:
    """Return the current span if a new one would be identical because tracing is off.

    None as `provider` means the global provider.
    """
    current = get_context().get(SPAN_KEY, INVALID_SPAN)
    if type(current) is NonRecordingSpan and is_off(
        provider or trace.get_tracer_provider()
    ):
        return current
    return None


@final
class _DelegatingTracer(Tracer):
    def __init__(
        self,
        switch: DelegatingTracerProvider,
        name: str,
        version: str | None,
        schema_url: str | None,
        attributes: Attributes,
    ) -> None:
        self._switch = switch
        self._scope = (name, version, schema_url, attributes)
        self._generation = -1
        self._tracer: Tracer = DISABLED_TRACER

    def _refresh(self) -> None:
        generation = self._switch.generation
        self._tracer = self._switch.current.get_tracer(*self._scope)
        self._generation = generation

    def delegate(self) -> Tracer:
        if self._generation != self._switch.generation:
            self._refresh()
        return self._tracer

    @override
    def start_span(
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
        if self._generation != self._switch.generation:
            self._refresh()
        adopt = None
        if kind is _SERVER and server_span_hook is not None:
            adopt = server_span_hook(name, attributes)
        elif kind is _CONSUMER and consumer_span_hook is not None:
            consumer_span_hook()
        span = self._tracer.start_span(
            name,
            context,
            kind,
            attributes,
            links,
            start_time,
            record_exception,
            set_status_on_exception,
        )
        if adopt is not None:
            adopt(span)
        return span

    @override
    def start_as_current_span(  # type: ignore[override]  # the API's own decorator type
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
    ) -> AbstractContextManager[Span] | Iterator[Span]:
        if self._generation != self._switch.generation:
            self._refresh()
        opened = self._tracer.start_as_current_span(
            name,
            context,
            kind,
            attributes,
            links,
            start_time,
            record_exception,
            set_status_on_exception,
            end_on_exit,
        )
        if (kind is _SERVER or kind is _CONSUMER) and hasattr(opened, "tracer"):
            opened.tracer = self  # the recorder's then starts its span through the hook
        return opened


def delegate_of(tracer: object) -> object:
    """Return the tracer that would start a span of `tracer` now."""
    if type(tracer) is not _DelegatingTracer:
        return tracer
    return tracer.delegate()


_SWITCH: Final = DelegatingTracerProvider()
_LOCK: Final = threading.Lock()

install_listeners: Final[list[Callable[[], None]]] = []
"""Called after each successful `install`."""


def install(provider: TracerProvider) -> bool:
    """Install `provider` globally; return False if a third-party provider is already set."""
    with _LOCK:
        installed = trace.get_tracer_provider()
        if isinstance(installed, trace.ProxyTracerProvider):
            trace.set_tracer_provider(_SWITCH)
        elif installed is not _SWITCH:
            return False
        _SWITCH.switch(provider)
    for listener in install_listeners:
        listener()
    return True


def uninstall(provider: TracerProvider) -> None:
    with _LOCK:
        if _SWITCH.current is provider:
            _SWITCH.disable_recording()


def third_party_provider() -> str | None:
    """Return the class name of an installed third-party provider, or None."""
    installed = trace.get_tracer_provider()
    if installed is _SWITCH or isinstance(installed, trace.ProxyTracerProvider):
        return None
    return f"{type(installed).__module__}.{type(installed).__qualname__}"
