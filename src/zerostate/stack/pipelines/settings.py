"""Deserialization of YAML sections into settings dataclasses.

Field names and defaults match the OpenTelemetry Collector's, so the dataclass is the
only schema.
"""

import math
import re
import types
from collections.abc import Callable, Mapping, Sequence
from dataclasses import MISSING, Field, dataclass, fields, is_dataclass
from typing import (
    Any,
    Final,
    Literal,
    NewType,
    TypeVar,
    Union,
    cast,
    final,
    get_args,
    get_origin,
    get_type_hints,
)

import yaml

from zerostate import units
from zerostate._base.settings_file import did_you_mean
from zerostate.errors import ConfigError
from zerostate.stack.config.yaml_composer import compose
from zerostate.stack.config.yaml_reader import YamlDocument
from zerostate.stack.otlp import ValueMap

Duration = NewType("Duration", int)
"""A duration in nanoseconds, written in Go syntax such as ``1m30s``."""

Ignored = NewType("Ignored", object)
"""A connection setting of any form, accepted with a warning."""


@dataclass(frozen=True, slots=True)
class NoEffect:
    """In ``Annotated``, marks a setting that is accepted with a warning.

    A setting that is only overridden by others is instead yielded, with the reason, by
    the dataclass's ``ineffective`` method, which names an element as ``setting.element``.
    """

    reason: str


@dataclass(frozen=True, slots=True)
class Unsupported:
    """A known setting that is an error unless it is empty or disabled."""

    remedy: str


_FEW_CHOICES: Final = 5
"""Typos get a suggestion only if there are more choices than this."""

_UNIONS: Final = (Union, types.UnionType)
_BOOLEANS: Final = {"true": True, "false": False}
_FLOAT: Final = re.compile(
    r"[+-]?(?:(?:0|[1-9][0-9]*(?:_[0-9]+)*)(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][-+]?[0-9]+)?"
)
_LOOKS_GROUPED: Final = re.compile(r"(?<![0-9])[1-9][0-9]{0,2}\.[0-9]{3}(?![0-9])")

_Settings = TypeVar("_Settings")


@dataclass(frozen=True, slots=True)
class _Header:
    """An entry of a mapping that is written as a list."""

    name: str
    value: str = ""


@final
class SettingsReader:
    """Reader for the sections of one YAML file that reports all problems in a section together."""

    def __init__(
        self,
        source: YamlDocument,
        expand: Callable[[str], str] = lambda text: text,
        parsers: Mapping[object, Callable[[str], object]] | None = None,
        others: Mapping[type, Mapping[str, NoEffect | Unsupported]] | None = None,
    ) -> None:
        """Read from `source`, passing each scalar through `expand` to resolve references.

        `others` has the known settings that are not fields of their dataclass.
        """
        self._others = others or {}
        self._source = source
        self._expand = expand
        # Parsers for additional field types. Their ValueError is reported verbatim.
        self._parsers = parsers or {}
        self._problems: list[str] = []
        self.warnings: Final[list[str]] = []

    def read(
        self, kind: type[_Settings], node: yaml.Node | None, what: str
    ) -> _Settings:
        """Build the dataclass `kind` from `node`, or raise `ConfigError`.

        `node` is None for an empty section. `what` is its dotted path, for error messages.
        """
        count = len(self._problems)
        # Keys that are Python keywords, such as `and`, map to fields with a trailing
        # `_`.
        hints = {k.rstrip("_"): v for k, v in get_type_hints(kind).items()}
        known = {field.name.rstrip("_"): field for field in fields(cast("Any", kind))}
        values: dict[str, object] = {}
        invalid: set[str] = set()
        entries = self._entries(
            node and self.included(node, what), kind, list(known), what
        )
        for name, value in entries.items():
            path = f"{what}.{name}" if what else name
            if value is None and not _is_section(hints[name]):
                continue
            try:
                values[name] = self._value(hints[name], value, path)
            except ConfigError as error:
                self._problems += error.problems
                invalid.add(name)
        self._problems += [
            f"{self._location(node)}{what}: {name} is missing"
            for name, field in known.items()
            if name not in values and name not in invalid and _is_required(field)
        ]
        if len(self._problems) == count:
            try:
                settings = kind(
                    **{known[key].name: value for key, value in values.items()}
                )
            except ValueError as error:
                # Each argument of a plain ValueError is one problem.
                reasons = error.args if type(error) is ValueError else [error]
                self._problems += (
                    f"{self._location(node)}{what}: {r}" for r in reasons
                )
            else:
                self.warnings.extend(
                    f"{what}.{name} has no effect: {reason}"
                    for name, reason in _ineffective(settings)
                    if entries.get(name.partition(".")[0]) is not None
                )
                return settings
        problems = self._problems[count:]
        del self._problems[count:]
        raise ConfigError(*problems)

    def _location(self, node: yaml.Node | None) -> str:
        return "" if node is None else self._source.place(node)

    def _entries(
        self, node: yaml.Node | None, kind: type, known: Sequence[str], what: str
    ) -> dict[str, yaml.Node | None]:
        if node is None:
            return {}
        what = what or "the file"
        entries = self._source.optional_entries(node, what)
        for key, _ in node.value if entries else ():
            name = key.value
            if name in known:
                continue
            value, other = entries.pop(name), self._others.get(kind, {}).get(name)
            if isinstance(other, NoEffect):
                self.warnings.append(f"{what}.{name} has no effect: {other.reason}")
            elif other is None or not _is_disabled(value):
                problem = f"{what}: {name} is not a supported setting"
                problem += f"; {other.remedy}" if other else did_you_mean(name, known)
                if name[:1].isdecimal():
                    problem += "; a comma inside { } ends a value, so write 1000 or 1.5"
                self._problems += self._source.error(key, problem).problems
        return entries

    def _value(self, kind: Any, node: yaml.Node | None, what: str) -> object:  # noqa: ANN401  # any type hint
        origin, arguments = get_origin(kind), get_args(kind)
        if origin in _UNIONS:
            # Of ``str | Section``, a mapping selects the section.
            members = [member for member in arguments if member is not types.NoneType]
            is_mapping = isinstance(node, yaml.MappingNode)
            return self._value(members[-1 if is_mapping else 0], node, what)
        if kind is Ignored or kind is yaml.Node:
            return None if kind is Ignored else node
        if is_dataclass(kind) and kind not in self._parsers:
            return self.read(cast("type[object]", kind), node, what)
        assert node is not None, what  # noqa: S101  # only sections may be empty
        if origin in {tuple, dict, Mapping}:
            return self._collection(kind, self.included(node, what), what)
        if kind is object and isinstance(node, yaml.CollectionNode):
            is_list = isinstance(node, yaml.SequenceNode)
            untyped = tuple[object, ...] if is_list else dict[str, object]
            items = self._collection(untyped, node, what)
            return items if is_list else ValueMap(tuple(items.items()))
        return self._scalar(kind, node, what)

    def _collection(self, kind: Any, node: yaml.Node, what: str) -> Any:  # noqa: ANN401  # any type hint
        arguments = get_args(kind)
        if get_origin(kind) is tuple:
            items = enumerate(self._source.items(node, what))
            return tuple(
                self._each(arguments[0], {f"{what}[{n}]": item for n, item in items})
            )
        if arguments[1] is str and isinstance(node, yaml.SequenceNode):
            pairs = self._collection(tuple[_Header, ...], node, what)
            return {pair.name: pair.value for pair in pairs}
        entries = self._source.entries(node, (), what)
        nodes = {f"{what}.{name}": value for name, value in entries.items()}
        return dict(zip(entries, self._each(arguments[1], nodes), strict=True))

    def _each(self, kind: object, nodes: Mapping[str, yaml.Node]) -> list[object]:
        """Read the `nodes`, which are keyed by path, or raise the problems of all of them."""
        values, problems = [], list[str]()
        for path, node in nodes.items():
            try:
                values.append(self._value(kind, node, path))
            except ConfigError as error:
                problems += error.problems
        if problems:
            raise ConfigError(*problems)
        return values

    def included(self, node: yaml.Node, what: str) -> yaml.Node:
        """Return the list or mapping that a reference expands to; otherwise `node`.

        Raises:
            ConfigError: The reference cannot be resolved.
        """
        if not (isinstance(node, yaml.ScalarNode) and node.value.startswith("${")):
            return node
        try:
            tree = compose(self._expand(node.value))
        except ValueError as error:
            raise self._source.error(node, f"{what}: {error}") from error
        except (yaml.YAMLError, RecursionError):
            return node
        if not isinstance(tree, yaml.CollectionNode):
            return node
        _relocate(tree, node)
        return tree

    def _scalar(self, kind: Any, node: yaml.Node, what: str) -> object:  # noqa: ANN401  # any type hint
        written = self._source.text(node, what)
        try:
            text = self._expand(written)
            if kind in self._parsers:
                return self._parsers[kind](text)
        except ValueError as error:
            raise self._source.error(node, f"{what}: {error}") from error
        try:
            value = _parse_scalar(kind, text, node)
        except ValueError as error:
            # A file's contents may be secret.
            shown = written if "${file:" in written else text
            problem = f"{what}: expected {error}, found “{shown[:80]}”"
            if get_origin(kind) is Literal and len(get_args(kind)) > _FEW_CHOICES:
                problem += did_you_mean(text, get_args(kind))
            raise self._source.error(node, problem) from error
        is_decimal = kind is Duration or isinstance(value, float)
        grouped = _LOOKS_GROUPED.search(text) if is_decimal else None
        # A percentage cannot be in the thousands.
        if grouped and not what.endswith("percentage"):
            self.warnings.append(
                f"{what}: {grouped[0]} is read as {float(grouped[0]):g}; write "
                f"{grouped[0].replace('.', '')} if the point separates thousands"
            )
        return value


def parse_duration(text: str) -> Duration:
    """Parse a duration in Go syntax.

    Raises:
        ValueError: `text` is malformed. The message describes the expected form.
    """
    try:
        return Duration(units.parse_duration(text, units.GO_UNITS))
    except ValueError:
        raise ValueError("a duration such as 500ms or 1m30s") from None


def ineffective_settings(kind: type[object]) -> dict[str, str]:
    """Return the settings of a dataclass that never have an effect, with the reasons."""
    reasons = {}
    for name, hint in get_type_hints(kind, include_extras=True).items():
        for argument in get_args(hint):
            if isinstance(argument, NoEffect):
                reasons[name] = argument.reason
            elif argument is Ignored:
                reasons[name] = "the stack manages its connections itself"
    return reasons


def _ineffective(settings: object) -> list[tuple[str, str]]:
    overridden = getattr(settings, "ineffective", tuple)
    return [*ineffective_settings(type(settings)).items(), *overridden()]


def _is_section(kind: Any) -> bool:  # noqa: ANN401  # any type hint
    """Return whether a key of this type is meaningful without a value, like ``grpc:``."""
    members = get_args(kind) if get_origin(kind) in _UNIONS else ()
    return any(map(is_dataclass, (kind, *members)))


def _is_disabled(node: yaml.Node | None) -> bool:
    if isinstance(node, yaml.MappingNode):
        enabled = [value for key, value in node.value if key.value == "enabled"]
        return all(map(_is_disabled, enabled or [value for _, value in node.value]))
    return node is None or not node.value or str(node.value).lower() == "false"


def _relocate(tree: yaml.Node, reference: yaml.Node) -> None:
    """Attribute the nodes of `tree` to the line of `reference`."""
    tree.start_mark = reference.start_mark
    for entry in tree.value if isinstance(tree, yaml.CollectionNode) else ():
        for child in entry if isinstance(entry, tuple) else [entry]:
            _relocate(child, reference)


def _is_required(field: Field[Any]) -> bool:
    return field.default is MISSING and field.default_factory is MISSING


def _parse_scalar(kind: Any, text: str, node: yaml.Node) -> object:  # noqa: ANN401  # any type hint
    if kind is object:
        return _parse_untyped(text, node)
    if get_origin(kind) is Literal:
        choices = {choice.lower(): choice for choice in get_args(kind)}
        if text.lower() not in choices:
            raise ValueError(f"one of {', '.join(choices.values())}")
        return choices[text.lower()]
    return _PARSERS[kind](text)


def _boolean(text: str) -> bool:
    if text.lower() not in _BOOLEANS:
        raise ValueError("true or false")
    return _BOOLEANS[text.lower()]


def _integer(text: str) -> int:
    if exponential := re.fullmatch(r"([1-9][0-9]*)[eE]\+?([0-9]{1,2})", text):
        return int(exponential[1] + "0" * int(exponential[2]))
    try:
        return int(text, 0)
    except ValueError:
        raise ValueError(
            "an integer such as 1000 or 1_000, without leading zeros"
        ) from None


def _number(text: str) -> float:
    if not _FLOAT.fullmatch(text) or not math.isfinite(float(text)):
        raise ValueError("a number such as 1000 or 1.5, without leading zeros")
    return float(text)


_PARSERS: Final[dict[object, Callable[[str], object]]] = {
    str: str,
    bool: _boolean,
    int: _integer,
    float: _number,
    Duration: parse_duration,
}


def _parse_untyped(text: str, node: yaml.Node) -> object:
    """Parse a scalar by its YAML tag: ``8`` is a number and ``"8"`` is a string."""
    kind = node.tag.rpartition(":")[2]
    readers: dict[str, Callable[[str], object]] = {
        "int": _integer,
        "float": _number,
        "bool": lambda word: _BOOLEANS.get(word.lower(), word),
    }
    return readers.get(kind, str)(text)
