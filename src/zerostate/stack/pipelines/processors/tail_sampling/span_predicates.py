"""What policies ask of single spans; a trace meets it if one of its spans does."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, TypeAlias

import numpy as np

from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import AnyValue, StatusCode
from zerostate.stack.otlp.columns import Events, Spans
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.pipelines.ottl import is_match, parse_condition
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

SpanTest: TypeAlias = Callable[[SpanBatch], Numbers]
"""Tells for each span whether it meets it."""

_SAMPLED: Final = 1
"""The sampled flag of a traceparent."""

_EVIDENCE: Final = frozenset((attr.EVENT_RECEIPT_ISSUED, attr.EVENT_PAYMENT_STATE))
_PEER_ID: Final = attr.PEER_ID.encode()
_VERIFIED: Final = (attr.RECEIPT_VERIFIED, attr.PAYMENT_VERIFIED)


def span_test(policy: SimplePolicy) -> SpanTest | None:
    """Return what a policy asks of spans; None if it is about the whole trace."""
    make = _TESTS.get(policy.type)
    return make and make(getattr(policy, policy.type, None))


def has_evidence(spans: SpanBatch) -> Numbers:
    """Tell which spans have a receipt or a payment that can be verified, or was."""
    found = np.zeros(len(spans), bool)
    # Only peers have any: looking for their attribute costs next to nothing.
    if not any(_PEER_ID in one for one in spans.columns.resources):
        return found
    for key in _VERIFIED:
        found |= spans.attribute(key).where(lambda value: value is not None)
    columns = spans.columns
    events = Events(*columns.events)
    if len(events.name):
        names = columns.texts(events.name, events.name_end)
        is_evidence = np.array(
            [one in _EVIDENCE for one in names.dictionary.to_pylist()], bool
        )[names.indices.to_numpy()]
        owners = np.repeat(np.arange(len(columns)), Spans(*columns.spans).events)
        has = np.zeros(len(columns), bool)
        has[owners[is_evidence]] = True
        found |= has[spans.rows]
    return found


def _attribute(
    key: str, matches: Callable[[SpanValues], Numbers], spans: SpanBatch
) -> Numbers:
    """Look at the attribute of a span, and at that of its resource."""
    of_resource = spans.of_resource(lambda one: dict(one.attributes).get(key))
    return matches(spans.attribute(key)) | matches(of_resource)


def _numeric(settings: NumericAttribute) -> SpanTest:
    least = settings.min_value or -(2**63)
    most = settings.max_value or 2**63

    def is_between(value: AnyValue) -> bool:
        is_integer = isinstance(value, int) and not isinstance(value, bool)
        return is_integer and least <= value <= most  # type: ignore[operator]  # an integer

    return partial(_attribute, settings.key, lambda values: values.where(is_between))


def _boolean(settings: BooleanAttribute) -> SpanTest:
    return partial(
        _attribute,
        settings.key,
        lambda values: values.where(lambda one: one is settings.value),
    )


def _string(settings: StringAttribute) -> SpanTest:
    wanted = frozenset(settings.values) - {""}
    if not settings.enabled_regex_matching:
        return partial(
            _attribute,
            settings.key,
            lambda values: values.where(
                lambda one: isinstance(one, str) and one in wanted
            ),
        )
    pattern = "|".join(f"(?:{one})" for one in settings.values)

    def matches(values: SpanValues) -> Numbers:
        texts = values.each(lambda one: one if isinstance(one, str) else None)
        return is_match(texts, pattern).where(lambda found: found is True)

    return partial(_attribute, settings.key, matches)


def _status(settings: StatusCodeSettings) -> SpanTest:
    wanted = {StatusCode[one].value for one in settings.status_codes}

    def test(spans: SpanBatch) -> Numbers:
        numbers, statuses = spans.columns.statuses()
        is_wanted = np.array([one.code in wanted for one in statuses], bool)
        found: Numbers = is_wanted[numbers[spans.rows]]
        return found

    return test


def _trace_state(settings: TraceState) -> SpanTest:
    members = {f"{settings.key}={value}" for value in settings.values}

    def test(spans: SpanBatch) -> Numbers:
        if not (spans.spans.trace_state_end > spans.spans.trace_state).any():
            return np.zeros(len(spans), bool)
        states = spans.texts("trace_state", "trace_state_end")
        return states.where(
            lambda state: any(one.strip() in members for one in str(state).split(","))
        )

    return test


def _condition(settings: OttlCondition) -> SpanTest:
    conditions = [parse_condition(one) for one in settings.span]

    def test(spans: SpanBatch) -> Numbers:
        found: Numbers = np.logical_or.reduce([one(spans) for one in conditions])
        return found

    return test


def _flags(_: None) -> SpanTest:
    def test(spans: SpanBatch) -> Numbers:
        flags = spans.columns.values(spans.spans.flags, "<u4")
        is_sampled: Numbers = flags & _SAMPLED == _SAMPLED
        return is_sampled

    return test


_TESTS: Final[Mapping[str, Callable[[Any], SpanTest]]] = {
    "boolean_attribute": _boolean,
    "numeric_attribute": _numeric,
    "ottl_condition": _condition,
    "status_code": _status,
    "string_attribute": _string,
    "trace_flags": _flags,
    "trace_state": _trace_state,
}
