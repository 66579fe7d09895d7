"""Extraction of the instrumentation scope from Jaeger and Zipkin tags."""

from collections.abc import Mapping
from typing import Final

from zerostate.stack.otlp import AnyValue, Scope

# OpenTelemetry used the otel.library.* names until 2022.
_NAME_KEYS: Final = ("otel.scope.name", "otel.library.name")
_VERSION_KEYS: Final = ("otel.scope.version", "otel.library.version")

SCOPE_KEYS: Final = frozenset(_NAME_KEYS + _VERSION_KEYS)


def scope_of(tags: Mapping[str, AnyValue]) -> Scope:
    return Scope(_first(tags, _NAME_KEYS), _first(tags, _VERSION_KEYS))


def _first(tags: Mapping[str, AnyValue], keys: tuple[str, ...]) -> str:
    values = (tags.get(key) for key in keys)
    return next((value for value in values if isinstance(value, str)), "")
