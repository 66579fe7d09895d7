"""The statements that a text must make, and the comparison of their figures with true values.

A template only locates its figures in the text. They are read back without the product's
formats, so a wrong unit or rounding is found too.
"""

import math
import re
from string import Formatter
from typing import NamedTuple

from zerostate.trace_analysis.incidents.shared.templates import TEMPLATES

_NUMBER = r"\d+(?:,\d{3})*(?:\.\d+)?"
_MINUTES = r"\d+ min(?: \d+ s\b)?"
_UNITS = {
    "ns": 1e-9,
    "µs": 1e-6,
    "ms": 1e-3,
    "s": 1,
    "min": 60,
    "h": 3_600,
    "days": 86_400,
    "%": 0.01,
    "MB": 1e6,
}
_UNIT = rf" (?:{'|'.join(_UNITS)})"
_FORMATS_WITH_UNIT = ("time", "length", "percent", "least", "share", "megabytes")
_SIGNIFICANT_DIGITS = {"time": 3, ".3g": 3, "about": 2}

_INFLECTIONS = ("s", "is", "has", "was")
_TEXT_FORMATS = ("short", "error", "title", "and", "or", "names", "each", *_INFLECTIONS)
_TEXT_FIELDS = frozenset(
    (
        *("cache", "caller", "claim", "condition", "error", "failure", "first_state"),
        *("kind", "label", "message", "metric", "name", "noun", "operation"),
        *("operator", "owner", "part", "place", "proof", "resource", "server"),
        *("service", "source", "state", "subject", "symptom", "system", "template"),
        "unit",
    )
)
"""Any other field without a format counts as a figure, so that a new one needs a check."""

_SLACK_RATIO = 1e-5
"""The product computes in single precision."""


class Between(NamedTuple):
    """The limits of a figure that is an estimate, or whose period the text leaves open."""

    low: float
    high: float


class Statement(NamedTuple):
    """A kind of fact, with the true values of its figures and its conditions.

    A condition that is omitted is false, and any text may stand for an omitted name.
    """

    kind: str
    values: dict


class ForOperation(NamedTuple):
    """A statement for each operation, of which a text makes that of the one that it names."""

    statements: tuple[Statement, ...]

    def named_in(self, text):
        [found] = (e for e in self.statements if f"{e.values['operation']} " in text)
        return found


def expect(kind, /, **values):
    return Statement(kind, values)


def _is_figure(name, spec):
    return spec not in _TEXT_FORMATS if spec else name not in _TEXT_FIELDS


def figures_in(template):
    """Yield the fields of a template that are shown as figures, under any condition."""
    for _, name, spec, _ in Formatter().parse(template):
        if name and spec.startswith(("?", "^")):
            yield from figures_in(spec[1:])
        elif name and _is_figure(name, spec):
            yield name


class _Field(NamedTuple):
    kind: str
    name: str
    spec: str
    value: object


def _parts(statement, template=None):
    """Yield the patterns of a statement's fixed words, and its fields that have a value."""
    kind, values = statement
    template = TEMPLATES[kind] if template is None else template
    for words, name, spec, _ in Formatter().parse(template):
        yield re.escape(words)
        if name is None:
            continue
        value = values.get(name)
        if spec.startswith(("?", "^")):
            if bool(value) == spec.startswith("?"):
                yield from _parts(statement, spec[1:])
        elif spec in _INFLECTIONS:
            yield "[a-z]*"
        elif value is not None:
            yield _Field(kind, name, spec, value)
            if isinstance(value, Statement):
                yield from _parts(value)
        elif not _is_figure(name, spec):
            yield ".*?"


def checked_figures(statement):
    """Return the kinds and fields of the figures that `check` compares."""
    if isinstance(statement, ForOperation):
        return set.intersection(*map(checked_figures, statement.statements))
    return {
        (each.kind, each.name)
        for each in _parts(statement)
        if isinstance(each, _Field) and _is_figure(each.name, each.spec)
    }


def check(statement, text):
    """Assert that a text makes a statement, and return the positions that this accounts for."""
    if isinstance(statement, ForOperation):
        statement = statement.named_in(text)
    pattern, fields = "", []
    for part in _parts(statement):
        if isinstance(part, str):
            pattern += part
        elif not isinstance(part.value, Statement):
            pattern += f"({_pattern(part)})"
            fields.append(part)
    match = re.search(pattern, text)
    assert match, f"{statement} is not in: {text}"
    positions = set()
    for group, field in enumerate(fields, 1):
        if not isinstance(field.value, str):
            assert _is_true(match[group], field), f"{field} disagrees with: {text}"
        positions.update(range(*match.span(group)))
    return positions


def _pattern(field):
    if isinstance(field.value, str):
        return re.escape(field.value)
    prefix = "at least " if field.spec == "least" else r"(?<![\d.])"
    if field.spec == "time":
        return f"{prefix}(?:{_MINUTES}|{_NUMBER}{_UNIT})"
    return prefix + _NUMBER + (_UNIT if field.spec in _FORMATS_WITH_UNIT else "")


def _is_true(shown, field):
    """Return whether a figure differs from its true value by no more than its rounding."""
    has_minutes = field.spec == "time" and re.fullmatch(_MINUTES, shown)
    if has_minutes:
        minutes, *seconds = map(int, shown.split()[::2])
        shown = f"{60 * minutes + sum(seconds)} s"
    digits, _, unit = shown.removeprefix("at least ").partition(" ")
    number, scale = float(digits.replace(",", "")), _UNITS[unit] if unit else 1
    last_digit = 10 ** -len(digits.partition(".")[2])
    if field.spec in _SIGNIFICANT_DIGITS and not has_minutes:
        # Trailing zeros are omitted, so "2 s" stands for 2.00 s.
        first_digit = 10 ** math.floor(math.log10(number)) if number else 0
        last_digit = first_digit / 10 ** (_SIGNIFICANT_DIGITS[field.spec] - 1)
    lowest = number if field.spec == "least" else number - last_digit / 2
    low, high = field.value if isinstance(field.value, Between) else [field.value] * 2
    return lowest * scale * (1 - _SLACK_RATIO) <= high and low <= (
        lowest + last_digit
    ) * scale * (1 + _SLACK_RATIO)
