"""The ``include`` and ``exclude`` matchers, which select the items that a processor edits."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Final, Literal, TypeAlias, final

import numpy as np

from zerostate.stack.otlp import AnyValue, Resource, SpanKind, service_name
from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.log_model import SEVERITY_NUMBERS
from zerostate.stack.pipelines.log_batch import Batch, LogBatch
from zerostate.stack.pipelines.ottl.values import as_string
from zerostate.stack.pipelines.patterns import compile_patterns, matches_any
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.span_values import SpanValues

_Predicate: TypeAlias = tuple[Callable[[Any], SpanValues], Callable[[AnyValue], bool]]
"""A value extractor and a predicate on the extracted value."""


_KINDS: Final = {int(kind): f"SPAN_KIND_{kind.name}" for kind in SpanKind}

_ONLY_FOR: Final = {
    "span_names": "traces",
    "span_kinds": "traces",
    "log_bodies": "logs",
    "log_severity_texts": "logs",
    "log_severity_number": "logs",
}


@dataclass(frozen=True, slots=True)
class AttributeMatch:
    """An attribute to match. Without `value`, any value matches."""

    key: str
    value: object = None


@dataclass(frozen=True, slots=True)
class LibraryMatch:
    """An instrumentation scope to match. Without `version`, any version matches."""

    name: str
    version: str | None = None


@dataclass(frozen=True, slots=True)
class SeverityMatch:
    """The lowest severity to match, as a number or a name such as ``WARN``."""

    min: str
    match_undefined: bool = False

    def __post_init__(self) -> None:
        if not (self.min.isdecimal() or self.min.upper() in SEVERITY_NUMBERS):
            raise ValueError(f"min: expected a severity such as WARN, got {self.min!r}")

    def matches(self, number: AnyValue) -> bool:
        if not (isinstance(number, int) and number):
            return self.match_undefined
        return number >= (SEVERITY_NUMBERS.get(self.min.upper()) or int(self.min))


@dataclass(frozen=True, slots=True)
class MatchSettings:
    """Criteria for selecting spans or log records.

    All criteria must match; a list of strings matches if any entry does. With
    ``match_type: regexp``, the strings are unanchored patterns.
    """

    match_type: Literal["strict", "regexp"]
    services: tuple[str, ...] = ()
    span_names: tuple[str, ...] = ()
    span_kinds: tuple[str, ...] = ()
    attributes: tuple[AttributeMatch, ...] = ()
    resources: tuple[AttributeMatch, ...] = ()
    libraries: tuple[LibraryMatch, ...] = ()
    log_bodies: tuple[str, ...] = ()
    log_severity_texts: tuple[str, ...] = ()
    log_severity_number: SeverityMatch | None = None

    def check_signal(self, signal: PipelineSignal) -> None:
        """Raise ValueError if a property does not exist in `signal`."""
        for name, only in _ONLY_FOR.items():
            if getattr(self, name) and signal != only:
                raise ValueError(f"{name} applies only to {only}")

    def __post_init__(self) -> None:
        matcher = SpanMatcher(self)
        for kind in self.span_kinds if self.match_type == "strict" else ():
            if kind not in _KINDS.values():
                expected = ", ".join(_KINDS.values())
                raise ValueError(f"span_kinds: expected {expected}, got {kind!r}")
        if not matcher.predicates:
            raise ValueError("at least one property to match is required")


@final
class SpanMatcher:
    """Vectorised matcher for `MatchSettings`."""

    def __init__(self, settings: MatchSettings) -> None:
        self._is_strict = settings.match_type == "strict"
        self.predicates: Final = list(self._predicates(settings))

    def matches(self, spans: Batch) -> Numbers:
        is_match = np.ones(len(spans), bool)
        for values, predicate in self.predicates:
            is_match &= values(spans).where(predicate)
        return is_match

    def _predicates(self, settings: MatchSettings) -> Iterator[_Predicate]:
        if settings.services:
            yield _service, self._is_one_of(settings.services)
        if settings.span_names:
            yield SpanBatch.names, self._is_one_of(settings.span_names)
        if settings.span_kinds:
            yield _kind, self._is_one_of(settings.span_kinds)
        yield from self._log_predicates(settings)
        for attribute in settings.attributes:
            yield _attribute(attribute.key), self._attribute_predicate(attribute)
        for attribute in settings.resources:
            yield _of_resource(attribute.key), self._attribute_predicate(attribute)
        for library in settings.libraries:
            yield _scope_name, self._is_one_of([library.name])
            if library.version is not None:
                yield _scope_version, self._is_one_of([library.version])

    def _log_predicates(self, settings: MatchSettings) -> Iterator[_Predicate]:
        if settings.log_bodies:
            is_listed = self._is_one_of(settings.log_bodies)
            yield _body, lambda body: is_listed(as_string(body))
        if settings.log_severity_texts:
            yield _severity_text, self._is_one_of(settings.log_severity_texts)
        if settings.log_severity_number:
            yield _severity_number, settings.log_severity_number.matches

    def _is_one_of(self, strings: Iterable[str]) -> Callable[[AnyValue], bool]:
        if self._is_strict:
            return frozenset(strings).__contains__
        patterns = compile_patterns("match_type regexp", strings)
        return lambda value: matches_any(patterns, _text(value))

    def _attribute_predicate(
        self, expected: AttributeMatch
    ) -> Callable[[AnyValue], bool]:
        value = expected.value
        if value is None:
            return lambda actual: actual is not None
        if self._is_strict:
            return lambda actual: type(actual) is type(value) and actual == value
        is_match = self._is_one_of([_text(value)])
        return lambda actual: isinstance(actual, str | int | float) and is_match(actual)


def _text(value: object) -> str:
    if isinstance(value, float):
        return np.format_float_positional(value, trim="-")
    return str(value).lower() if isinstance(value, bool) else str(value)


def _body(logs: LogBatch) -> SpanValues:
    return logs.values(lambda entry: entry.body)


def _severity_text(logs: LogBatch) -> SpanValues:
    return logs.values(lambda entry: entry.message.severity_text)


def _severity_number(logs: LogBatch) -> SpanValues:
    return logs.values(lambda entry: entry.message.severity_number)


def _service(spans: Batch) -> SpanValues:
    return spans.of_resource(service_name)


def _kind(spans: SpanBatch) -> SpanValues:
    distinct, numbers = np.unique(spans.spans.kind, return_inverse=True)
    return SpanValues(numbers, [_KINDS.get(kind, "") for kind in distinct.tolist()])


def _scope_name(spans: Batch) -> SpanValues:
    return spans.of_scope(lambda scope: scope.name)


def _scope_version(spans: Batch) -> SpanValues:
    return spans.of_scope(lambda scope: scope.version)


def _attribute(key: str) -> Callable[[Batch], SpanValues]:
    return lambda spans: spans.attribute(key)


def _of_resource(key: str) -> Callable[[Batch], SpanValues]:
    def value(resource: Resource) -> AnyValue:
        return dict(resource.attributes).get(key)

    return lambda spans: spans.of_resource(value)
