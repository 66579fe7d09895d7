"""Direct access to OpenTelemetry's context storage, without the API's wrapper functions."""

from collections.abc import Callable
from typing import Final

from opentelemetry import context as otel_context
from opentelemetry.context import Context
from opentelemetry.trace import propagation

SPAN_KEY: Final = propagation._SPAN_KEY  # noqa: SLF001  # what get_current_span reads
"""Key of the current span in a `Context`."""

_runtime: Final = otel_context._RUNTIME_CONTEXT  # noqa: SLF001  # skips the attach and detach wrappers
# With the default runtime context, these three are C methods of one ContextVar.
_variable: Final = getattr(_runtime, "_current_context", None)
get_context: Final[Callable[[], Context]] = getattr(
    _variable, "get", _runtime.get_current
)
set_context: Final = getattr(_variable, "set", _runtime.attach)
reset_context: Final = getattr(_variable, "reset", _runtime.detach)
