"""The root exception of the failed requests."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from zerostate.trace_analysis import conventions
from zerostate.trace_analysis.changes.detector.records import Reason
from zerostate.trace_analysis.changes.reasons.case import Case, SpanDetail, literal
from zerostate.trace_analysis.changes.sentences import shorten_error
from zerostate.trace_analysis.changes.thresholds import CERTAIN_SHARE, MIN_AFFECTED
from zerostate.trace_analysis.error_fingerprint import normalise_message, root_cause

ROOT_EXCEPTION: Final = "The root exception is "

_MAX_DEPTH: Final = 64


def exception_text(fields: Sequence[str]) -> str:
    """Describe the root cause, given the values of `conventions.EXCEPTION`."""
    root = root_cause(*fields)
    # The package takes the room that the message needs, and a numeric type says nothing.
    kind = "" if root.type.isdigit() else root.type.rpartition(".")[2]
    message = root.message.strip().partition("\n")[0]
    return shorten_error(": ".join(filter(None, (kind, message))))


def root_exception(case: Case) -> Iterator[Reason]:
    if not case.is_failure:
        return
    rows, counts = case.sample.affected, Counter[str]()
    examples: dict[str, tuple[str, str]] = {}
    read = 0
    for key, spans in zip(rows["span"].tolist(), case.spans_of(rows), strict=True):
        read += 1 if spans else 0
        if fields := _nearest(spans, key):
            text = exception_text(fields)
            counts[normalise_message(text)] += 1
            examples.setdefault(normalise_message(text), (text, fields[0]))
    for template, count in counts.most_common(1):
        text, kind = examples[template]
        others = [each for each in case.spans_of(case.sample.healthy) if each]
        usual = sum(template in set(_templates(each)) for each in others)
        # An exception that healthy requests handle as often is not why these failed.
        is_rare = usual * read <= count * len(others) / 2
        if text and is_rare and count >= max(MIN_AFFECTED, CERTAIN_SHARE * read):
            sampled = case.sampled(case.sample.requests.is_affected)
            key = conventions.EXCEPTION[0]
            yield Reason(
                "exception",
                ROOT_EXCEPTION + text,
                f"{count:,} of {read:,} {sampled}failed requests",
                case.query(*[f"event.{key} = {literal(kind)}"] if kind else []),
            )


def _exceptions(span: SpanDetail) -> Iterator[list[str]]:
    for _, attributes in span.events:
        fields = [
            conventions.first_text(attributes, key) for key in conventions.EXCEPTION
        ]
        if any(fields):
            yield fields


def _templates(spans: Sequence[SpanDetail]) -> Iterator[str]:
    return (normalise_message(exception_text(e)) for s in spans for e in _exceptions(s))


def _nearest(spans: Sequence[SpanDetail], key: int) -> list[str] | None:
    """Return the last exception of a span, or of its nearest failed relative in its process."""
    by_key = {each.key: each for each in spans}
    if (origin := by_key.get(key)) is None:
        return None
    relatives, span = [origin], origin
    own = [each for each in spans if each.origin == origin.origin]
    for _ in range(_MAX_DEPTH):
        children = [each for each in own if each.parent == span.key and each.failed]
        if not children:
            break
        relatives.insert(0, span := children[-1])
    span = origin
    for _ in range(_MAX_DEPTH):
        if (
            parent := by_key.get(span.parent)
        ) is None or parent.origin != origin.origin:
            break
        relatives.append(span := parent)
    return next((found[-1] for e in relatives if (found := list(_exceptions(e)))), None)
