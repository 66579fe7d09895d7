"""OTTL conditions on batches, vectorised where the columns suffice."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial, reduce
from operator import attrgetter
from typing import Any, Final, Literal, TypeAlias

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.otlp import ValueMap
from zerostate.stack.otlp.attribute_changes import PipelineSignal, parse_request
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.pipelines.log_batch import Batch
from zerostate.stack.pipelines.ottl.contexts import (
    Context,
    Item,
    events_of,
    items_of,
    resolve_path,
)
from zerostate.stack.pipelines.ottl.converters import CONVERTERS
from zerostate.stack.pipelines.ottl.expressions import Compiler
from zerostate.stack.pipelines.ottl.syntax import COMPARISONS, Node, condition_tree
from zerostate.stack.pipelines.ottl.values import EvaluationError, as_text, compare
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.span_values import SpanValues

Condition: TypeAlias = Callable[[Any], Numbers]
"""A compiled condition, which maps a batch of its signal to one boolean per item."""

ErrorMode: TypeAlias = Literal["propagate", "ignore", "silent"]

_Column: TypeAlias = Callable[[Any], SpanValues]


def _kind(spans: SpanBatch) -> SpanValues:
    distinct, numbers = np.unique(spans.spans.kind, return_inverse=True)
    return SpanValues(numbers, distinct.tolist())


def _status(field: str) -> _Column:
    def values(spans: SpanBatch) -> SpanValues:
        numbers, statuses = spans.columns.statuses()
        return SpanValues(
            numbers[spans.rows], [getattr(status, field) for status in statuses]
        )

    return values


def _log_field(path: str) -> _Column:
    return lambda logs: logs.values(attrgetter(path))


_COLUMNS: Final[Mapping[str, _Column]] = {
    "span.name": SpanBatch.names,
    "span.kind": _kind,
    "span.status.code": _status("code"),
    "span.status.message": _status("message"),
    "scope.name": lambda spans: spans.of_scope(lambda scope: scope.name),
    "scope.version": lambda spans: spans.of_scope(lambda scope: scope.version),
    "log.body": _log_field("body"),
    "log.severity_number": _log_field("message.severity_number"),
    "log.severity_text": _log_field("message.severity_text"),
    "log.event_name": _log_field("message.event_name"),
}

_AFFIX_TESTS: Final = ("HasPrefix", "HasSuffix")
_STRING_FIELDS: Final = ("name", "message", "version", "severity_text", "event_name")

_TYPE_TESTS: Final = {
    "IsString": str,
    "IsInt": int,
    "IsDouble": float,
    "IsBool": bool,
    "IsList": tuple,
    "IsMap": ValueMap,
}


@dataclass(frozen=True, slots=True)
class RowCondition:
    """A condition that has to decode each item, which is slow."""

    matches: Callable[[Item], bool]
    context: Context

    def __call__(self, batch: Batch) -> Numbers:
        request = parse_request(batch.encode(), batch.signal)
        items = items_of(request, batch.signal, self.context)
        return np.fromiter(map(self.matches, items), bool, len(batch))


class _NotVectorisedError(Exception):
    pass


def parse_condition(
    text: str,
    signal: PipelineSignal = "traces",
    context: Context | None = None,
    error_mode: ErrorMode = "ignore",
) -> Condition:
    """Parse a condition, by default in the ``span`` or ``log`` context.

    In the ``spanevent`` context, a span matches if one of its events does. An item for which
    evaluation fails does not match; with ``propagate``, `EvaluationError` is raised instead.

    Raises:
        QuerySyntaxError: The condition is malformed or uses an unsupported feature. The
            message includes the column.
    """
    tree = condition_tree(text)
    record: Context = "log" if signal == "logs" else "span"
    context = context or record
    predicate = tolerant(Compiler(signal, context).predicate(tree), error_mode)
    try:
        _check_failures(tree, is_tolerated=error_mode != "propagate")
        return _mask(tree, partial(_column, signal=signal, context=context))
    except _NotVectorisedError:
        pass

    def matches(item: Item) -> bool:
        if context == "spanevent":
            return any(map(predicate, events_of(item)))
        return predicate(item)

    return RowCondition(matches, record)


def tolerant(
    predicate: Callable[[Item], bool], error_mode: ErrorMode
) -> Callable[[Item], bool]:
    """Return `predicate`, with failures treated as false unless they are to propagate."""

    def matches(item: Item) -> bool:
        try:
            return predicate(item)
        except EvaluationError:
            return False

    return predicate if error_mode == "propagate" else matches


def _check_failures(node: Node, *, is_tolerated: bool) -> None:
    """Reject a call that can fail, except where failing is equivalent to returning false."""
    if node.kind == "call" and node.name in _AFFIX_TESTS and not is_tolerated:
        target = node.children[0]
        if target.name.rpartition(".")[2] not in _STRING_FIELDS:
            raise _NotVectorisedError
    for child in node.children:
        _check_failures(child, is_tolerated=is_tolerated and node.name == "and")


def _mask(node: Node, column: Callable[[Node], _Column]) -> Condition:
    if node.kind != "operator":
        value = column(node)
        return lambda batch: value(batch).where(lambda value: value is True)
    if node.name in COMPARISONS:
        left, right = map(column, node.children)
        predicate = partial(compare, node.name)
        return lambda batch: left(batch).against(right(batch), predicate)
    if node.name not in {"and", "or", "not"}:
        raise _NotVectorisedError
    parts = [_mask(child, column) for child in node.children]
    if node.name == "not":
        return lambda batch: ~parts[0](batch)
    combine = np.logical_and if node.name == "and" else np.logical_or
    return lambda batch: reduce(combine, (part(batch) for part in parts))


def _column(node: Node, signal: PipelineSignal, context: Context) -> _Column:
    if context == "spanevent":
        raise _NotVectorisedError
    match node:
        case Node("constant", value=value):
            constant: Any = value
            return lambda batch: SpanValues(np.zeros(len(batch), np.int64), [constant])
        case Node("path"):
            return _path_column(node, signal, context)
        case Node("call", name=name, children=[target]) if name in _TYPE_TESTS:
            values, kind = _column(target, signal, context), _TYPE_TESTS[name]
            return lambda batch: values(batch).each(lambda value: type(value) is kind)
        case Node("call", name="IsMatch", children=[target, Node(value=str(text))]):
            values = _column(target, signal, context)
            return lambda batch: is_match(values(batch), text)
        case Node(
            "call",
            name="HasPrefix" | "HasSuffix",
            children=[target, Node(value=str(text))],
        ):
            values, test = _column(target, signal, context), CONVERTERS[node.name]
            return lambda batch: values(batch).each(
                lambda value: isinstance(value, str) and test(value, text)
            )
    raise _NotVectorisedError


def _path_column(node: Node, signal: PipelineSignal, context: Context) -> _Column:
    owner, name, _ = resolve_path(node, signal, context)
    match owner, name, node.children:
        case "span" | "log", "attributes", [Node(value=str(key))]:
            return lambda batch: batch.attribute(key)
        case "resource", "attributes", [Node(value=str(key))]:
            return lambda batch: batch.of_resource(
                lambda resource: dict(resource.attributes).get(key)
            )
        case _, _, [] if f"{owner}.{name}" in _COLUMNS:
            return _COLUMNS[f"{owner}.{name}"]
    raise _NotVectorisedError


def is_match(values: SpanValues, pattern: str) -> SpanValues:
    """Return whether `pattern` matches anywhere in the string form of each value.

    Raises:
        ArrowInvalid: `pattern` is not a valid regular expression.
    """
    # Arrow uses RE2, like the Collector, so matching takes linear time.
    strings = pa.array(list(map(as_text, values.distinct)), pa.string())
    matches = pc.match_substring_regex(strings, pattern).to_pylist()
    return SpanValues(values.numbers, [value is True for value in matches])
