"""Parser for Prometheus-style alerting rule files about spans, queues and logs."""

import hashlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, make_dataclass
from pathlib import Path
from typing import Final, Literal, NewType, TypeAlias

import yaml

from zerostate.errors import ConfigError, QuerySyntaxError
from zerostate.stack.alerts.destinations import Destination, read_destinations
from zerostate.stack.alerts.expression import Expression
from zerostate.stack.alerts.formats.kinds import KINDS
from zerostate.stack.alerts.log_expression import (
    COUNT,
    LogExpression,
    counts_logs,
    with_log_hint,
)
from zerostate.stack.alerts.queue_expression import QueueExpression, names_gauge
from zerostate.stack.alerts.span_expression import SpanExpression
from zerostate.stack.alerts.templates import Template
from zerostate.stack.config.yaml_reader import YamlDocument
from zerostate.stack.pipelines.config.references import ReferenceExpander
from zerostate.stack.pipelines.settings import SettingsReader
from zerostate.trace_analysis.reading.span_state import SpanState
from zerostate.units import NS_PER_S, RULE_UNITS, parse_duration

DEFAULT_RANGE_NS: Final = 300 * NS_PER_S

DEFAULT_INTERVAL_NS: Final = 60 * NS_PER_S

DEFAULT_OFFSET_NS: Final = 15 * NS_PER_S
"""Default query offset. Spans arrive in batches, several seconds after they end."""

Topic: TypeAlias = Literal["incidents", "errors"]

_ALL_TOPICS: Final[tuple[Topic, ...]] = ("incidents", "errors")

_Name = NewType("_Name", str)
_Delay = NewType("_Delay", int)
_Period = NewType("_Period", int)


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """An alerting rule.

    `hold_ns` is ``for``: how long the condition must hold before the alert fires.
    `keep_firing_ns` is how long it must then be false before the alert resolves.
    `labels` are added to the series labels.
    """

    name: str
    expression: Expression
    range_ns: int = DEFAULT_RANGE_NS
    hold_ns: int = 0
    keep_firing_ns: int = 0
    state: SpanState | None = None
    """The state of the measured spans; None for finished spans."""
    labels: tuple[tuple[str, Template], ...] = ()
    annotations: tuple[tuple[str, Template], ...] = ()

    @property
    def id(self) -> str:
        """A stable key for the rule's alerts, hashed from its unique name and labels."""
        identity = repr(
            (self.name, sorted((key, template.text) for key, template in self.labels))
        )
        return hashlib.sha256(identity.encode()).hexdigest()[:16]


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    name: str
    rules: tuple[Rule, ...]
    interval_ns: int = DEFAULT_INTERVAL_NS
    offset_ns: int = DEFAULT_OFFSET_NS


@dataclass(frozen=True, slots=True)
class RulesFile:
    groups: tuple[Group, ...]
    destinations: tuple[Destination, ...] = ()
    topics: tuple[Topic, ...] = _ALL_TOPICS
    """The value of the ``notify`` setting."""
    warnings: tuple[str, ...] = ()

    @property
    def notify(self) -> tuple[Topic, ...]:
        """What is reported without rules; empty if there is no destination."""
        return self.topics if self.destinations else ()

    def rules(self) -> Iterator[tuple[Group, Rule]]:
        return ((group, rule) for group in self.groups for rule in group.rules)


def parse_rules(
    text: str, path: Path, expander: ReferenceExpander | None = None
) -> RulesFile:
    """Parse the contents of a rules file. `path` is used in error messages.

    Without `expander`, no variable or other file is read, and the destinations that refer
    to one are omitted.

    Raises:
        ConfigError: The rules are invalid. The error lists each problem with its line.
    """
    source = YamlDocument(text, path)
    if source.root is None:
        raise source.error(None, "is empty; expected groups: or webhook:")
    reader = SettingsReader(source, parsers=_PARSERS)
    problems: list[str] = []
    first_lines: dict[str, int] = {}

    @contextmanager
    def collecting_errors() -> Iterator[None]:
        try:
            yield
        except ConfigError as error:
            problems.extend(error.problems)

    def read_rule(node: yaml.Node) -> Rule:
        rule = reader.read(_RuleSettings, node, "rule").to_rule(source)
        if rule.state and (counted := _counted_instead_of_spans(rule.expression)):
            raise source.error(
                node, f"spans: {rule.state} does not apply to {counted}; remove it"
            )
        line = source.line(node)
        if (first := first_lines.setdefault(rule.id, line)) != line:
            raise source.error(
                node,
                f"duplicate alert {rule.name}: line {first} has the same name and labels",
            )
        return rule

    file = reader.read(_FILE_SETTINGS, source.root, "")
    groups = []
    for group_node in file.groups:
        with collecting_errors():
            group = reader.read(_GroupSettings, group_node, "group")
            rules = []
            for rule_node in group.rules:
                with collecting_errors():
                    rules.append(read_rule(rule_node))
            groups.append(group.to_group(tuple(rules)))
    with collecting_errors():
        destinations, warnings = read_destinations(source, expander)
    if problems:
        raise ConfigError(*problems)
    return RulesFile(tuple(groups), tuple(destinations), file.notify, tuple(warnings))


def _counted_instead_of_spans(expression: Expression) -> str:
    if isinstance(expression, QueueExpression):
        return f"{expression.gauge}, which measures messages"
    return COUNT if isinstance(expression, LogExpression) else ""


def _parse_name(text: str) -> str:
    if not text.strip():
        raise ValueError("is empty")
    return text.strip()


def _parse_expression(text: str) -> Expression:
    try:
        if counts_logs(text.strip()):
            return LogExpression.parse(text.strip())
        kind = QueueExpression if names_gauge(text.strip()) else SpanExpression
        return kind.parse(text.strip())
    except QuerySyntaxError as error:
        raise ValueError(with_log_hint(error)) from error


def _parse_delay(text: str) -> int:
    # Prometheus has no fractional durations, so no grammar defines what 1.500s means.
    return parse_duration(text, RULE_UNITS, strict=False)


def _parse_period(text: str) -> int:
    if (period_ns := _parse_delay(text)) < NS_PER_S:
        raise ValueError(f"must be at least 1s, got {text}")
    return period_ns


_PARSERS: Final[Mapping[object, Callable[[str], object]]] = {
    _Name: _parse_name,
    _Delay: _parse_delay,
    _Period: _parse_period,
    Expression: _parse_expression,
}


@dataclass(frozen=True, slots=True)
class _FileSettings:
    groups: tuple[yaml.Node, ...] = ()
    notify: tuple[Topic, ...] = _ALL_TOPICS


_FILE_SETTINGS: Final[type[_FileSettings]] = make_dataclass(
    "_FileSettingsWithDestinations",
    [(kind, yaml.Node | None, None) for kind in KINDS],
    bases=(_FileSettings,),
    frozen=True,
)
"""The settings with a key for each kind of destination, which `read_destinations` reads."""


@dataclass(frozen=True, slots=True)
class _GroupSettings:
    name: _Name
    interval: _Period = field(default=_Period(DEFAULT_INTERVAL_NS))
    query_offset: _Delay = field(default=_Delay(DEFAULT_OFFSET_NS))
    rules: tuple[yaml.Node, ...] = ()

    def to_group(self, rules: tuple[Rule, ...]) -> Group:
        return Group(
            name=self.name,
            rules=rules,
            interval_ns=self.interval,
            offset_ns=self.query_offset,
        )


@dataclass(frozen=True, slots=True)
class _RuleSettings:
    alert: _Name
    expr: Expression
    range: _Period = field(default=_Period(DEFAULT_RANGE_NS))
    spans: Literal["finished", "running", "abandoned"] = "finished"
    for_: _Delay = field(default=_Delay(0))
    keep_firing_for: _Delay = field(default=_Delay(0))
    labels: Mapping[str, yaml.Node] = field(default_factory=dict)
    annotations: Mapping[str, yaml.Node] = field(default_factory=dict)

    def to_rule(self, source: YamlDocument) -> Rule:
        def templates(
            key: str, nodes: Mapping[str, yaml.Node]
        ) -> Iterator[tuple[str, Template]]:
            for name, node in nodes.items():
                template = Template(source.text(node, f"{key}: {name}"))
                if problem := template.problem(self.expr.label_names):
                    raise source.error(node, f"{key}: {name}: {problem}")
                yield name, template

        return Rule(
            name=self.alert,
            expression=self.expr,
            range_ns=self.range,
            hold_ns=self.for_,
            keep_firing_ns=self.keep_firing_for,
            state=None if self.spans == "finished" else SpanState(self.spans),
            labels=tuple(templates("labels", self.labels)),
            annotations=tuple(templates("annotations", self.annotations)),
        )
