"""A component's settings: a dataclass whose fields are the keys of its YAML.

Names and defaults are those of the OpenTelemetry Collector, so that they stand once, in
the dataclass, and need no table of their own.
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
from zerostate.stack.config.yaml_reader import YamlText

Duration = NewType("Duration", int)
"""Nanoseconds, written as Go does: ``1m30s``."""

Unneeded = NewType("Unneeded", object)
"""A connection setting of any form, accepted with a warning."""


@dataclass(frozen=True, slots=True)
class NoEffect:
    """In ``Annotated``, marks a setting that is accepted with a warning.

    A setting that is only overridden by others is instead yielded, with the reason, by
    the dataclass's ``ineffective`` method.
    """

    reason: str


_FEW_CHOICES: Final = 5
"""Up to as many are seen at a glance, so that none is suggested."""

_UNIONS: Final = (Union, types.UnionType)
_TRUTHS: Final = {"true": True, "false": False}
_INT: Final = re.compile(r"[+-]?(?:0+|[1-9][0-9]*(?:_[0-9]+)*)|0x[0-9a-fA-F]+")
_FLOAT: Final = re.compile(
    r"[+-]?(?:(?:0|[1-9][0-9]*(?:_[0-9]+)*)(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][-+]?[0-9]+)?"
)
_LOOKS_GROUPED: Final = re.compile(r"(?<![0-9])[1-9][0-9]{0,2}\.[0-9]{3}(?![0-9])")

_Settings = TypeVar("_Settings")


@final
class SettingsReader:
    """Reads sections of one file, and tells of all that is wrong with one at once."""

    def __init__(
        self,
        source: YamlText,
        expand: Callable[[str], str] = lambda text: text,
        parsers: Mapping[object, Callable[[str], object]] | None = None,
    ) -> None:
        """Read from `source`; `expand` puts in what a text refers to."""
        self._source = source
        self._expand = expand
        # For further field types; their ValueError is the whole message.
        self._parsers = parsers or {}
        self._problems: list[str] = []
        self.warnings: Final[list[str]] = []

    def read(
        self, kind: type[_Settings], node: yaml.Node | None, what: str
    ) -> _Settings:
        """Return the settings of `kind`, a dataclass, with defaults for what is not given.

        Args:
            kind: The dataclass.
            node: The section; None for one without keys.
            what: How messages call it.

        Raises:
            ConfigError: Something is wrong; the settings cannot be had.
        """
        count = len(self._problems)
        # A key that Python has a meaning for, such as `and`, is a field with `_` behind it.
        types_of = {k.rstrip("_"): v for k, v in get_type_hints(kind).items()}
        known = {one.name.rstrip("_"): one for one in fields(cast("Any", kind))}
        values: dict[str, object] = {}
        wrong: set[str] = set()
        entries = self._entries(node, list(known), what)
        for name, value in entries.items():
            path = f"{what}.{name}" if what else name
            if value is None and not _is_section(types_of[name]):
                continue
            try:
                values[name] = self._value(types_of[name], value, path)
            except ConfigError as error:
                self._problems += error.problems
                wrong.add(name)
        self._problems += [
            f"{self._place(node)}{what}: {name} is missing"
            for name, one in known.items()
            if name not in values and name not in wrong and _is_required(one)
        ]
        if len(self._problems) == count:
            try:
                settings = kind(**{known[key].name: one for key, one in values.items()})
            except ValueError as error:
                self._problems.append(f"{self._place(node)}{what}: {error}")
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

    def _place(self, node: yaml.Node | None) -> str:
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
                problem = f"{what}: {name} is no setting that is supported here"
                problem += did_you_mean(name, known)
                if name[:1].isdecimal():
                    problem += "; a comma inside { } ends a value, so write 1000 or 1.5"
                self._problems += self._source.error(key, problem).problems
                del entries[name]
        return entries

    def _value(self, kind: Any, node: yaml.Node | None, what: str) -> object:  # noqa: ANN401  # a type of any form
        origin, arguments = get_origin(kind), get_args(kind)
        if origin in _UNIONS:
            [kind] = [one for one in arguments if one is not types.NoneType]
            return self._value(kind, node, what)
        if kind is Unneeded or kind is yaml.Node:
            return None if kind is Unneeded else node
        if is_dataclass(kind) and kind not in self._parsers:
            return self.read(cast("type[object]", kind), node, what)
        assert node is not None, what  # noqa: S101  # only sections may be empty
        if origin is tuple:
            return tuple(
                self._value(arguments[0], item, f"{what}[{place}]")
                for place, item in enumerate(self._source.items(node, what))
            )
        if origin is dict or origin is Mapping:
            return {
                name: self._value(arguments[1], value, f"{what}.{name}")
                for name, value in self._source.entries(node, (), what).items()
            }
        return self._scalar(kind, node, what)

    def _scalar(self, kind: Any, node: yaml.Node, what: str) -> object:  # noqa: ANN401  # a type of any form
        written = self._source.text(node, what)
        try:
            text = self._expand(written)
            if kind in self._parsers:
                return self._parsers[kind](text)
        except ValueError as error:
            raise self._source.error(node, f"{what}: {error}") from error
        try:
            value = _parsed(kind, text, node)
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
    """Return a duration in Go's notation.

    Raises:
        ValueError: It is malformed; the message says what was expected.
    """
    try:
        return Duration(units.parse_duration(text, units.GO_UNITS))
    except ValueError:
        raise ValueError("a duration such as 500ms or 1m30s") from None


def without_effect(kind: type[object]) -> dict[str, str]:
    """Return the settings of a dataclass that never have an effect, with the reasons."""
    reasons = {}
    for name, hint in get_type_hints(kind, include_extras=True).items():
        for argument in get_args(hint):
            if isinstance(argument, NoEffect):
                reasons[name] = argument.reason
            elif argument is Unneeded:
                reasons[name] = "the stack manages its connections itself"
    return reasons


def _ineffective(settings: object) -> list[tuple[str, str]]:
    overridden = getattr(settings, "ineffective", tuple)
    return [*without_effect(type(settings)).items(), *overridden()]


def _is_section(kind: Any) -> bool:  # noqa: ANN401  # a type of any form
    """Return whether a key of this type means something without a value, as ``grpc:`` does."""
    of_union = get_args(kind) if get_origin(kind) in _UNIONS else ()
    return any(map(is_dataclass, (kind, *of_union)))


def _is_required(one: Field[Any]) -> bool:
    return one.default is MISSING and one.default_factory is MISSING


def _parsed(kind: Any, text: str, node: yaml.Node) -> object:  # noqa: ANN401  # a type of any form
    if kind is object:
        return _plain(text, node)
    if get_origin(kind) is Literal:
        known = {one.lower(): one for one in get_args(kind)}
        if text.lower() not in known:
            raise ValueError(f"one of {', '.join(known.values())}")
        return known[text.lower()]
    return _PARSERS[kind](text)


def _truth(text: str) -> bool:
    if text.lower() not in _TRUTHS:
        raise ValueError("true or false")
    return _TRUTHS[text.lower()]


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
    bool: _truth,
    int: _integer,
    float: _number,
    Duration: parse_duration,
}


def _plain(text: str, node: yaml.Node) -> object:
    """Return a value of the type that YAML gives it: ``8`` is a number, ``"8"`` a text."""
    kind = node.tag.rpartition(":")[2]
    readers: dict[str, Callable[[str], object]] = {
        "int": _integer,
        "float": _number,
        "bool": lambda one: _TRUTHS.get(one.lower(), one),
    }
    return readers.get(kind, str)(text)
