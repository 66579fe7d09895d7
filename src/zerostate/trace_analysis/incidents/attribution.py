"""The search for what makes one set of traces slower, or fail more often, than another."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.episodes.episode import Cause, Example, kind_of
from zerostate.trace_analysis.incidents.episodes.revisions import causes_named_by
from zerostate.trace_analysis.incidents.impact.losses import Loss, by_subsystem
from zerostate.trace_analysis.incidents.impact.sentences import describe
from zerostate.trace_analysis.incidents.impact.symptoms import (
    Symptom,
    fails_with,
    label_of,
    measured,
)
from zerostate.trace_analysis.incidents.measure.charges import Charges, Series, Signal
from zerostate.trace_analysis.incidents.measure.contrast import (
    Counts,
    Feature,
    contrast,
)
from zerostate.trace_analysis.incidents.measure.forest import charges_of
from zerostate.trace_analysis.incidents.measure.log_templates import (
    Deviation,
    Log,
    deviations,
    templates_by_request,
)
from zerostate.trace_analysis.incidents.measure.saturation import Meters
from zerostate.trace_analysis.incidents.measure.scales import Scale
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.reasons.context import ReasonContext
from zerostate.trace_analysis.incidents.search.cover import search
from zerostate.trace_analysis.incidents.search.suspect import SuspectedCause, ranges_of
from zerostate.trace_analysis.incidents.shared.facts import fact
from zerostate.trace_analysis.incidents.shared.thresholds import (
    LONG_WAIT_S,
    MIN_HARM_S,
    MIN_SHARE,
    TAIL_QUANTILE,
)
from zerostate.trace_analysis.reading.columns.spans import Array, Spans, find, roots
from zerostate.trace_analysis.reading.tables import conventions

MAX_CAUSES: Final = 10

_CERTAINTY: Final = 50.0
"""Below this evidence, a cause ranks lower in proportion, because it may be noise."""

_TIME: Final = Scale(margin=0.001, ratio=1.5)
_MIN_TIME_SHARE: Final = 0.1
"""A slow step must add this share of its trace's time to be a symptom."""


class Attribution(NamedTuple):
    """A subsystem that is responsible for a part of the difference.

    Attributes:
        score: The requests that it explains, times their share of the operation's. A slow
            one counts with the share of its time that was added, so that a stall of a few
            requests cannot outweigh a regression of many.
        evidence: The log-likelihood ratio against chance.
        series: The operation and signal with the largest difference.
        effect: None if only the log records differ.
        step: The statement, call or span with the largest difference.
        usual_s: The median time of `series` in the baseline.
        added_s: How much more its slow rows take.
        before: The median time or the failure ratio of the operation in the baseline.
        after: The same in the selection.
        spans: The keys of the spans at which the selection is abnormal.
        context: What the sources of reasons need, apart from the times of the two sets.
    """

    cause: Cause
    score: float
    evidence: float
    series: Series
    effect: Effect | None
    step: str
    usual_s: float
    added_s: float
    before: float
    after: float
    example: Example
    spans: Array
    context: ReasonContext | None = None


def attribute(
    selection: Spans, baseline: Spans, logs: Sequence[Sequence[Log]] = ((), ())
) -> list[Attribution]:
    """Rank the causes of the selection's slow and failed requests, most likely first.

    `logs` are the records of the two sets. They reveal faults that no span reports.
    """
    parts = charges_of(selection), charges_of(baseline)
    both, size = Charges.join(parts), len(parts[0].rows)
    now, before = (
        Timeline(replace(both, rows=rows), is_continuous=False)
        for rows in (both.rows[:size], both.rows[size:])
    )
    found = list(_symptoms(now, before))
    sums = by_subsystem([symptom for symptom, _, _ in found])
    blamed = search(now, list(map(Loss, sums)), Meters(), before)
    suspects = {
        id(e): suspect for loss, suspect in blamed.items() for e in loss.symptoms
    }
    candidates = [
        _of_symptom(now, before, suspects[id(each[0])], *each) for each in found
    ]
    if all(logs):
        templates = list(map(templates_by_request, (selection, baseline), logs))
        candidates += _of_logs(now, list(deviations((now, before), templates)))
    by_cause = defaultdict(list)
    for each in candidates:
        by_cause[each.cause.name].append(each)
    harms = {name: sum(map(_harm, own)) for name, own in by_cause.items()}
    ranked = [
        max(own, key=lambda each: (each.effect is not None, _harm(each)))._replace(
            score=sum(each.score for each in own),
            evidence=max(each.evidence for each in own),
        )
        for own in by_cause.values()
    ]
    ranked.sort(
        key=lambda e: (-harms[e.cause.name] * min(e.evidence, _CERTAINTY), e.cause.name)
    )
    return ranked[:MAX_CAUSES]


def cause_shown_by(reasons: Sequence[Reason], found: Attribution) -> Cause | None:
    """Return a different culprit if the reasons name one, such as a database in an error message.

    A release is blamed only for invalid calls, because two distant time ranges often differ in
    version anyway.
    """
    context = found.context
    if not (
        context
        and fails_with(context.timeline, context.main, conventions.INVALID_CALL_ERRORS)
    ):
        reasons = [each for each in reasons if each.kind != "version"]
    named = next(iter(causes_named_by(reasons)), None)
    return named and named._replace(symptom=found.cause.symptom)


def _harm(each: Attribution) -> float:
    """Return the score of a cause, weighted by the time that each of its requests lost.

    A delay of `MIN_HARM_S` has the weight 1, and a failure counts as a delay of `LONG_WAIT_S`.
    """
    if each.context is None:
        return each.score
    lost_s = (
        LONG_WAIT_S if each.effect is Effect.FAILING else min(each.added_s, LONG_WAIT_S)
    )
    # Nobody waits for background work, however much of it there is.
    score = min(each.score, 1) if each.context.main.is_background else each.score
    return score * lost_s / MIN_HARM_S


def _entry_times_s(timeline: Timeline) -> tuple[Array, Array]:
    """Return each request's key, and its duration or that of its topmost caller if longer."""
    rows = timeline.rows.take(timeline.requests)
    callers = find(rows["request"], rows["caller"])
    tops = roots(np.where(callers < 0, np.arange(len(rows)), callers))
    times_s = rows["request_time_s"]
    return rows["request"], np.maximum(times_s, times_s[tops])


class _Test(NamedTuple):
    """The comparison of one series in the selected traces with the same series in the baseline.

    Attributes:
        counts: Its hits are the abnormal observations.
        shares: The share of its trace's time that each abnormal row added.
        surprise: The sum of the logarithms of the factors by which they exceed the limit.
    """

    symptom: Symptom
    counts: Counts
    shares: Array
    surprise: float


def _tests(now: Timeline, before: Timeline) -> Iterator[_Test]:
    keys, entry_s = _entry_times_s(now)
    for code, series in enumerate(now.series):
        rows, usual = now.of(code), before.of(code)
        if is_new := not len(usual):
            usual = before.of(now.own(code)).copy()
            usual["time_s"] = usual["calls"] = usual["failed"] = 0
        for effect in (Effect.SLOW, Effect.FAILING):
            (is_valid, values), (was_valid, usual_values) = (
                measured(each, series.signal, effect) for each in (rows, usual)
            )
            values, usual_values = values[is_valid], np.sort(usual_values[was_valid])
            if series.signal is Signal.RECEIPT or not (
                len(values) and len(usual_values)
            ):
                continue
            limit, shares = 0.5, np.ones(len(values))
            if effect is Effect.SLOW:
                middle = median(usual_values)
                high = usual_values[int(TAIL_QUANTILE * (len(usual_values) - 1))]
                limit = max(float(_TIME.limit(middle)), high)
                total_s = entry_s[np.searchsorted(keys, rows["request"][is_valid])]
                shares = (values - middle) / np.maximum(total_s, values + 1e-9)
            is_hit = values > limit
            count = len(now.of(now.own(code))) if is_new else len(values)
            usual_hits = int((usual_values > limit).sum())
            factors = np.maximum(values[is_hit] / max(limit, usual_values[-1]), 1)
            hits = rows[is_valid][is_hit]
            yield _Test(
                Symptom(code, series, effect, hits, usual[was_valid]),
                Counts(len(hits), count, usual_hits, len(usual_values)),
                shares[is_hit],
                np.log(factors).sum() * (effect is Effect.SLOW and not is_new),
            )


def _symptoms(
    now: Timeline, before: Timeline
) -> Iterator[tuple[Symptom, float, float]]:
    """Yield the slow or failed calls and code that distinguish `now` from `before`, with scores.

    Operations that use the same subsystem are also tested together, so a rare one can qualify.
    """
    tests, pools = list(_tests(now, before)), defaultdict(list)
    for at, test in enumerate(tests):
        pools[test.symptom.series[3:], test.symptom.effect].append(at)
    groups = [*((at,) for at in range(len(tests))), *map(tuple, pools.values())]
    features = (_feature(tests, group) for group in dict.fromkeys(groups))
    strengths = defaultdict[int, float](float)
    for found in contrast([each for each in features if each.counts.rise > 0]):
        for at in found.subject:
            strengths[at] = max(strengths[at], found.evidence)
    for at, strength in sorted(strengths.items()):
        symptom, counts, shares, _ = tests[at]
        if counts.rise >= MIN_SHARE and shares.mean() >= _MIN_TIME_SHARE:
            yield symptom, float(shares.sum() * counts.rise), strength


def _feature(
    tests: Sequence[_Test], group: tuple[int, ...]
) -> Feature[tuple[int, ...]]:
    """Pool the tests with the indices `group`.

    Extreme durations add evidence: one that is k times the baseline's maximum counts as k times as
    rare.
    """
    counts = Counts(*np.sum([tests[at].counts for at in group], axis=0).tolist())
    surprise = sum(tests[at].surprise for at in group)
    return Feature(group, counts, prior=float(surprise * counts.rise))


def _of_symptom(  # noqa: PLR0917  # private
    now: Timeline,
    before: Timeline,
    blamed: SuspectedCause,
    symptom: Symptom,
    score: float,
    strength: float,
) -> Attribution:
    blamed = blamed._replace(symptom=symptom)
    series, server = symptom.series, blamed.server
    name = series.subsystem if server == series.server else server
    clause = describe(now.labels, symptom)
    usual, requests = (each.of(now.own(symptom.code)) for each in (before, now))
    if symptom.effect is Effect.FAILING:
        figures = [float(each["request_failed"].mean()) for each in (usual, requests)]
    else:
        figures = [median(each["request_time_s"]) for each in (usual, requests)]
    return Attribution(
        Cause(name, kind_of(now, name, series), clause),
        score,
        strength,
        series,
        symptom.effect,
        label_of(now.labels, symptom.rows).text,
        symptom.usual_s,
        symptom.added_s,
        figures[0],
        figures[1],
        Example.of(symptom.rows),
        symptom.rows["span"],
        ReasonContext(
            timeline=now,
            suspect=blamed,
            symptoms=[symptom],
            ranges=ranges_of([symptom]),
            meters=Meters(),
        ),
    )


def _of_logs(timeline: Timeline, found: Sequence[Deviation]) -> Iterator[Attribution]:
    """Yield the services whose requests log a new warning or omit a usual log record.

    Only the first such request to end in each trace is blamed, since it may have caused the others.
    """
    if not found:
        return
    found = sorted(found, key=lambda each: (-each.evidence, each.is_missing))
    rows = np.concatenate([each.rows for each in found])
    owners = np.repeat(np.arange(len(found)), [len(each.rows) for each in found])
    order = np.argsort(rows["request_start_s"] + rows["request_time_s"], kind="stable")
    traces = rows["trace_high"] ^ rows["trace_low"]
    firsts = order[np.unique(traces[order], return_index=True)[1]]
    for at in np.unique(owners[firsts]).tolist():
        series, template, is_missing, _, strength, share = found[at]
        own = rows.take(firsts[owners[firsts] == at])
        clause = fact(
            "log_deviation",
            operation=series.operation,
            is_missing=is_missing,
            template=template,
        )
        cause = Cause(series.service, kind_of(timeline, series.service, series), clause)
        yield Attribution(
            cause,
            len(own) * share,
            strength,
            series,
            None,
            template,
            0,
            0,
            0,
            0,
            Example.of(own),
            own["span"],
        )
