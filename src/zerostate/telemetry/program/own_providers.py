"""Support for a program that configures OpenTelemetry itself.

OpenTelemetry accepts one global provider per signal, and the tracer has come first. It
therefore steps aside when the program sets its own, and takes copies of the spans.
"""

import functools
import os
import sys
from collections.abc import Callable
from importlib import import_module
from types import ModuleType
from typing import Any, Final, final

from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.util._once import Once
from typing_extensions import override

from zerostate.errors import ConfigError
from zerostate.telemetry.program.fastapi_telemetry import prevent_second_export
from zerostate.telemetry.program.instrumentations import is_automatic
from zerostate.telemetry.provider import DelegatingTracerProvider
from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.exporter_endpoints import endpoints_of, parse_endpoint
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.private_patches import can_patch
from zerostate.telemetry.serving.untraced import WATCH
from zerostate.telemetry.tracer import TelemetryHandle

CONFIG_FILE_VARIABLE: Final = "OTEL_CONFIG_FILE"

_IN_MEMORY_EXPORTER: Final = "opentelemetry.sdk.trace.export.in_memory_span_exporter"
_SAMPLED: Final = trace.TraceFlags(trace.TraceFlags.SAMPLED)

global_provider: Final = trace.get_tracer_provider

DISPLACED: Final[list[trace.TracerProvider]] = []
"""The tracer's provider, once the program has set its own. It may still get automatic spans."""


def when_spans_are_observed(callback: Callable[[], None]) -> None:
    """Call `callback` when the program prepares to export or capture spans itself."""

    def patch(sdk: ModuleType) -> None:
        initialise = sdk.TracerProvider.__init__

        @functools.wraps(initialise)
        def observed(*args: object, **kwargs: object) -> None:
            callback()
            initialise(*args, **kwargs)

        sdk.TracerProvider.__init__ = observed

    when_imported("opentelemetry.sdk.trace", patch)
    when_imported("zerostate.testing", lambda _: callback())


def allow_own_providers(
    telemetry: TelemetryHandle, note: Callable[[str], None], *, is_exported: bool
) -> None:
    """Let the program replace the global tracer and logger providers once.

    Args:
        is_exported: Whether `telemetry` has a receiver, which must not get spans twice.
    """
    if logs := sys.modules.get("zerostate.telemetry.log_export.logger_provider"):
        logs.api.set_logger_provider.__globals__["_LOGGER_PROVIDER_SET_ONCE"] = Once()
    switch = trace.get_tracer_provider()
    if not isinstance(switch, DelegatingTracerProvider) or not can_patch(trace):
        return
    export_url = telemetry._config.traces_url if is_exported else ""  # noqa: SLF001  # not for users
    ours, original = switch.current, trace._set_tracer_provider  # noqa: SLF001  # behind every alias of the public function
    prevent_second_export(lambda: is_exported and switch.current is ours)

    def set_provider(provider: Any, log: bool) -> None:  # noqa: ANN401, FBT001  # the original's signature
        if switch.current is not ours and trace.get_tracer_provider() is switch:
            original(switch, False)  # the program has called `init_tracer`
        original(provider, log)
        if provider is switch or trace.get_tracer_provider() is not provider:
            return
        switch.switch(_Shared(ours, provider))
        DISPLACED.append(ours)
        if hasattr(provider, "add_span_processor"):
            provider.add_span_processor(_Copier(ours, provider, export_url))
        else:
            note(f"spans go only to the program's {type(provider).__name__}")

    vars(trace).update(
        _TRACER_PROVIDER_SET_ONCE=Once(), _set_tracer_provider=set_provider
    )


def apply_config_file() -> None:
    """Configure the SDK from OTEL_CONFIG_FILE, as if the program had done so.

    Raises:
        ConfigError: The file or the package that reads it cannot be loaded.
    """
    if not (path := os.environ.get(CONFIG_FILE_VARIABLE)):
        return
    try:
        configuration = import_module("opentelemetry.configuration")
    except ModuleNotFoundError as error:
        raise ConfigError(
            f"{CONFIG_FILE_VARIABLE} is ignored; run: pip install"
            " opentelemetry-configuration"
        ) from error
    try:
        configuration.configure_sdk(configuration.load_config_file(path))
    except Exception as error:  # third-party code
        raise ConfigError(f"{CONFIG_FILE_VARIABLE}: {path}: {error}") from error


@final
class _Shared(trace.TracerProvider):
    """The program's provider, for the tracers that were obtained before it was set."""

    def __init__(
        self, ours: trace.TracerProvider, theirs: trace.TracerProvider
    ) -> None:
        self._ours, self._theirs = ours, theirs

    def __getattr__(self, name: str) -> object:
        return getattr(self._theirs, name)

    @override
    def get_tracer(self, name: str, *args: Any, **kwargs: Any) -> trace.Tracer:  # type: ignore[override]  # called positionally
        # A test must capture only the spans that it captures without the tracer.
        is_hidden = _IN_MEMORY_EXPORTER in sys.modules and is_automatic(name)
        provider = self._ours if is_hidden else self._theirs
        return provider.get_tracer(name, *args, **kwargs)


@final
class _Copier:
    """Span processor that records the SDK's spans a second time, with the same ids."""

    def __init__(self, ours: trace.TracerProvider, theirs: object, url: str) -> None:
        self._ours, self._theirs = ours, theirs
        self._endpoint = parse_endpoint(url)

    def __getattr__(self, name: str) -> Callable[..., bool]:
        # The other methods of a processor, which vary with the SDK's version.
        if name.startswith("__"):
            raise AttributeError(name)
        return lambda *_, **__: True

    def on_end(self, span: Any) -> None:  # noqa: ANN401  # the SDK is not imported
        WATCH.is_traced |= span.kind is trace.SpanKind.SERVER
        processors = getattr(self._theirs, "_active_span_processor", None)
        ids, scope = span.context, span.instrumentation_scope
        if not ids.trace_flags.sampled or self._endpoint in {*endpoints_of(processors)}:
            return
        # A sampled parent passes on the trace id and the program's sampling decision.
        parent_id = span.parent.span_id if span.parent else 0
        is_remote = bool(span.parent and span.parent.is_remote)
        parent = trace.SpanContext(
            ids.trace_id, parent_id or 1, is_remote, _SAMPLED, ids.trace_state
        )
        copy = self._ours.get_tracer(scope.name, scope.version).start_span(
            span.name,
            trace.set_span_in_context(trace.NonRecordingSpan(parent), Context()),
            span.kind,
            span.attributes,
            span.links,
            span.start_time,
        )
        if isinstance(copy, RecordedSpan):
            copy.span_id, copy.parent_id = ids.span_id, parent_id
            copy.given_parent, copy.built_context = span.parent, None
            for event in span.events:
                copy.add_event(event.name, event.attributes, event.timestamp)
            copy.set_status(span.status)
            copy.end(span.end_time)
