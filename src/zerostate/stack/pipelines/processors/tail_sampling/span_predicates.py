"""Span-level predicates for sampling policies. A trace matches if any of its spans does."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, TypeAlias

import numpy as np

from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import AnyValue, StatusCode
from zerostate.stack.otlp.columns import Events, Spans
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.pipelines.ottl import is_match
from zerostate.stack.pipelines.processors.tail_sampling.settings import (
    BooleanAttribute,
    NumericAttribute,
    OttlCondition,
    SimplePolicy,
    StringAttribute,
    TraceState,
)
from zerostate.stack.pipelines.processors.tail_sampling.settings import (
    StatusCode as StatusCodeSettings,
)
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.span_values import SpanValues

SpanPredicate: TypeAlias = Callable[[SpanBatch], Numbers]

_SAMPLED: Final = 1
"""The sampled flag of a traceparent."""

_EVIDENCE: Final = frozenset((attr.EVENT_RECEIPT_ISSUED, attr.EVENT_PAYMENT_STATE))
_PEER_ID: Final = attr.PEER_ID.encode()
_VERIFIED: Final = (attr.RECEIPT_VERIFIED, attr.PAYMENT_VERIFIED)


def span_predicate(policy: SimplePolicy) -> SpanPredicate | None:
    """Return the span predicate of a policy, or None for a trace-level policy."""
    factory = _FACTORIES.get(policy.type)
    return factory and factory(getattr(policy, policy.type, None))


def is_of_job(spans: SpanBatch) -> Numbers:
    """Return a mask of the spans that name a job of the peer network."""
    if not _has_peers(spans):
        return np.zeros(len(spans), bool)
    return spans.attribute(attr.JOB_ID).where(lambda value: value is not None)


def has_evidence(spans: SpanBatch) -> Numbers:
    """Return a mask of the spans that carry a receipt, a payment or a verification result."""
    is_match = np.zeros(len(spans), bool)
    if not _has_peers(spans):
        return is_match
    for key in _VERIFIED:
        is_match |= spans.attribute(key).where(lambda value: value is not None)
    columns = spans.columns
    events = Events(*columns.events)
    if len(events.name):
        names = columns.texts(events.name, events.name_end)
        is_evidence = np.array(
            [name in _EVIDENCE for name in names.dictionary.to_pylist()], bool
        )[names.indices.to_numpy()]
        owners = np.repeat(np.arange(len(columns)), Spans(*columns.spans).events)
        span_has_evidence = np.zeros(len(columns), bool)
        span_has_evidence[owners[is_evidence]] = True
        is_match |= span_has_evidence[spans.rows]
    return is_match


def _has_peers(spans: SpanBatch) -> bool:
    """Return whether a resource may have a peer id, which is cheaper than to examine spans."""
    return any(_PEER_ID in resource for resource in spans.columns.resources)


def _attribute(
    key: str, matches: Callable[[SpanValues], Numbers], spans: SpanBatch
) -> Numbers:
    """Match the attribute `key` on each span and on its resource."""
    of_resource = spans.of_resource(lambda resource: dict(resource.attributes).get(key))
    return matches(spans.attribute(key)) | matches(of_resource)


def _numeric(settings: NumericAttribute) -> SpanPredicate:
    minimum = settings.min_value or -(2**63)
    maximum = settings.max_value or 2**63

    def is_between(value: AnyValue) -> bool:
        is_integer = isinstance(value, int) and not isinstance(value, bool)
        return is_integer and minimum <= value <= maximum  # type: ignore[operator]  # an integer

    return partial(_attribute, settings.key, lambda values: values.where(is_between))


def _boolean(settings: BooleanAttribute) -> SpanPredicate:
    return partial(
        _attribute,
        settings.key,
        lambda values: values.where(lambda value: value is settings.value),
    )


def _string(settings: StringAttribute) -> SpanPredicate:
    expected = frozenset(settings.values) - {""}
    if not settings.enabled_regex_matching:
        return partial(
            _attribute,
            settings.key,
            lambda values: values.where(
                lambda value: isinstance(value, str) and value in expected
            ),
        )
    pattern = "|".join(f"(?:{value})" for value in settings.values)

    def matches(values: SpanValues) -> Numbers:
        strings = values.each(lambda value: value if isinstance(value, str) else None)
        return is_match(strings, pattern).where(lambda result: result is True)

    return partial(_attribute, settings.key, matches)


def _status(settings: StatusCodeSettings) -> SpanPredicate:
    codes = {StatusCode[name].value for name in settings.status_codes}

    def predicate(spans: SpanBatch) -> Numbers:
        numbers, statuses = spans.columns.statuses()
        is_listed = np.array([status.code in codes for status in statuses], bool)
        is_match: Numbers = is_listed[numbers[spans.rows]]
        return is_match

    return predicate


def _trace_state(settings: TraceState) -> SpanPredicate:
    members = {f"{settings.key}={value}" for value in settings.values}

    def predicate(spans: SpanBatch) -> Numbers:
        if not (spans.spans.trace_state_end > spans.spans.trace_state).any():
            return np.zeros(len(spans), bool)
        states = spans.texts("trace_state", "trace_state_end")
        return states.where(
            lambda state: any(
                member.strip() in members for member in str(state).split(",")
            )
        )

    return predicate


def _condition(settings: OttlCondition) -> SpanPredicate:
    conditions = settings.conditions()

    def predicate(spans: SpanBatch) -> Numbers:
        is_match: Numbers = np.logical_or.reduce(
            [condition(spans) for condition in conditions]
        )
        return is_match

    return predicate


def _flags(_: None) -> SpanPredicate:
    def predicate(spans: SpanBatch) -> Numbers:
        flags = spans.columns.values(spans.spans.flags, "<u4")
        is_sampled: Numbers = flags & _SAMPLED == _SAMPLED
        return is_sampled

    return predicate


_FACTORIES: Final[Mapping[str, Callable[[Any], SpanPredicate]]] = {
    "boolean_attribute": _boolean,
    "numeric_attribute": _numeric,
    "ottl_condition": _condition,
    "status_code": _status,
    "string_attribute": _string,
    "trace_flags": _flags,
    "trace_state": _trace_state,
}
