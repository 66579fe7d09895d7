"""A TraceQL query as a tree of plain values, which the parser makes and engines read."""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import TypeAlias

from typing_extensions import override

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.traceql.tags import TagCondition
from zerostate.stack.traceql.types import Type as Type  # noqa: PLC0414 - re-exported


class Scope(StrEnum):
    """What an attribute belongs to."""

    ANY = ""
    """The span or, if that has none of the name, its resource."""

    EVENT = "event"
    INSTRUMENTATION = "instrumentation"
    LINK = "link"
    RESOURCE = "resource"
    SPAN = "span"


class Intrinsic(StrEnum):
    """What every span has, whoever made it."""

    CHILD_COUNT = "span:childCount"
    DURATION = "span:duration"
    EVENT_NAME = "event:name"
    EVENT_TIME = "event:timeSinceStart"
    ID = "span:id"
    INSTRUMENTATION_NAME = "instrumentation:name"
    INSTRUMENTATION_VERSION = "instrumentation:version"
    KIND = "span:kind"
    LINK_SPAN_ID = "link:spanID"
    LINK_TRACE_ID = "link:traceID"
    NAME = "span:name"
    NESTED_SET_LEFT = "nestedSetLeft"
    """With the next, an interval that holds those of all spans below this one."""

    NESTED_SET_RIGHT = "nestedSetRight"
    NESTED_SET_PARENT = "nestedSetParent"
    """Negative for a root span, which is all that it is asked for."""

    PARENT_ID = "span:parentID"
    STATUS = "span:status"
    STATUS_MESSAGE = "span:statusMessage"
    TRACE_DURATION = "trace:duration"
    TRACE_ID = "trace:id"
    TRACE_ROOT_NAME = "trace:rootName"
    TRACE_ROOT_SERVICE = "trace:rootService"


Value: TypeAlias = str | bool | float | SpanKind | StatusCode
"""What a field of a span can be; a duration is a number, of nanoseconds."""

_LABELS = {
    Intrinsic.TRACE_DURATION: "traceDuration",
    Intrinsic.TRACE_ROOT_NAME: "rootName",
    Intrinsic.TRACE_ROOT_SERVICE: "rootServiceName",
    **{
        one: one.removeprefix("span:")
        for one in (
            *(Intrinsic.CHILD_COUNT, Intrinsic.DURATION, Intrinsic.KIND),
            *(Intrinsic.NAME, Intrinsic.STATUS, Intrinsic.STATUS_MESSAGE),
        )
    },
}
"""The short names, which clients of Tempo look for among the labels of series."""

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
}
"""Of the intrinsics that are not text."""


@dataclass(frozen=True, slots=True)
class Literal:
    """A value that is written in the query; a duration is in nanoseconds."""

    value: Value | None
    type: Type


@dataclass(frozen=True, slots=True)
class Attribute:
    """An attribute by its name."""

    scope: Scope
    name: str

    @property
    def type(self) -> Type:
        """Always `Type.ANY`."""
        return Type.ANY

    @override
    def __str__(self) -> str:
        """Return it as in a query, for labels."""
        return f"{self.scope}.{self.name}"


@dataclass(frozen=True, slots=True)
class Field:
    """An intrinsic."""

    intrinsic: Intrinsic

    @property
    def type(self) -> Type:
        """What the intrinsic is."""
        return _TYPES.get(self.intrinsic, Type.STRING)

    @override
    def __str__(self) -> str:
        """Return it as in a query, for labels."""
        return _LABELS.get(self.intrinsic, str(self.intrinsic))


@dataclass(frozen=True, slots=True)
class Unary:
    """``-`` or ``!`` before an operand."""

    operator: str
    operand: "Expression"
    type: Type


@dataclass(frozen=True, slots=True)
class Binary:
    """Two operands with an operator of arithmetic, comparison or logic between them."""

    operator: str
    left: "Expression"
    right: "Expression"
    type: Type


@dataclass(frozen=True, slots=True)
class Among:
    """A field is one of some texts. No query says so: it stands for links once followed."""

    field: Field
    texts: frozenset[str]

    @property
    def type(self) -> Type:
        """It is a condition."""
        return Type.BOOLEAN


@dataclass(frozen=True, slots=True)
class Mention:
    """A text is in a span's name, status message, attributes or events, in any case."""

    text: str

    @property
    def type(self) -> Type:
        """It is a condition."""
        return Type.BOOLEAN


Expression: TypeAlias = (
    Literal | Attribute | Field | Unary | Binary | Among | Mention | TagCondition
)
"""Something about one span."""


_OF_TRACES = frozenset(
    [
        Intrinsic.CHILD_COUNT,
        Intrinsic.NESTED_SET_LEFT,
        Intrinsic.NESTED_SET_RIGHT,
        Intrinsic.TRACE_DURATION,
        Intrinsic.TRACE_ROOT_NAME,
        Intrinsic.TRACE_ROOT_SERVICE,
    ]
)


def is_of_one_span(expression: Expression | None) -> bool:
    """Return whether a span alone decides what an expression yields for it.

    If not, other spans of its trace do too.
    """
    match expression:
        case Field(intrinsic=intrinsic):
            return intrinsic not in _OF_TRACES
        case Unary(operand=operand):
            return is_of_one_span(operand)
        case Binary(left=left, right=right):
            return is_of_one_span(left) and is_of_one_span(right)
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
    """``{ … }``: the spans that meet a condition; None stands for all."""

    condition: Expression | None


class Relation(StrEnum):
    """How a span of the right side relates to one of the left."""

    CHILD = ">"
    DESCENDANT = ">>"
    PARENT = "<"
    ANCESTOR = "<<"
    SIBLING = "~"

    @property
    def reverse(self) -> "Relation":
        """The relation that the other span has to this one."""
        return _REVERSE.get(self, self)


_REVERSE = {
    Relation.CHILD: Relation.PARENT,
    Relation.PARENT: Relation.CHILD,
    Relation.DESCENDANT: Relation.ANCESTOR,
    Relation.ANCESTOR: Relation.DESCENDANT,
}


class Keep(StrEnum):
    """Which spans a structural operator returns."""

    RIGHT = ""
    """Those of the right side that have the relation to one of the left."""

    NEITHER = "!"
    """Those of the right side that have it to none."""

    BOTH = "&"
    """Those of both sides that have it."""


@dataclass(frozen=True, slots=True)
class Related:
    """Spans by their relation to others, such as ``{ … } >> { … }``."""

    relation: Relation
    keep: Keep
    left: "Spans"
    right: "Spans"


@dataclass(frozen=True, slots=True)
class Both:
    """``&&``: the spans of either side, in traces where each side has some."""

    left: "Spans"
    right: "Spans"


@dataclass(frozen=True, slots=True)
class Either:
    """``||``: the spans of either side."""

    left: "Spans"
    right: "Spans"


@dataclass(frozen=True, slots=True)
class Linked:
    """``->>`` and ``<<-``: spans of other traces, by links.

    With ``->>`` the spans of the right side in traces that one of the left links to; with
    ``<<-`` those that link to a trace of the left side.
    """

    is_forward: bool
    left: "Spans"
    right: "Spans"


@dataclass(frozen=True, slots=True)
class Aggregate:
    """A number about all spans of a set, such as ``avg(duration)``."""

    function: str
    of: Expression | None
    """None for ``count()``."""

    type: Type


@dataclass(frozen=True, slots=True)
class Arithmetic:
    """Two scalars with an operator between them."""

    operator: str
    left: "Scalar"
    right: "Scalar"
    type: Type


Scalar: TypeAlias = Literal | Aggregate | Arithmetic
"""One number for a set of spans."""


@dataclass(frozen=True, slots=True)
class Having:
    """Keeps the sets of spans for which a comparison of scalars holds."""

    operator: str
    left: Scalar
    right: Scalar


@dataclass(frozen=True, slots=True)
class GroupBy:
    """``by(…)``: splits each set of spans by a value."""

    key: Expression


@dataclass(frozen=True, slots=True)
class Coalesce:
    """``coalesce()``: makes one set of a trace's sets again."""


@dataclass(frozen=True, slots=True)
class Select:
    """``select(…)``: what is to be told of each span found."""

    fields: tuple[Attribute | Field, ...]


Stage: TypeAlias = Having | GroupBy | Coalesce | Select


@dataclass(frozen=True, slots=True)
class Pipeline:
    """Sets of spans, and what is done with them one after the other.

    A set of spans is a stage too: it keeps those of the sets before it that are in it.
    """

    first: "Spans"
    then: "tuple[Stage | Spans, ...]"


Spans: TypeAlias = Filter | Related | Both | Either | Linked | Pipeline
"""What selects spans of a trace."""


@dataclass(frozen=True, slots=True)
class Measure:
    """A function of the spans of each step of time, such as ``rate()``."""

    function: str
    of: Expression | None
    """The value that is measured; None where spans are counted."""

    quantiles: tuple[float, ...]
    by: tuple[Attribute | Field, ...]


@dataclass(frozen=True, slots=True)
class Compare:
    """``compare(…)``: how often values occur in a selection and in the other spans."""

    selection: Filter
    top: int
    start_ns: int | None
    end_ns: int | None


@dataclass(frozen=True, slots=True)
class Top:
    """``topk`` and ``bottomk``: the largest or smallest values of each step."""

    count: int
    is_bottom: bool


@dataclass(frozen=True, slots=True)
class Threshold:
    """Keeps the points for which a comparison with a number holds."""

    operator: str
    value: float


@dataclass(frozen=True, slots=True)
class Series:
    """Points over time, computed from spans."""

    spans: Spans
    measure: Measure | Compare


@dataclass(frozen=True, slots=True)
class Narrowed:
    """Some of the points of other series."""

    metrics: "Metrics"
    to: Top | Threshold


@dataclass(frozen=True, slots=True)
class Combined:
    """Two metrics with an operator of arithmetic between them, point by point."""

    operator: str
    left: "Metrics"
    right: "Metrics"


Metrics: TypeAlias = Series | Narrowed | Combined | Literal
"""Series of points; a number stands for one in each of them."""


@dataclass(frozen=True, slots=True)
class Query:
    """A whole query."""

    root: Spans | Metrics
    hints: tuple[tuple[str, str | bool | float], ...] = ()

    @property
    def is_metrics(self) -> bool:
        """Whether the answer is series of points, not spans."""
        return isinstance(self.root, Metrics)
