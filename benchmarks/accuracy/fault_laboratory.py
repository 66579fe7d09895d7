"""Accuracy and delay of incidents: `python -m benchmarks.accuracy.fault_laboratory RECORDING...`.

A recording is a directory that `examples/shop/laboratory.py` wrote. It is replayed into an
empty stack in order of arrival, without waiting. After each `POLL_S` of recorded time, the
incidents up to that time are queried, so the stack never sees a span early.

Right: in the final list, a report that starts and ends with the fault ranks its cause
first. Extra: any other report in the final list. Withdrawn: a report that names no fault's cause
and is missing from the final list, although a user would have seen it.

If a fault's label has a pattern for its reason, the reason is named if the pattern matches the
summary of that fault's report, whichever cause the report ranks first.

The delay is the time from the arrival of the first span that started during the fault,
affected or not, to the first query that names the cause. A paused process blocks its
callers' spans too, so for that fault it is counted from the first arrival after the pause.
"""

import argparse
import gzip
import json
import math
import re
import statistics
from dataclasses import dataclass, field
from pathlib import Path

from benchmarks.support.incident_api import Report, export, reports
from benchmarks.support.servers import running_stack

POLL_S = 5
SLACK_S = 20
"""A report may start this early, and start or end three times as late."""
TARGET_DELAY_S = 30

_ARRIVAL_FILES = {"traces": "arrivals.json", "metrics": "metric_arrivals.json"}
_SPAN_START = re.compile(rb'"startTimeUnixNano":"(\d+)"')


@dataclass
class Score:
    faults: int = 0
    right: int = 0
    extra: int = 0
    withdrawn: int = 0
    with_reason: int = 0
    """The faults whose label has a reason."""
    reasons_named: int = 0
    delays_s: list[float] = field(default_factory=list)
    """Of the faults that are right."""


def is_during(report: Report, fault: dict) -> bool:
    latest_s = min(fault["end"], fault["start"] + 3 * SLACK_S)
    return fault["start"] - SLACK_S <= report.start_s <= latest_s


def names(report: Report, fault: dict) -> bool:
    return bool(re.search(fault["cause"], report.cause, re.IGNORECASE))


def names_reason(report: Report, fault: dict) -> bool:
    return bool(re.search(fault["reason"], report.summary, re.IGNORECASE))


def read_requests(directory: Path, labels: dict) -> list[tuple[float, bytes]]:
    """Return the arrival time and the body of each export request, oldest first."""
    requests = []
    for key, arrivals_name in _ARRIVAL_FILES.items():
        if key in labels:
            arrivals_s = json.loads((directory / arrivals_name).read_text())
            content = gzip.decompress((directory / labels[key][0]).read_bytes())
            requests += zip(arrivals_s, content.splitlines(), strict=True)
    return sorted(requests)


def signal_of(body: bytes) -> str:
    if body.startswith(b'{"resourceLogs"'):
        return "logs"
    return "metrics" if body.startswith(b'{"resourceMetrics"') else "traces"


def replay(requests: list[tuple[float, bytes]], poll_s: float):
    """Return the time and the result of each query; the last one covers everything."""
    first_s = requests[0][0] - 60
    polls, due_s = [], requests[0][0] + poll_s
    with running_stack() as stack:
        for arrival_s, body in requests:
            while due_s < arrival_s:
                polls.append((due_s, reports(stack, first_s, due_s)))
                due_s += poll_s
            export(stack, signal_of(body), body, "json")
        last_s = requests[-1][0]
        return [*polls, (last_s, reports(stack, first_s, last_s))]


def first_evidence_s(requests: list[tuple[float, bytes]], fault: dict) -> float:
    after_s = fault.get("resumed", fault["start"])
    return next(
        arrival_s
        for arrival_s, body in requests
        if arrival_s >= after_s
        and signal_of(body) == "traces"  # Metric points have a start time too.
        and any(int(ns) >= fault["start"] * 1e9 for ns in _SPAN_START.findall(body))
    )


def withdrawn_reports(polls: list[tuple[float, list[Report]]], faults) -> list[Report]:
    final, withdrawn = polls[-1][1], []
    for report in (report for _, found in polls for report in found):
        is_right = any(
            is_during(report, each) and names(report, each) for each in faults
        )
        is_counted = any(
            each.cause == report.cause
            and abs(each.start_s - report.start_s) <= 3 * SLACK_S
            for each in final + withdrawn
        )
        if not is_right and not is_counted:
            withdrawn.append(report)
    return withdrawn


def score_recording(directory: Path, poll_s: float, score: Score) -> None:
    labels = json.loads((directory / "labels.json").read_text())
    requests = read_requests(directory, labels)
    faults, benign = labels["incidents"], labels["benign"]
    print(f"{directory}: {len(faults)} faults, {len(benign)} benign events")
    score_polls(labels, requests, replay(requests, poll_s), score)


def score_reason(report: Report | None, fault: dict, score: Score) -> None:
    is_named = report is not None and names_reason(report, fault)
    score.with_reason += 1
    score.reasons_named += is_named
    verdict = "reason named" if is_named else "reason not named"
    print(f"  {verdict:<17} expected: {fault['reason']}")


def score_polls(
    labels: dict,
    requests: list[tuple[float, bytes]],
    polls: list[tuple[float, list[Report]]],
    score: Score,
) -> None:
    last_s, final = polls[-1]
    unmatched, faults = list(final), labels["incidents"]
    for fault in faults:
        candidates = [
            report
            for report in unmatched
            if is_during(report, fault)
            and min(report.end_s, last_s) <= fault["end"] + 3 * SLACK_S
        ]
        best = max(candidates, key=lambda each: names(each, fault), default=None)
        score.faults += 1
        verdict = "missed" if best is None else "wrong"
        if best is not None:
            unmatched.remove(best)
        if best is not None and names(best, fault):
            reported_s = next(
                time_s
                for time_s, found in polls
                if any(is_during(each, fault) and names(each, fault) for each in found)
            )
            delay_s = max(0, reported_s - first_evidence_s(requests, fault))
            score.right += 1
            score.delays_s.append(delay_s)
            verdict = f"right after {delay_s:.0f} s" if len(polls) > 1 else "right"
        print(f"  {verdict:<17} {fault['start']:.0f}  {fault['description']}")
        if best is not None:
            print(f"  {'':<17} {best.start_s:.0f}  {best.summary}")
        if "reason" in fault:
            score_reason(best, fault, score)

    withdrawn = withdrawn_reports(polls, faults)
    for title, others in (("extra", unmatched), ("withdrawn", withdrawn)):
        for report in others:
            print(f"  {title:<17} {report.start_s:.0f}  {report.summary}")
            for event in labels["benign"]:
                if is_during(report, event):
                    print(f"  {'':<17} during: {event['description']}")
    score.extra += len(unmatched)
    score.withdrawn += len(withdrawn)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("recordings", nargs="+", type=Path)
    parser.add_argument(
        "--final-only", action="store_true", help="query once, and measure no delay"
    )
    arguments, score = parser.parse_args(), Score()
    for directory in arguments.recordings:
        score_recording(directory, math.inf if arguments.final_only else POLL_S, score)
    print(f"{score.right} of {score.faults} faults right, {score.extra} extra reports")
    if score.with_reason:
        print(f"{score.reasons_named} of {score.with_reason} reasons named")
    if score.delays_s and not arguments.final_only:
        timely = sum(delay_s <= TARGET_DELAY_S for delay_s in score.delays_s)
        print(
            f"{timely} reported within {TARGET_DELAY_S} s"
            f" (median {statistics.median(score.delays_s):.0f} s,"
            f" maximum {max(score.delays_s):.0f} s), {score.withdrawn} withdrawn reports"
        )


if __name__ == "__main__":
    main()
