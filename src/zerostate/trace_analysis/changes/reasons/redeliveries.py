"""A message that fails on every delivery, and so blocks those behind it."""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from zerostate.trace_analysis import conventions
from zerostate.trace_analysis.changes.reasons.attributes import plain_value
from zerostate.trace_analysis.changes.reasons.case import Case, literal
from zerostate.trace_analysis.changes.records import Reason
from zerostate.trace_analysis.changes.sentences import shorten
from zerostate.trace_analysis.changes.thresholds import CERTAIN_SHARE

_MIN_DELIVERIES: Final = 5
"""A few redeliveries are normal."""

_KEYS: Final = (*conventions.PARTITION, *conventions.OFFSET, *conventions.MESSAGE_ID)


def poison_message(case: Case) -> Iterator[Reason]:
    if not case.is_failure:
        return
    # Deliveries of one message may share its trace.
    failed = {key for each in case.symptoms for key in each.rows["request"].tolist()}
    spans = [
        s for own in case.spans_of(case.sample.affected) for s in own if s.key in failed
    ]
    messages = Counter(
        tuple(
            (key, plain_value(each.attributes[key]))
            for key in _KEYS
            if key in each.attributes
        )
        for each in spans
    )
    for identity, count in messages.most_common(1):
        fields = dict(identity)
        partition, offset, name = (
            conventions.first_of(fields, keys)
            for keys in (
                conventions.PARTITION,
                conventions.OFFSET,
                conventions.MESSAGE_ID,
            )
        )
        if (offset or name) and count >= max(
            _MIN_DELIVERIES, CERTAIN_SHARE * len(spans)
        ):
            text = f"One message, {shorten(name)}, fails on every delivery"
            if partition and offset:
                text = f"One message blocks partition {shorten(partition)} at offset {shorten(offset)}"
            elif not name:
                text = (
                    f"One message, at offset {shorten(offset)}, fails on every delivery"
                )
            yield Reason(
                "message",
                text,
                f"{count:,} of {len(spans):,} failed deliveries",
                case.query(
                    *(f"span.{key} = {literal(value)}" for key, value in identity)
                ),
            )
