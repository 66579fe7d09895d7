"""Rule-based sampler selection, and annotation of sampled spans."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import translate
from typing import final

from opentelemetry.trace import SpanKind
from opentelemetry.util.types import AttributeValue
from typing_extensions import override

from zerostate.telemetry.sampling.contract import ComposableSampler, Intent, Query


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """Match conditions and the sampler for matching spans. All set conditions must match."""

    sampler: ComposableSampler
    """Sampler for the matching spans."""

    name: str = "*"
    """Glob over the span's name (``payment.*``), case-sensitive."""

    attributes: Mapping[str, AttributeValue] = field(default_factory=dict)
    """Required initial attributes. Strings are glob patterns; other values must be equal."""

    kind: SpanKind | None = None
    """Required span kind; None matches any."""

    is_root: bool | None = None
    """Whether the span must be a root (True) or a child (False); None matches both."""


@final
class Rules(ComposableSampler):
    """Sampler that delegates to the first matching rule, or to `otherwise`.

    As the root of a `ParentBased` it samples entire traces by their root span. Used
    alone it decides per span, so traces may be incomplete.
    """

    def __init__(self, rules: Sequence[Rule], otherwise: ComposableSampler) -> None:
        self._rules = tuple(_CompiledRule(rule) for rule in rules)
        self._otherwise = otherwise

    @override
    def intent(self, query: Query) -> Intent:
        for rule in self._rules:
            if rule.matches(query):
                return rule.sampler.intent(query)
        return self._otherwise.intent(query)

    @override
    def __repr__(self) -> str:
        rules = "".join(f"{rule!r}, " for rule in self._rules)
        return f"Rules({rules}otherwise {self._otherwise!r})"


@final
class Annotated(ComposableSampler):
    """Sampler that adds `attributes` to the spans that `sampler` samples."""

    def __init__(
        self, sampler: ComposableSampler, attributes: Mapping[str, AttributeValue]
    ) -> None:
        self._sampler = sampler
        self._attributes = dict(attributes)

    @override
    def intent(self, query: Query) -> Intent:
        intent = self._sampler.intent(query)
        added = self._attributes | dict(intent.attributes or {})
        return intent._replace(attributes=added)

    @override
    def __repr__(self) -> str:
        return f"Annotated({self._sampler!r}, {self._attributes!r})"


@final
class _CompiledRule:
    def __init__(self, rule: Rule) -> None:
        self.sampler = rule.sampler
        self._rule = rule
        self._is_name = re.compile(translate(rule.name)).match
        self._globs = {
            key: re.compile(translate(wanted)).match
            for key, wanted in rule.attributes.items()
            if isinstance(wanted, str)
        }

    def matches(self, query: Query) -> bool:
        rule = self._rule
        if rule.kind is not None and query.kind is not rule.kind:
            return False
        if rule.is_root is not None and (query.parent is None) != rule.is_root:
            return False
        if rule.name != "*" and self._is_name(query.name) is None:
            return False
        if not rule.attributes:
            return True
        attributes = query.attributes
        return attributes is not None and all(
            key in attributes and self._is_value(key, attributes[key])
            for key in rule.attributes
        )

    def _is_value(self, key: str, value: AttributeValue) -> bool:
        glob = self._globs.get(key)
        if glob is not None:
            return isinstance(value, str) and glob(value) is not None
        try:
            return bool(value == self._rule.attributes[key])
        except Exception:  # noqa: BLE001  # a failing __eq__ is not a match
            return False

    @override
    def __repr__(self) -> str:
        rule = self._rule
        parts = [] if rule.name == "*" else [rule.name]
        parts += [f"{key}={value!r}" for key, value in rule.attributes.items()]
        parts += [] if rule.kind is None else [rule.kind.name]
        parts += [] if rule.is_root is None else ["root" if rule.is_root else "child"]
        return f"{' '.join(parts) or '*'}: {self.sampler!r}"
