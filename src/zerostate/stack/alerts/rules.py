"""Alerting rules as Prometheus has them, with a TraceQL query each."""

import hashlib
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final, TypeVar, final
from urllib.parse import urlsplit

import yaml

from zerostate._base.settings_file import MAX_SETTINGS_BYTES, read_text
from zerostate.errors import ConfigError, QuerySyntaxError
from zerostate.stack.alerts.expression import Expression
from zerostate.stack.alerts.templates import Template
from zerostate.stack.config.yaml_reader import YamlText
from zerostate.units import NS_PER_MS, NS_PER_S

DEFAULT_RANGE_NS: Final = 300 * NS_PER_S
"""How much time a rule looks at unless told otherwise."""

DEFAULT_INTERVAL_NS: Final = 60 * NS_PER_S
"""Time between two evaluations of a group unless told otherwise."""

DEFAULT_OFFSET_NS: Final = 15 * NS_PER_S
"""How far in the past the time looked at ends unless told otherwise: spans are sent in
batches, some seconds after they end."""

_UNITS_NS: Final = {
    "ms": NS_PER_MS,
    "s": NS_PER_S,
    "m": 60 * NS_PER_S,
    "h": 3600 * NS_PER_S,
    "d": 86_400 * NS_PER_S,
    "w": 7 * 86_400 * NS_PER_S,
    "y": 365 * 86_400 * NS_PER_S,
}
_TERM: Final = re.compile(r"([0-9]{1,9})(ms|[smhdwy])")
_DURATION: Final = re.compile(rf"(?:{_TERM.pattern})+|0")

_FILE_KEYS: Final = ("groups", "webhook")
_GROUP_KEYS: Final = ("name", "interval", "query_offset", "rules")
_RULE_KEYS: Final = ("alert", "expr", "range", "for", "labels", "annotations")

_Part = TypeVar("_Part")


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """When to alert, and what to say then.

    Attributes:
        name: What the alert is called.
        expression: What must hold.
        range_ns: The time that is looked at.
        hold_ns: How long it must hold.
        labels: Added to those of the series.
        annotations: Texts for people.
    """

    name: str
    expression: Expression
    range_ns: int = DEFAULT_RANGE_NS
    hold_ns: int = 0
    labels: tuple[tuple[str, Template], ...] = ()
    annotations: tuple[tuple[str, Template], ...] = ()

    @property
    def id(self) -> str:
        """What its alerts are kept under: its name and labels, which no other rule has."""
        own = repr((self.name, sorted((key, one.text) for key, one in self.labels)))
        return hashlib.sha256(own.encode()).hexdigest()[:16]


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """Rules that are evaluated together."""

    name: str
    rules: tuple[Rule, ...]
    interval_ns: int = DEFAULT_INTERVAL_NS
    offset_ns: int = DEFAULT_OFFSET_NS


@dataclass(frozen=True, slots=True)
class RulesFile:
    """What an operator wants to be alerted of, and where."""

    groups: tuple[Group, ...]
    webhook: str | None = None

    def rules(self) -> Iterator[tuple[Group, Rule]]:
        """Yield each rule with its group."""
        return ((group, rule) for group in self.groups for rule in group.rules)


def read_rules(path: Path) -> RulesFile:
    """Return the rules in a file.

    Raises:
        ConfigError: It cannot be read, or as for `parse_rules`.
    """
    return parse_rules(read_text(path, max_bytes=MAX_SETTINGS_BYTES), path)


def parse_rules(text: str, path: Path) -> RulesFile:
    """Return the rules in a text.

    Raises:
        ConfigError: Something is wrong with it; names each place, and what was expected.
    """
    return _Reader(YamlText(text, path)).file()


@final
class _Reader:
    """Goes through a file, and on after an error, to tell of all of them."""

    def __init__(self, source: YamlText) -> None:
        self._source = source
        self._problems: list[str] = []
        self._lines: dict[str, int] = {}

    def file(self) -> RulesFile:
        entries = self._source.entries(self._source.root, _FILE_KEYS, "the file")
        groups = self._each(entries, "groups", self._group)
        webhook = self._value(entries, "webhook", self._url, None)
        if self._problems:
            raise ConfigError(*self._problems)
        return RulesFile(groups, webhook)

    def _group(self, node: yaml.Node) -> Group:
        entries = self._source.entries(node, _GROUP_KEYS, "group")
        return Group(
            name=self._required(node, entries, "name", "group"),
            interval_ns=self._duration(entries, "interval", DEFAULT_INTERVAL_NS),
            offset_ns=self._duration(
                entries, "query_offset", DEFAULT_OFFSET_NS, least_ns=0
            ),
            rules=self._each(entries, "rules", self._rule),
        )

    def _rule(self, node: yaml.Node) -> Rule:
        entries = self._source.entries(node, _RULE_KEYS, "rule")
        name = self._required(node, entries, "alert", "rule")
        text = self._required(node, entries, "expr", "rule")
        try:
            expression = Expression.parse(text)
        except QuerySyntaxError as error:
            raise self._source.error(entries["expr"], f"expr: {error}") from error
        names = expression.label_names
        rule = Rule(
            name=name,
            expression=expression,
            range_ns=self._duration(entries, "range", DEFAULT_RANGE_NS),
            hold_ns=self._duration(entries, "for", 0, least_ns=0),
            labels=self._templates(entries, "labels", names),
            annotations=self._templates(entries, "annotations", names),
        )
        line = node.start_mark.line + 1
        if (first := self._lines.setdefault(rule.id, line)) != line:
            raise self._source.error(
                node, f"an alert {name} with the same labels is in line {first}"
            )
        return rule

    def _each(
        self,
        entries: Mapping[str, yaml.Node],
        key: str,
        read: Callable[[yaml.Node], _Part],
    ) -> tuple[_Part, ...]:
        found = []
        items = self._source.items(entries[key], key) if key in entries else ()
        for node in items:
            try:
                found.append(read(node))
            except ConfigError as error:
                self._problems += error.problems
        return tuple(found)

    def _value(
        self,
        entries: Mapping[str, yaml.Node],
        key: str,
        read: Callable[[str], _Part],
        default: _Part,
    ) -> _Part:
        if key not in entries:
            return default
        text = self._source.text(entries[key], key)
        try:
            return read(text)
        except ValueError as error:
            raise self._source.error(
                entries[key], f"{key}: expected {error}"
            ) from error

    def _required(
        self, node: yaml.Node, entries: Mapping[str, yaml.Node], key: str, what: str
    ) -> str:
        text = self._source.text(entries[key], key).strip() if key in entries else ""
        if not text:
            raise self._source.error(node, f"{what}: {key}: is missing")
        return text

    def _duration(
        self,
        entries: Mapping[str, yaml.Node],
        key: str,
        default_ns: int,
        least_ns: int = NS_PER_S,
    ) -> int:
        def read(text: str) -> int:
            if _DURATION.fullmatch(text):
                terms = _TERM.findall(text)
                duration_ns = sum(int(count) * _UNITS_NS[unit] for count, unit in terms)
                if duration_ns >= least_ns:
                    return duration_ns
            least = "; 1s is the least" if least_ns else ""
            example = f"a duration such as 30s, 5m or 1h30m{least}"
            raise ValueError(f"{example}, found “{text[:80]}”")

        return self._value(entries, key, read, default_ns)

    def _templates(
        self, entries: Mapping[str, yaml.Node], key: str, label_names: frozenset[str]
    ) -> tuple[tuple[str, Template], ...]:
        if key not in entries:
            return ()
        found = []
        for name, node in self._source.entries(entries[key], (), key).items():
            template = Template(self._source.text(node, f"{key}: {name}"))
            if problem := template.problem(label_names):
                raise self._source.error(node, f"{key}: {name}: {problem}")
            found.append((name, template))
        return tuple(found)

    @staticmethod
    def _url(text: str) -> str:
        try:
            parts = urlsplit(text)
            is_url = parts.scheme in ("http", "https") and bool(parts.hostname)
            _ = parts.port
        except ValueError:
            is_url = False
        if not is_url:
            # What it is instead is not told: there may be a secret in it.
            raise ValueError("an address such as http://127.0.0.1:9000/alerts")
        return text
