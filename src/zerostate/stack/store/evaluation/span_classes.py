"""The classes of similar spans in a range, and short conditions for those that have a `Sign`."""

from collections.abc import Iterable, Sequence
from functools import cache
from itertools import compress
from typing import Final, NamedTuple, TypeAlias, cast

from zerostate._base.caches import memoise
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.model.records import Label
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Expression,
    Field,
    Intrinsic,
    Literal,
    Type,
    Unary,
)
from zerostate.stack.traceql.tree import fields_in, join
from zerostate.trace_analysis.reading.query_text import has_any
from zerostate.trace_analysis.reading.signs import (
    FEATURES,
    NOTABLE,
    VALUE_KEYS,
    Sign,
    signs_of,
)

MAX_CLASSES: Final = 5_000
"""A range has some dozen classes, unless a program uses a status attribute for other values."""

_MAX_ALTERNATIVES: Final = 100
"""Keeps a condition well within the size limit of a statement."""

_CACHE_BYTES: Final = 10**6

SpanClass: TypeAlias = tuple[Label | bool, ...]
"""The kind, whether the spans have each of the `FEATURES`, and the value of each of the `VALUE_KEYS`."""


class SpanClasses(NamedTuple):
    """The classes of the `notable` spans of a range. Some are missing if it is not complete."""

    classes: frozenset[SpanClass]
    is_complete: bool = True

    def condition(self, signs: Sign) -> Expression | None:
        """Return a condition for the spans of the range that may have one of `signs`.

        It tests only what distinguishes them from the other spans of the range, so it does not
        apply to any other range. The result is None if no span has such a sign.
        """
        return self._alternatives(signs)[0]

    def covers(self, signs: Sign) -> bool:
        """Return whether `condition` finds all spans that have one of `signs`."""
        return self.is_complete and self._alternatives(signs)[1]

    def _alternatives(self, signs: Sign) -> tuple[Expression | None, bool]:
        ordered = sorted(self.classes, key=repr)
        wanted = [each for each in ordered if _signs(each) & signs]
        others = [each for each in ordered if not _signs(each) & signs]
        alternatives: list[Expression] = []
        while wanted and len(alternatives) < _MAX_ALTERNATIVES:
            example = wanted[0]
            positions = _distinguishing(example, others)
            alternatives.append(join("&&", [_term(at, example) for at in positions]))
            wanted = [
                e for e in wanted if any(e[at] != example[at] for at in positions)
            ]
        if not alternatives:
            return None, True
        return join("&&", [join("||", alternatives), notable()]), not wanted


@cache
def notable() -> Expression:
    return cast("Expression", condition_of(NOTABLE))


@cache
def feature_conditions() -> tuple[Expression, ...]:
    return tuple(cast("Expression", condition_of(each.condition)) for each in FEATURES)


@cache
def value_fields() -> tuple[Attribute | Field, ...]:
    return tuple(fields_in(condition_of(has_any(*VALUE_KEYS))))


@memoise(_CACHE_BYTES)
def _signs(span_class: SpanClass) -> Sign:
    kind, *rest = span_class
    pairs = zip(VALUE_KEYS, rest[len(FEATURES) :], strict=True)
    attributes = {key: value for key, value in pairs if value is not None}
    return signs_of(cast("int", kind), list(compress(FEATURES, rest)), attributes)


def _distinguishing(example: SpanClass, others: Sequence[SpanClass]) -> list[int]:
    """Choose few positions such that each other class differs from `example` in one, if it can."""
    # The label of a boolean is text, which a comparison with that text would not match.
    usable = [at for at, value in enumerate(example) if value not in ("true", "false")]
    positions: list[int] = []
    while others:
        best = max(usable, key=lambda at: _rank(at, example, others))
        if not _count_differing(best, example, others):
            break
        positions.append(best)
        others = [each for each in others if each[best] == example[best]]
    return positions or [0]


def _rank(at: int, example: SpanClass, others: Iterable[SpanClass]) -> tuple[int, bool]:
    # Of equally good tests, one for something that the spans have is easier to index.
    return _count_differing(at, example, others), bool(example[at])


def _count_differing(at: int, example: SpanClass, others: Iterable[SpanClass]) -> int:
    return sum(each[at] != example[at] for each in others)


def _term(at: int, example: SpanClass) -> Expression:
    value = example[at]
    if at == 0:
        kind = Literal(SpanKind(cast("int", value)), Type.KIND)
        return Binary("=", Field(Intrinsic.KIND), kind, Type.BOOLEAN)
    if at <= len(FEATURES):
        feature = feature_conditions()[at - 1]
        return feature if value else Unary("!", feature, Type.BOOLEAN)
    field = value_fields()[at - 1 - len(FEATURES)]
    literal = Literal(None, Type.NIL)
    if value is not None:
        literal = Literal(value, Type.STRING if isinstance(value, str) else Type.NUMBER)
    return Binary("=", field, literal, Type.BOOLEAN)
