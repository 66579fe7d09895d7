"""The log messages that came with a fault."""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

import numpy as np

from zerostate.trace_analysis.error_groups.fingerprint import (
    message_key,
    normalise_message,
)
from zerostate.trace_analysis.incidents.detector.records import (
    Change,
    EvidenceQuery,
    Reason,
)
from zerostate.trace_analysis.incidents.impact.symptoms import label_of
from zerostate.trace_analysis.incidents.measure.selectors import attribute_filter
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.reasons.context import (
    LogPattern,
    ReasonContext,
    Reasons,
)
from zerostate.trace_analysis.incidents.reasons.exceptions import (
    MAX_MESSAGE_CHARS,
    exception_text,
)
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import fact, shorten_error
from zerostate.trace_analysis.incidents.shared.thresholds import (
    CERTAIN_SHARE,
    MIN_AFFECTED,
    MIN_RANGE_EVIDENCE,
    ONSET_S,
)
from zerostate.trace_analysis.reading.service_names import NAMESPACE_KEY

_MIN_RATE_RATIO: Final = 10
_MIN_TRACED_SHARE: Final = 0.8
_MAX_WORDS: Final = 6
_WORD: Final = re.compile(r"[^\W\d]{3,}")


def search_words(template: str, body: str = "") -> list[str]:
    """Return search terms from a log template, omitting words that are not literally in `body`."""
    words = _WORD.findall(template)
    return [each for each in words if not body or each in body][:_MAX_WORDS]


def logged_exception(
    change: Change, exceptions: Sequence[Sequence[str]], name: str
) -> Iterator[Reason]:
    """Yield the root exception that most of the first records in a burst of error logs share.

    `name` is that of its service without the namespace, by which logs are searched.
    """
    series, range_s = change.track.series, (change.start_s, change.progress.last_s + 1)
    namespace = series.service.removesuffix(name).removesuffix("/")
    attributes = attribute_filter({NAMESPACE_KEY: namespace} if namespace else {})
    parameters = (
        ("environment", series.environment),
        ("severity", "error"),
        ("attributes", attributes),
    )
    texts = [exception_text(each) for each in exceptions if any(each)]
    for template, count in Counter(map(normalise_message, texts)).most_common(1):
        if template and count >= CERTAIN_SHARE * len(exceptions):
            text = next(each for each in texts if normalise_message(each) == template)
            yield Reason(
                "exception",
                fact("exception", error=text),
                fact("of_records", hits=count, size=len(exceptions)),
                EvidenceQuery(
                    "logs",
                    " ".join(search_words(series.operation)),
                    name,
                    range_s,
                    parameters,
                ),
            )


def _starts_late(context: ReasonContext, pattern: LogPattern) -> bool:
    """Return whether a message was first logged too long after a fault began to be its reason."""
    times_s = np.sort(pattern.times_s)
    if len(times_s) < MIN_AFFECTED:
        return False
    start_s = min(each.start_s for each in (context.main, *context.alike))
    # A periodic message comes up to one interval late, and that of a request at its end.
    slack_s = ONSET_S + median(np.diff(times_s))
    slack_s += median(context.main.rows["request_time_s"])
    return bool(times_s[0] > start_s + slack_s)


@rule
def new_message(context: ReasonContext) -> Reasons:
    """Yield a new log message that the affected requests write, or else a new warning."""
    affected = {key for e in context.symptoms for key in e.rows["trace_low"].tolist()}
    error = message_key(label_of(context.timeline.labels, context.main.rows).error)
    is_unanswered = context.main.is_unanswered
    found, new_count, related_count = [], 0, 0
    for each in context.logs:
        traces = [trace for trace in each.traces if trace]
        hits = sum(trace in affected for trace in traces)
        is_new = each.rates[0] >= _MIN_RATE_RATIO * each.rates[1]
        if each.is_event:
            is_related = each.is_warning and not each.usual
        elif traces:
            # Other requests do not write it, and it is no rarity among the affected ones.
            covered = np.count_nonzero(
                context.main.rows["start_s"] <= max(each.times_s)
            )
            is_related = hits >= max(
                _MIN_TRACED_SHARE * len(traces), CERTAIN_SHARE * covered
            )
        else:
            is_related = each.is_warning
        is_callers = each.service != context.suspect.server and not each.is_event
        # A service that does not respond logs the exception that ends it outside of requests.
        is_fatal = any(each.exception) and is_unanswered and not is_callers
        is_fatal = is_fatal and not (traces or each.usual)
        # The end of a process is reported only after the fault that leads to it.
        if is_related and not (each.is_event or is_fatal):
            is_related = not _starts_late(context, each)
        is_proven = each.is_event or (
            len(each.traces) >= MIN_AFFECTED
            and (is_fatal or each.evidence >= MIN_RANGE_EVIDENCE)
        )
        # A record of the failure itself adds nothing to its exception, nor does a caller's.
        is_echo = context.is_failure and (
            (any(each.exception) and not is_fatal)
            or (bool(error) and (is_callers or error in each.template))
        )
        if each.traces and is_new:
            new_count += 1
            related_count += bool(is_related and is_proven)
            if is_related and is_proven and not is_echo:
                found.append((each, hits))
    if not found:
        return unmet(
            "no message is new, related to the fault and more than its echo",
            log_patterns=len(context.logs),
            new=new_count,
            new_and_related=related_count,
        )
    best, hits = max(
        found,
        key=lambda e: (
            e[0].is_event,
            e[0].service == context.suspect.server,
            e[0].is_warning,
            e[0].evidence,
        ),
    )
    has_thrown = is_unanswered and any(best.exception)
    yield Reason(
        "log",
        fact(
            "log",
            service="" if best.is_event else best.service,
            message=shorten_error(best.example, MAX_MESSAGE_CHARS),
            error=exception_text(best.exception) if has_thrown else "",
        ),
        fact(
            "records",
            count=len(best.traces),
            hits=hits,
            usual=best.usual,
            is_minimum=best.is_partial[0],
            is_recent=best.is_partial[1],
        ),
        context.log_query(best),
    )
    return None
