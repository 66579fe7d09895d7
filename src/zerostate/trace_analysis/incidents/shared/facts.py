"""Facts: the statements of a diagnosis as names and figures, and their conversion to text."""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from string import Formatter
from typing import Any, Final, TypeAlias

import numpy as np
from typing_extensions import override

from zerostate._base.redaction.messages import without_secrets
from zerostate.trace_analysis.incidents.shared.templates import TEMPLATES
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.units import NS_PER_S, format_duration

_MAX_QUOTED_CHARS: Final = 80
_MAX_ERROR_CHARS: Final = 240


_UNITS: Final = (("days", 86_400, 3), ("h", 3_600, 3), ("min", 60, 2))
"""The units of a duration, their lengths, and the number from which each is used."""


Value: TypeAlias = "Fact | str | float | tuple[Value, ...] | None"

Statement: TypeAlias = "Fact | str"
"""A string is a name, a state, or a sentence that an earlier version has stored."""


@dataclass(frozen=True, slots=True)
class Fact:
    """A statement of a diagnosis, stored as a template's key and its values. `str` returns its text."""

    kind: str
    values: Mapping[str, Value]

    @override
    def __str__(self) -> str:
        values = defaultdict(lambda: None, self.values)
        return _Formatter().vformat(TEMPLATES[self.kind], (), values)

    def has(self, kind: str) -> bool:
        """Return whether this fact or a nested one is of a kind."""
        nested = (each for each in self.values.values() if isinstance(each, Fact))
        return kind == self.kind or any(each.has(kind) for each in nested)

    def revised(self, kind: str, **values: Value) -> "Fact":
        """Return a copy with new values in every statement of one kind, whether this or a nested one."""
        own = {
            name: each.revised(kind, **values) if isinstance(each, Fact) else each
            for name, each in self.values.items()
        }
        return Fact(self.kind, own | values if kind == self.kind else own)


def fact(kind: str, /, **values: "Value | np.number[Any] | np.bool_") -> Fact:
    plain: dict[str, Any] = {
        k: v.item() if isinstance(v, np.generic) else v for k, v in values.items()
    }
    for name in plain.keys() & {"error", "message"}:
        plain[name] = without_secrets(plain[name])
    return Fact(str(kind), plain)


def define(kind: str, template: str) -> Callable[..., Fact]:
    """Register a sentence template, and return a function that creates statements from its values."""
    if TEMPLATES.setdefault(kind, template) != template:
        raise ValueError(f"the kind of fact {kind!r} is already defined")
    return partial(fact, kind)


def seconds(time_s: float) -> str:
    return format_duration(round(time_s * NS_PER_S))


def shorten(text: str, max_chars: int = _MAX_QUOTED_CHARS) -> str:
    """Fit a name or a message into a sentence."""
    text = readable_name(text)
    return text if len(text) <= max_chars else f"{text[:max_chars]}…"


def shorten_error(text: str, max_chars: int = _MAX_ERROR_CHARS) -> str:
    """Omit the middle of an error, which starts with its type and ends with its cause."""
    text = without_secrets(text)
    if len(text) <= max_chars:
        return text
    head_chars = max_chars // 2
    return f"{text[:head_chars]}…{text[head_chars + 1 - max_chars :]}"


def listed(names: Sequence[str], conjunction: str = "and") -> str:
    *others, last = names
    return f"{', '.join(others)} {conjunction} {last}" if others else last


def format_length(length_s: float) -> str:
    for name, unit_s, smallest in _UNITS:
        if length_s >= smallest * unit_s:
            return f"{length_s / unit_s:.0f} {name}"
    return f"{max(1, round(length_s))} s"


def _share(value: float) -> str:
    # What is left of a resource that is nearly used up needs its digits too.
    decimals = 2 if 0.99 < value < 1 else 0 if value >= 0.02 else 1  # noqa: PLR2004  # two digits
    return f"{100 * value:.{decimals}f} %"


_FORMATS: Final[Mapping[str, Callable[[Any], str]]] = {
    "time": seconds,
    "length": format_length,
    "short": lambda value: shorten(str(value)),
    "error": shorten_error,
    "title": lambda value: str(value)[:1].upper() + str(value)[1:],
    "and": lambda values: listed([shorten(str(each)) for each in values]),
    "or": lambda values: listed([shorten(str(each)) for each in values], "or"),
    "names": lambda values: shorten(", ".join(values)),
    "each": lambda values: " ".join(map(str, values)),
    "s": lambda count: "" if count == 1 else "s",
    "is": lambda count: "is" if count == 1 else "are",
    "has": lambda count: "has" if count == 1 else "have",
    "was": lambda count: "was" if count == 1 else "were",
    "percent": lambda share: f"{100 * share:.0f} %",
    "least": lambda share: f"at least {int(100 * share)} %",
    "share": _share,
    "about": lambda value: f"{float(f'{value:.2g}'):,g}",
    "megabytes": lambda size_bytes: f"{size_bytes / 1e6:,.0f} MB",
}


class _Formatter(Formatter):
    """Values are only inserted, so the text of a span is never read as a template."""

    @override
    def format_field(self, value: object, format_spec: str) -> str:
        if format_spec.startswith(("?", "^")):
            return format_spec[1:] if bool(value) == (format_spec[0] == "?") else ""
        if value is None or (isinstance(value, tuple) and not value):
            return ""
        if isinstance(value, str) and not format_spec:
            return readable_name(value)
        convert = _FORMATS.get(format_spec)
        return convert(value) if convert else format(value, format_spec)
