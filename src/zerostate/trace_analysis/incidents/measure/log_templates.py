"""The operations whose requests started or stopped writing a kind of log record."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple, TypeAlias

import numpy as np

from zerostate.trace_analysis.incidents.measure.charges import Series
from zerostate.trace_analysis.incidents.measure.contrast import (
    Counts,
    Feature,
    contrast,
)
from zerostate.trace_analysis.incidents.measure.forest import request_keys
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.reading.columns.spans import Array, Spans, find, keys_of
from zerostate.trace_analysis.reading.log_messages import message_of
from zerostate.trace_analysis.reading.shape import MAX_TEXT_CHARS

_TEMPLATE_WORDS: Final = 6
"""Values usually follow the constant words of a message."""

_LOCATION: Final = re.compile(r"[A-Za-z][\w$]*(?:\.[a-z]{1,5}:|#)[0-9]{1,5}\b")
"""A source location, such as ``cart.go:12`` or ``Cart#12``, identifies the statement."""

_VALUE: Final = re.compile(r"""'[^']*'|"[^"]*"(?!:)|=\S+|[\w.:/-]*[0-9@][\w.:/-]*""")
_WORD: Final = re.compile(r"[^\W\d]+")

_MAX_RARE_SHARE: Final = 0.1
"""An event is a deviation if at most this share of the baseline's requests has it."""

Log: TypeAlias = tuple[bytes, bytes, str, bool]
"""The trace id, span id and text of a log record, and whether it is a warning or worse."""

_Templates: TypeAlias = dict[int, set[tuple[str, bool]]]


class Deviation(NamedTuple):
    """Requests of an operation that write a new warning, or omit a usual record.

    Attributes:
        rows: Their rows of `Signal.OWN`.
    """

    series: Series
    template: str
    is_missing: bool
    rows: Array
    evidence: float
    share: float


def template_of(text: str) -> str:
    line = (
        message_of(text).text
        if text.startswith("{") or "msg=" in text
        else text[:MAX_TEXT_CHARS]
    )
    if location := _LOCATION.search(line):
        return location[0]
    return " ".join(_WORD.findall(_VALUE.sub(" ", line))[:_TEMPLATE_WORDS])


def templates_by_request(spans: Spans, logs: Sequence[Log]) -> _Templates:
    at = find(spans.rows["key"], keys_of([log[:2] for log in logs]))
    requests = np.append(request_keys(spans), np.uint64(0))[at].tolist()
    templates = defaultdict(set)
    for request, (_, _, text, is_problem) in zip(requests, logs, strict=True):
        if request:
            templates[request].add((template_of(text), is_problem))
    return dict(templates)


def deviations(
    timelines: tuple[Timeline, Timeline], templates: Sequence[_Templates]
) -> Iterator[Deviation]:
    """Yield the warnings that are new, and the log messages that are missing, in selected requests.

    Both arguments are pairs: the selected requests, then those with which they are compared.
    The timelines must have the same series.
    """
    selection, baseline = timelines
    # The records of other traces may be sampled out, late, or beyond a limit.
    logged = [
        each.find_requests(np.array(list(written), np.uint64))["trace_low"]
        for each, written in zip(timelines, templates, strict=True)
    ]
    for code in np.unique(selection.rows["series"][selection.requests]).tolist():
        rows, usual_rows = (
            each.of(code)[np.isin(each.of(code)["trace_low"], traces)]
            for each, traces in zip(timelines, logged, strict=True)
        )
        now, before = (
            [written.get(key, ()) for key in each["request"].tolist()]
            for each, written in zip((rows, usual_rows), templates, strict=True)
        )
        counts, usual_counts = (
            Counter(template for own in each for template in own)
            for each in (now, before)
        )
        features = [
            Feature(
                each, Counts(counts[each], len(now), usual_counts[each], len(before))
            )
            for each in sorted(counts | usual_counts)
        ]
        for found in contrast(features):
            template, is_warning = found.subject
            is_missing = found.counts.rise < 0
            deviates, usual = (
                np.array([(found.subject in own) != is_missing for own in each])
                for each in (now, before)
            )
            # A new informational record mostly reflects new data, such as a first order.
            if (is_missing or is_warning) and usual.mean() <= _MAX_RARE_SHARE:
                yield Deviation(
                    baseline.series[code],
                    template,
                    is_missing,
                    rows[deviates],
                    found.evidence,
                    float(deviates.mean()),
                )
