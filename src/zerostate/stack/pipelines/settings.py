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
from zerostate.stack.config.yaml_reader import YamlDocument

Duration = NewType("Duration", int)
"""A duration in nanoseconds, written in Go syntax such as ``1m30s``."""

Ignored = NewType("Ignored", object)
"""A connection setting of any form, accepted with a warning."""


@dataclass(frozen=True, slots=True)
class NoEffect:
    """In ``Annotated``, marks a setting that is accepted with a warning.

    A setting that is only overridden by others is instead yielded, with the reason, by
    the dataclass's ``ineffective`` method.
    """

    reason: str


_FEW_CHOICES: Final = 5
"""Typos get a suggestion only if there are more choices than this."""

_UNIONS: Final = (Union, types.UnionType)
_BOOLEANS: Final = {"true": True, "false": False}
_INT: Final = re.compile(r"[+-]?(?:0+|[1-9][0-9]*(?:_[0-9]+)*)|0x[0-9a-fA-F]+")
_FLOAT: Final = re.compile(
    r"[+-]?(?:(?:0|[1-9][0-9]*(?:_[0-9]+)*)(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][-+]?[0-9]+)?"
)
_LOOKS_GROUPED: Final = re.compile(r"(?<![0-9])[1-9][0-9]{0,2}\.[0-9]{3}(?![0-9])")

_Settings = TypeVar("_Settings")


@final
class SettingsReader:
    """Reader for the sections of one YAML file that reports all problems in a section together."""

    def __init__(
        self,
        source: YamlDocument,
        expand: Callable[[str], str] = lambda text: text,
        parsers: Mapping[object, Callable[[str], object]] | None = None,
    ) -> None:
        """Read from `source`, passing each scalar through `expand` to resolve references."""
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
        entries = self._entries(node, list(known), what)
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
                self._problems.append(f"{self._location(node)}{what}: {error}")
            else:
                self.warnings.extend(
                    f"{what}.{name} has no effect: {reason}"
                    for name, reason in _ineffective(settings)
                    if entries.get(name) is not None
                )
                return settings
        problems = self._problems[count:]
        del self._problems[count:]
        raise ConfigError(*problems)

    def _location(self, node: yaml.Node | None) -> str:
        return "" if node is None else self._source.place(node)

    def _entries(
        self, node: yaml.Node | None, known: Sequence[str], what: str
    ) -> dict[str, yaml.Node | None]:
        if node is None:
            return {}
        what = what or "the file"
        entries = self._source.optional_entries(node, what)
        for key, _ in node.value if entries else ():
            name = key.value
            if name not in known:
                problem = f"{what}: {name} is not a supported setting"
                problem += did_you_mean(name, known)
                if name == "auth" and "headers" in known:
                    problem += (
                        "; send the credentials in a header instead, such as "
                        'headers: {Authorization: "Bearer ${file:/path/to/token}"}'
                    )
                if name[:1].isdecimal():
                    problem += "; a comma inside { } ends a value, so write 1000 or 1.5"
                self._problems += self._source.error(key, problem).problems
                del entries[name]
        return entries

    def _value(self, kind: Any, node: yaml.Node | None, what: str) -> object:  # noqa: ANN401  # any type hint
        origin, arguments = get_origin(kind), get_args(kind)
        if origin in _UNIONS:
            [kind] = [
                argument for argument in arguments if argument is not types.NoneType
            ]
            return self._value(kind, node, what)
        if kind is Ignored or kind is yaml.Node:
            return None if kind is Ignored else node
        if is_dataclass(kind) and kind not in self._parsers:
            return self.read(cast("type[object]", kind), node, what)
        assert node is not None, what  # noqa: S101  # only sections may be empty
        if origin is tuple:
            return tuple(
                self._value(arguments[0], item, f"{what}[{index}]")
                for index, item in enumerate(self._source.items(node, what))
            )
        if origin is dict or origin is Mapping:
            return {
                name: self._value(arguments[1], value, f"{what}.{name}")
                for name, value in self._source.entries(node, (), what).items()
            }
        return self._scalar(kind, node, what)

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
    if not _INT.fullmatch(text):
        raise ValueError("an integer such as 1000 or 1_000, without leading zeros")
    return int(text, 0)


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
