"""Span conditions on sets of ids, which come from spans and so never become query text."""

from collections.abc import Iterable

from zerostate.semconv import attributes as attr
from zerostate.stack.traceql.syntax import Attribute, Field, InSet, Intrinsic, Scope


def in_traces(trace_ids: Iterable[bytes]) -> InSet:
    return InSet(Field(Intrinsic.TRACE_ID), frozenset(map(bytes.hex, trace_ids)))


def with_ids(span_ids: Iterable[bytes]) -> InSet:
    return InSet(Field(Intrinsic.ID), frozenset(map(bytes.hex, span_ids)))


def children_of(span_ids: Iterable[bytes]) -> InSet:
    return InSet(Field(Intrinsic.PARENT_ID), frozenset(map(bytes.hex, span_ids)))


def of_tasks(task_ids: Iterable[str]) -> InSet:
    return InSet(Attribute(Scope.SPAN, attr.TASK_ID), frozenset(task_ids))
