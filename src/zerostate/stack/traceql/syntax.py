"""The TraceQL abstract syntax tree."""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import TypeAlias

from typing_extensions import override

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.traceql.tags import TagCondition
from zerostate.stack.traceql.types import Intrinsic as Intrinsic  # noqa: PLC0414 - re-exported
from zerostate.stack.traceql.types import Scope as Scope  # noqa: PLC0414 - re-exported
from zerostate.stack.traceql.types import Type as Type  # noqa: PLC0414 - re-exported

Value: TypeAlias = str | bool | float | SpanKind | StatusCode
"""The value of a span field. Durations are numbers in nanoseconds."""

_LABELS = {
    Intrinsic.TRACE_DURATION: "traceDuration",
    Intrinsic.TRACE_ROOT_NAME: "rootName",
    Intrinsic.TRACE_ROOT_SERVICE: "rootServiceName",
    **{
        member: member.removeprefix("span:")
        for member in (
            *(Intrinsic.CHILD_COUNT, Intrinsic.DURATION, Intrinsic.KIND),
            *(Intrinsic.NAME, Intrinsic.STATUS, Intrinsic.STATUS_MESSAGE),
        )
    },
}
"""Short names, which Tempo clients expect as series labels."""

_TYPES = {
    Intrinsic.CHILD_COUNT: Type.NUMBER,
    Intrinsic.DURATION: Type.DURATION,
    Intrinsic.EVENT_TIME: Type.DURATION,
    Intrinsic.KIND: Type.KIND,
    Intrinsic.NESTED_SET_LEFT: Type.NUMBER,
    Intrinsic.NESTED_SET_PARENT: Type.NUMBER,
    Intrinsic.NESTED_SET_RIGHT: Type.NUMBER,
    Intrinsic.STATUS: Type.STATUS,
    Intrinsic.TRACE_DURATION: Type.DURATION,
    Intrinsic.WEIGHT: Type.NUMBER,
}
"""The types of the non-string intrinsics."""


@dataclass(frozen=True, slots=True)
class Literal:
    """A literal value. Durations are in nanoseconds."""

    value: Value | None
    type: Type


@dataclass(frozen=True, slots=True)
class Attribute:
    """A reference to an attribute."""

    scope: Scope
    name: str
    where: "Expression | None" = None
    """Restricts an event or link attribute to the events or links that satisfy this."""

    @property
    def type(self) -> Type:
        """Always `Type.ANY`."""
        return Type.ANY

    @override
    def __str__(self) -> str:
        """Return the TraceQL spelling, which is also the label name."""
        return f"{self.scope}.{self.name}"


@dataclass(frozen=True, slots=True)
class Field:
    """A reference to an intrinsic."""

    intrinsic: Intrinsic
    where: "Expression | None" = None
    """See `Attribute.where`."""

    @property
    def type(self) -> Type:
        """The intrinsic's static type."""
        return _TYPES.get(self.intrinsic, Type.STRING)

    @override
    def __str__(self) -> str:
        """Return the TraceQL spelling, which is also the label name."""
        return _LABELS.get(self.intrinsic, str(self.intrinsic))


@dataclass(frozen=True, slots=True)
class Unary:
    """A unary ``-`` or ``!`` operation."""

    operator: str
    operand: "Expression"
    type: Type


@dataclass(frozen=True, slots=True)
class Binary:
    """An arithmetic, comparison or logical operation."""

    operator: str
    left: "Expression"
    right: "Expression"
    type: Type


@dataclass(frozen=True, slots=True)
class InSet:
    """A set membership test. It has no syntax."""

    field: Attribute | Field
    strings: frozenset[str]

    @property
    def type(self) -> Type:
        return Type.BOOLEAN


@dataclass(frozen=True, slots=True)
class TextSearch:
    """A case-insensitive search in a span's name, status message, attributes and events."""

    text: str
    includes_resource: bool = False
    """Also search the values of resource attributes, as ``contains(…)`` does."""

    @property
    def type(self) -> Type:
        return Type.BOOLEAN


Expression: TypeAlias = (
    Literal | Attribute | Field | Unary | Binary | InSet | TextSearch | TagCondition
)
"""A field expression, evaluated for each span."""


INFERRED = frozenset(
    [
        Intrinsic.OUTCOME,
        Intrinsic.WORK_KIND,
        Intrinsic.WORK_NAME,
        Intrinsic.WORK_OUTCOME,
    ]
)
"""The intrinsics that only the model of a request can evaluate."""

_TRACE_LEVEL = frozenset(
    [
        *INFERRED,
        Intrinsic.CHILD_COUNT,
        Intrinsic.NESTED_SET_LEFT,
        Intrinsic.NESTED_SET_RIGHT,
        Intrinsic.TRACE_DURATION,
        Intrinsic.TRACE_ROOT_NAME,
        Intrinsic.TRACE_ROOT_SERVICE,
    ]
)


def is_span_level(expression: Expression | None) -> bool:
    """Return whether `expression` depends only on the span, not on the rest of its trace."""
    match expression:
        case Field(intrinsic=intrinsic):
            return intrinsic not in _TRACE_LEVEL
        case Unary(operand=operand):
            return is_span_level(operand)
        case Binary(left=left, right=right):
            return is_span_level(left) and is_span_level(right)
    return True


def operands(expression: Expression | None, *operators: str) -> Iterator[Expression]:
    """Yield the operands of a chain of `operators`, such as the terms of a conjunction."""
    if isinstance(expression, Binary) and expression.operator in operators:
        yield from operands(expression.left, *operators)
        yield from operands(expression.right, *operators)
    elif expression is not None:
        yield expression


@dataclass(frozen=True, slots=True)
class Filter:
    """A span filter, ``{ … }``. A condition of None matches every span."""

    condition: Expression | None


class Relation(StrEnum):
    """The structural relation of a right-hand span to a left-hand span."""

    CHILD = ">"
    DESCENDANT = ">>"
    PARENT = "<"
    ANCESTOR = "<<"
    SIBLING = "~"

    @property
    def reverse(self) -> "Relation":
        """The inverse relation."""
        return _REVERSE.get(self, self)


_REVERSE = {
    Relation.CHILD: Relation.PARENT,
    Relation.PARENT: Relation.CHILD,
    Relation.DESCENDANT: Relation.ANCESTOR,
    Relation.ANCESTOR: Relation.DESCENDANT,
}


class StructuralMode(StrEnum):
    """Which spans a structural operator returns."""

    RIGHT = ""
    """Right-hand spans that are related to a left-hand span."""

    NEITHER = "!"
    """Right-hand spans that are not related to any left-hand span."""

    BOTH = "&"
    """The related spans of both sides."""


@dataclass(frozen=True, slots=True)
class Structural:
    """A structural operation, such as ``{ … } >> { … }``."""

    relation: Relation
    keep: StructuralMode
    left: "SpansetExpression"
    right: "SpansetExpression"


@dataclass(frozen=True, slots=True)
class SpansetAnd:
    """``&&``: the union of both spansets, in traces where both are non-empty."""

    left: "SpansetExpression"
    right: "SpansetExpression"


@dataclass(frozen=True, slots=True)
class SpansetOr:
    """``||``: the union of both spansets."""

    left: "SpansetExpression"
    right: "SpansetExpression"


@dataclass(frozen=True, slots=True)
class Linked:
    """``->>`` and ``<<-``: operators that follow span links across traces.

    ``->>`` selects right-hand spans in traces that a left-hand span links to. ``<<-``
    selects right-hand spans that link to a trace with a left-hand span.
    """

    is_forward: bool
    left: "SpansetExpression"
    right: "SpansetExpression"


@dataclass(frozen=True, slots=True)
class Aggregate:
    """An aggregate over a spanset, such as ``avg(duration)``."""

    function: str
    of: Expression | None
    """None for ``count()``."""

    type: Type


@dataclass(frozen=True, slots=True)
class Arithmetic:
    """An arithmetic operation on two scalars."""

    operator: str
    left: "Scalar"
    right: "Scalar"
    type: Type


Scalar: TypeAlias = Literal | Aggregate | Arithmetic
"""An expression that yields one number per spanset."""


@dataclass(frozen=True, slots=True)
class ScalarFilter:
    """A scalar filter, such as ``count() > 2``, which drops non-matching spansets."""

    operator: str
    left: Scalar
    right: Scalar


@dataclass(frozen=True, slots=True)
class GroupBy:
    """``by(…)``: splits each spanset by the value of `key`."""

    key: Expression


@dataclass(frozen=True, slots=True)
class Coalesce:
    """``coalesce()``: merges all spansets of a trace."""


@dataclass(frozen=True, slots=True)
class Select:
    """``select(…)``: additional fields to return for each matching span."""

    fields: tuple[Attribute | Field, ...]


Stage: TypeAlias = ScalarFilter | GroupBy | Coalesce | Select


@dataclass(frozen=True, slots=True)
class Pipeline:
    """A spanset expression followed by pipeline stages.

    A spanset expression can also be a stage, which filters the incoming spansets.
    """

    first: "SpansetExpression"
    then: "tuple[Stage | SpansetExpression, ...]"


SpansetExpression: TypeAlias = (
    Filter | Structural | SpansetAnd | SpansetOr | Linked | Pipeline
)
"""A spanset expression."""


@dataclass(frozen=True, slots=True)
class MetricsFunction:
    """A metrics function, such as ``rate()``, evaluated for each time step."""

    function: str
    of: Expression | None
    """The expression to aggregate, or None for functions that count spans."""

    quantiles: tuple[float, ...]
    by: tuple[Attribute | Field, ...]


@dataclass(frozen=True, slots=True)
class Compare:
    """``compare(…)``: value frequencies in a selection and in the remaining spans."""

    selection: Filter
    top: int
    start_ns: int | None
    end_ns: int | None
    with_roots: bool = False
    """Whether to compare the names of the root spans too, which reads entire traces."""


@dataclass(frozen=True, slots=True)
class Top:
    """``topk`` and ``bottomk``: the largest or smallest values of each step."""

    count: int
    is_bottom: bool


@dataclass(frozen=True, slots=True)
class Threshold:
    """A comparison with a constant, which drops non-matching samples."""

    operator: str
    value: float


@dataclass(frozen=True, slots=True)
class SeriesExpression:
    """A metrics function applied to a spanset expression."""

    spans: SpansetExpression
    measure: MetricsFunction | Compare


@dataclass(frozen=True, slots=True)
class MetricsFilter:
    """A metrics expression filtered by top-k or a threshold."""

    metrics: "Metrics"
    to: Top | Threshold


@dataclass(frozen=True, slots=True)
class MetricsArithmetic:
    """Pointwise arithmetic on two metrics expressions."""

    operator: str
    left: "Metrics"
    right: "Metrics"


Metrics: TypeAlias = SeriesExpression | MetricsFilter | MetricsArithmetic | Literal
"""A metrics expression. A literal is a constant series."""


@dataclass(frozen=True, slots=True)
class Query:
    """A parsed query with its ``with(…)`` hints."""

    root: SpansetExpression | Metrics
    hints: tuple[tuple[str, str | bool | float], ...] = ()
