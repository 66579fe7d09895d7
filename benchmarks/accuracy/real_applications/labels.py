"""Labels derived from the load generator's results, without reading any telemetry."""

import math
import statistics
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from http import HTTPStatus

from benchmarks.accuracy.real_applications.faults import Label
from benchmarks.accuracy.real_applications.neighbour import Burst
from benchmarks.accuracy.real_applications.traffic import Result

SLOW_RATIO = 3
SLOW_EXCESS_S = 0.25
"""A slow request exceeds its route's healthy median by both the ratio and this time."""
MIN_AFFECTED = 4
MIN_EFFECT_RATIO = 3
"""A fault must multiply the healthy share of failed or of slow requests by this."""
CLUSTER_GAP_S = 10


@dataclass(frozen=True)
class Event:
    kind: str
    start_s: float
    end_s: float
    label: Label

    def covers(self, result: Result) -> bool:
        return self.start_s <= result.start_s <= self.end_s


def label_events(
    events: list[Event], results: list[Result], bursts: Sequence[Burst] = ()
) -> dict[str, list[dict]]:
    """Return the `incidents` and the `benign` events of a labels file.

    Faults without a measurable effect, and disturbances without a fault, are benign and
    "accidental": a report of them is neither required nor wrong. The `bursts` of a noisy
    neighbour and the delays during them are not accidental, so a report of them is wrong.
    """
    faults = [event for event in events if event.label.cause]
    healthy = [each for each in results if not any(f.covers(each) for f in faults)]
    failed = {result for result in results if result.is_failed}
    slow = _slow_results(results, healthy) - failed
    affected = sorted(failed | slow, key=lambda result: result.start_s)

    incidents, benign = [], []
    for event in events:
        description = event.label.description
        if not event.label.cause:
            benign.append(_period(event.start_s, event.end_s, description))
            continue
        during = list(filter(event.covers, results))
        evidence = _excess(failed, during, healthy) | _excess(slow, during, healthy)
        # Among all results, the requests would hide a fault that harms only jobs.
        if jobs := [each for each in healthy if each.is_job]:
            jobs_during = [each for each in during if each.is_job]
            evidence |= _excess(failed, jobs_during, jobs)
            evidence |= _excess(slow, jobs_during, jobs)
        if not evidence:
            description = f"accidental: no measurable effect. {description}"
            benign.append(_period(event.start_s, event.end_s, description))
            continue
        effect = {
            "requests": len(during),
            "failed": len(failed.intersection(during)),
            "slow": len(slow.intersection(during)),
        }
        incidents.append(_incident(event, evidence, affected) | {"effect": effect})

    benign += [_period(each.start_s, each.end_s, each.description) for each in bursts]
    unexplained = [
        result
        for result in affected
        if result.is_failed or not _overlaps(result, bursts)
    ]
    benign += _accidents(unexplained, incidents)
    return {"incidents": incidents, "benign": benign}


def _overlaps(result: Result, bursts: Sequence[Burst]) -> bool:
    return any(
        burst.start_s <= _end_s(result) and result.start_s <= burst.end_s
        for burst in bursts
    )


def _slow_results(results: list[Result], healthy: list[Result]) -> set[Result]:
    durations_s = defaultdict(list)
    for result in healthy:
        durations_s[result.route].append(result.duration_s)
    limits_s = defaultdict(lambda: math.inf)
    for route, values_s in durations_s.items():
        median_s = statistics.median(values_s)
        limits_s[route] = max(median_s * SLOW_RATIO, median_s + SLOW_EXCESS_S)
    return {each for each in results if each.duration_s > limits_s[each.route]}


def _excess(
    affected: set[Result], during: list[Result], healthy: list[Result]
) -> set[Result]:
    """Return the affected requests during a fault, if there are unusually many."""
    found = affected.intersection(during)
    expected = len(affected.intersection(healthy)) / len(healthy) * len(during)
    is_unusual = len(found) >= max(MIN_AFFECTED, MIN_EFFECT_RATIO * expected)
    return found if is_unusual else set()


def _incident(event: Event, evidence: set[Result], affected: list[Result]) -> dict:
    start_s, end_s = min(result.start_s for result in evidence), event.end_s
    # The impact lasts until the queue of requests has drained.
    for result in affected:
        if start_s <= result.start_s <= end_s:
            end_s = max(end_s, _end_s(result))
    failed = sum(
        _is_failed_request(result)
        for result in affected
        if event.start_s <= _end_s(result) and result.start_s <= end_s
    )
    return _period(start_s, end_s, event.label.description) | {
        "failed": failed,
        "earliest": math.floor(event.start_s),
        "kind": event.kind,
        "cause": event.label.cause,
        "reason": f"(?is){event.label.reason}",
        "true_reasons": [f"(?is){each}" for each in event.label.true_reasons],
    }


def _is_failed_request(result: Result) -> bool:
    """Return whether a visitor received a server error or no response."""
    is_error = not result.status or result.status >= HTTPStatus.INTERNAL_SERVER_ERROR
    return result.is_failed and is_error and not result.is_probe


def _accidents(affected: list[Result], incidents: list[dict]) -> list[dict]:
    clusters = []
    for result in affected:
        if any(each["earliest"] <= _end_s(result) <= each["end"] for each in incidents):
            continue
        if not clusters or result.start_s > _end_s(clusters[-1][-1]) + CLUSTER_GAP_S:
            clusters.append([])
        clusters[-1].append(result)
    return [
        _period(
            cluster[0].start_s,
            max(map(_end_s, cluster)),
            f"accidental: {len(cluster)} requests fail or are slow without a fault.",
        )
        for cluster in clusters
        if len(cluster) >= MIN_AFFECTED
    ]


def _end_s(result: Result) -> float:
    return result.start_s + result.duration_s


def _period(start_s: float, end_s: float, description: str) -> dict:
    return {
        "start": math.floor(start_s),
        "end": math.ceil(end_s),
        "description": description,
    }
