"""The root exception of the failed requests."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from zerostate.trace_analysis.error_groups.fingerprint import (
    message_key,
    normalise_message,
    root_cause,
)
from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.impact.symptoms import label_of
from zerostate.trace_analysis.incidents.reasons.context import (
    ReasonContext,
    Reasons,
    SpanDetail,
    literal,
)
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import Fact, fact, shorten_error
from zerostate.trace_analysis.incidents.shared.thresholds import (
    CERTAIN_SHARE,
    MIN_AFFECTED,
)
from zerostate.trace_analysis.reading.columns.spans import MAX_DEPTH
from zerostate.trace_analysis.reading.tables import conventions

_HEADING: Final = re.compile(r":$|^\d+ (?:\w+ )?errors?\b")
_MAX_LINES: Final = 3
MAX_MESSAGE_CHARS: Final = 500

_MIN_SECOND_SHARE: Final = 0.2
"""An exception with this share of the failures is a fault of its own, rather than noise."""


def exception_text(fields: Sequence[str]) -> str:
    """Describe the root cause, given the values of `conventions.EXCEPTION`."""
    root = root_cause(*fields)
    # The package takes the room that the message needs, and a numeric type says nothing.
    kind = "" if root.type.isdigit() else root.type.rpartition(".")[2]
    message, *details = root.message.strip().split("\n")[:_MAX_LINES]
    # Further lines, and their brackets above all, tend to quote the data of the request.
    if _HEADING.search(message):
        message = " ".join([message, *(e.partition(" [")[0].strip() for e in details)])
    return shorten_error(": ".join(filter(None, (kind, message))), MAX_MESSAGE_CHARS)


def is_response(error: str) -> bool:
    return bool(re.match(conventions.RESPONSE_EXCEPTIONS, error))


@rule
def root_exception(context: ReasonContext) -> Reasons:
    if not context.is_failure:
        return unmet("the fault is no failure")
    found = [each for each in (_of_spans(context), _of_logs(context)) if each]
    if not found:
        return unmet(
            "most failures share no unusual exception in spans or logs",
            sampled=len(context.sample.affected),
            log_patterns=len(context.logs),
        )
    yield min(found, key=lambda each: is_response(each.value("error")))
    return None


def _claim(exceptions: Sequence[Sequence[str]], *, is_located: bool = True) -> Fact:
    """Return the first of similar exceptions, with the line at which all of them were thrown."""
    locations = {_location(each) for each in set(map(tuple, exceptions))}
    location = locations.pop() if is_located and len(locations) == 1 else ""
    return fact("exception", error=exception_text(exceptions[0]), thrown_at=location)


def _location(fields: Sequence[str]) -> str:
    """Return the innermost application frame of an exception, or ''."""
    if not (frames := root_cause(*fields).frames):
        return ""
    path, function, line, _ = frames[0]
    position = f"{path}:{line}" if line else path
    return shorten_error(" in ".join(filter(None, (position, function))))


def _of_spans(context: ReasonContext) -> Reason | None:
    rows, counts = context.sample.affected, Counter[str]()
    examples = defaultdict[str, list[Sequence[str]]](list)
    read = 0
    for key, spans in zip(rows["span"].tolist(), context.spans_of(rows), strict=True):
        read += 1 if spans else 0
        if found := nearest_exception(spans, key):
            counts[template := normalise_message(exception_text(found))] += 1
            examples[template].append(found)
    healthy = [
        set(_templates(e)) for e in context.spans_of(context.sample.healthy) if e
    ]

    def explains(template: str, share: float) -> bool:
        count, usual = counts[template], sum(template in each for each in healthy)
        # An exception that healthy requests handle as often is not why these failed.
        is_rare = usual * read <= count * len(healthy) / 2
        return bool(template) and is_rare and count >= max(MIN_AFFECTED, share * read)

    first, second, *_ = *(each for each, _ in counts.most_common(2)), "", ""
    if not explains(first, CERTAIN_SHARE):
        return None
    proof = context.of_failed(counts[first], read)
    if explains(second, _MIN_SECOND_SHARE):
        error = exception_text(examples[second][0])
        proof = fact("second_exception", proof=proof, hits=counts[second], error=error)
    kind, *_ = examples[first][0]
    conditions = [f"event.{conventions.EXCEPTION[0]} = {literal(kind)}"] if kind else []
    return Reason(
        "exception", _claim(examples[first]), proof, context.query(*conditions)
    )


def _of_logs(context: ReasonContext) -> Reason | None:
    """Return the failed requests' root exception according to their log records, or None.

    Frameworks that turn an exception into a response often only log it.
    """
    failed = {low for each in context.alike for low in each.rows["trace_low"].tolist()}
    status = label_of(context.timeline.labels, context.main.rows).error
    # Without a trace id, a record is weaker evidence than any message of the spans.
    is_explained = context.main.is_unanswered or (
        message_key(status) and not is_response(status)
    )
    by_error = defaultdict(list)
    for each in context.logs:
        is_own = any(each.traces) and not failed.isdisjoint(each.traces)
        is_new = not (any(each.traces) or each.usual or is_explained)
        if any(each.exception) and each.traces and (is_own or is_new):
            by_error[normalise_message(exception_text(each.exception))].append(each)
    own = max(
        by_error.values(), key=lambda own: sum(len(e.traces) for e in own), default=[]
    )
    traces = [low for each in own for low in each.traces]
    hits = sum(low in failed for low in traces)
    covered = len(failed.intersection(traces)) if hits else len(traces)
    if covered < max(MIN_AFFECTED, CERTAIN_SHARE * max(len(failed), len(set(traces)))):
        return None
    # Only one record of each message is read, and another route may throw it elsewhere.
    operations = {each.series.operation for each in context.alike}
    claim = _claim([each.exception for each in own], is_located=len(operations) == 1)
    proof = fact(
        "records",
        count=len(traces),
        hits=hits,
        usual=sum(each.usual for each in own),
        lacks_usual=any(each.usual and _is_ambiguous(each.exception) for each in own),
        is_minimum=own[0].is_partial[0],
        is_recent=own[0].is_partial[1],
    )
    words = [word for word in own[0].words if all(word in each.words for each in own)]
    return Reason(
        "exception", claim, proof, context.log_query(own[0]._replace(words=words))
    )


def _is_ambiguous(fields: Sequence[str]) -> bool:
    """Return whether log records that look like this exception could have different root causes.

    That is so if it wraps another exception, or its message has numbers, which templates omit.
    """
    root = root_cause(*fields)
    return bool(root.wrappers) or any(map(str.isdigit, root.message))


def _exceptions(span: SpanDetail) -> Iterator[list[str]]:
    for _, attributes in span.events:
        fields = [
            conventions.first_text(attributes, key) for key in conventions.EXCEPTION
        ]
        if any(fields):
            yield fields


def _templates(spans: Sequence[SpanDetail]) -> Iterator[str]:
    return (normalise_message(exception_text(e)) for s in spans for e in _exceptions(s))


def nearest_exception(spans: Sequence[SpanDetail], key: int) -> list[str] | None:
    """Return the exception that best explains the failure of a span, from the spans of its process.

    Its failed descendants are searched first, from the deepest, then the span, and then its ancestors.
    """
    by_key = {each.key: each for each in spans}
    if (origin := by_key.get(key)) is None:
        return None
    relatives, span = [origin], origin
    own = [each for each in spans if each.origin == origin.origin]
    for _ in range(MAX_DEPTH):
        children = _failed_below(own, span)
        if not children:
            break
        relatives.insert(0, span := children[-1])
    span = origin
    for _ in range(MAX_DEPTH):
        if (
            parent := by_key.get(span.parent)
        ) is None or parent.origin != origin.origin:
            break
        relatives.append(span := parent)
    return next((found[-1] for e in relatives if (found := list(_exceptions(e)))), None)


def _failed_below(spans: Sequence[SpanDetail], top: SpanDetail) -> list[SpanDetail]:
    """Return the failed children of a span or, if it has not failed, its nearest failed descendants.

    A request can fail although its server span does not, as with GraphQL.
    """
    parents = {top.key}
    for _ in range(1 if top.failed else MAX_DEPTH):
        children = [each for each in spans if each.parent in parents]
        if (failed := [each for each in children if each.failed]) or not children:
            return failed
        parents = {each.key for each in children}
    return []
