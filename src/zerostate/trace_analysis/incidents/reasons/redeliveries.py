"""A message that fails on every delivery, and so blocks those behind it."""

from collections import Counter
from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.reasons.attributes import plain_value
from zerostate.trace_analysis.incidents.reasons.context import (
    ReasonContext,
    Reasons,
    SpanDetail,
    literal,
)
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import fact
from zerostate.trace_analysis.incidents.shared.thresholds import CERTAIN_SHARE
from zerostate.trace_analysis.reading.tables import conventions

_MIN_DELIVERIES: Final = 5
"""A few redeliveries are normal."""

_KEYS: Final = (*conventions.PARTITION, *conventions.OFFSET, *conventions.MESSAGE_ID)


@rule
def poison_message(context: ReasonContext) -> Reasons:
    if not context.is_failure:
        return unmet("the fault is no failure")
    # Deliveries of one message may share its trace.
    failed = {key for each in context.symptoms for key in each.rows["request"].tolist()}
    spans = [
        s
        for own in context.spans_of(context.sample.affected)
        for s in own
        if s.key in failed
    ]
    messages = Counter(map(_identity, spans))
    # Some producers give all messages the same id.
    healthy = context.sample.healthy
    processed = {
        _identity(span)
        for own, row in zip(context.spans_of(healthy), healthy, strict=True)
        for span in own
        if span.key == row["request"]
    }
    [(identity, count)] = messages.most_common(1) or [((), 0)]
    fields = dict(identity)
    partition, offset, name = (
        conventions.first_of(fields, keys)
        for keys in (
            conventions.PARTITION,
            conventions.OFFSET,
            conventions.MESSAGE_ID,
        )
    )
    if not (offset or name):
        return unmet("the failed requests name no message")
    if count < max(_MIN_DELIVERIES, CERTAIN_SHARE * len(spans)):
        return unmet("no message keeps failing", deliveries=count, failures=len(spans))
    if identity in processed:
        return unmet("a message with the same id was processed")
    kind = "blocked_partition" if partition and offset else "poison_message"
    yield Reason(
        "message",
        fact(kind, name=name, partition=partition, offset=offset),
        context.of_failed(count, len(spans), "deliveries"),
        context.query(*(f"span.{key} = {literal(value)}" for key, value in identity)),
    )
    return None


def _identity(span: SpanDetail) -> tuple[tuple[str, object], ...]:
    values = ((key, plain_value(span.attributes.get(key))) for key in _KEYS)
    return tuple((key, value) for key, value in values if value is not None)
