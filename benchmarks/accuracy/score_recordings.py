"""Accuracy of incidents: `python -m benchmarks.accuracy.score_recordings LABELS.json...`.

A labels file, such as `record_application.py` writes, lists the files of a recording and
its faults. Each recording is imported into an empty stack and queried once. With
`--live`, it is replayed instead, and the reports are the first notifications of incidents.

Right: a report starts and ends with the fault, and ranks its cause first. Reason: the
start of that report's summary also matches the fault's reason. Extra: any further report,
unless it lies within a benign event that is described as accidental.
"""

import argparse
import asyncio
import gzip
import json
import re
import shlex
import subprocess
import sys
from collections import Counter
from dataclasses import replace
from pathlib import Path

from benchmarks.accuracy.fault_laboratory import SLACK_S, names
from benchmarks.accuracy.replayed_notifications import opening_reports
from benchmarks.support.incident_api import Report, reports
from benchmarks.support.servers import running_stack

SUMMARY_CHARACTERS = 400
"""The reason must be in the part of a summary that a reader sees first."""
LATE_S = 3 * SLACK_S

_SPAN_START = re.compile(rb'"startTimeUnixNano":\s*"?(\d+)')


def find_reports(labels: dict, directory: Path, checkout: Path | None) -> list[Report]:
    starts_s = [
        int(start_ns) // 10**9
        for name in labels["traces"]
        for start_ns in _SPAN_START.findall(
            gzip.decompress((directory / name).read_bytes())
        )
    ]
    first_s, last_s = min(starts_s), max(starts_s)
    end_s = max([last_s, *(fault["end"] for fault in labels["incidents"])])
    files = [*labels["traces"], *labels.get("logs", []), *labels.get("metrics", [])]
    zerostate = Path(sys.executable).with_name("zerostate")
    with running_stack(checkout, ZEROSTATE_KEEP="3650d") as stack:
        endpoint = f"http://127.0.0.1:{stack.otlp_http_port}"
        paths = [directory / name for name in files]
        subprocess.check_output(
            [zerostate, "trace", "import", *paths, "--endpoint", endpoint]
        )
        found = reports(stack, first_s - 1, end_s + 1)
    return [replace(report, end_s=min(report.end_s, end_s)) for report in found]


def best_report(found: list[Report], fault: dict) -> Report | None:
    earliest_s = fault.get("earliest", fault["start"]) - SLACK_S
    latest_s = min(fault["end"], fault["start"] + LATE_S)
    candidates = [
        report
        for report in found
        if earliest_s <= report.start_s <= latest_s
        and report.end_s <= fault["end"] + LATE_S
    ]
    return max(
        candidates,
        key=lambda report: (names(report, fault), report.end_s - report.start_s),
        default=None,
    )


def verdict_of(report: Report | None, fault: dict) -> str:
    if report is None:
        return "missed"
    if not names(report, fault):
        return "wrong"
    if re.search(fault.get("reason", ""), report.summary[:SUMMARY_CHARACTERS]):
        return "right"
    return "no reason"


def is_accidental(report: Report, benign: list[dict]) -> bool:
    return any(
        event["start"] - SLACK_S <= report.start_s
        and report.end_s <= event["end"] + SLACK_S
        for event in benign
        if "accidental" in event["description"]
    )


def score(labels: dict, found: list[Report]) -> Counter:
    """Print a verdict for each fault and each extra report, and return the totals."""
    totals, unmatched = Counter(), list(found)
    for fault in labels["incidents"]:
        report = best_report(unmatched, fault)
        verdict = verdict_of(report, fault)
        totals["faults"] += 1
        totals["right"] += verdict in ("right", "no reason")
        if "reason" in fault:
            totals["with_reason"] += 1
            totals["reasons"] += verdict == "right"
        print(f"  {verdict:<10} {fault['start']:.0f}  {fault['description']}")
        if report:
            unmatched.remove(report)
            print_report("", report)
    for report in unmatched:
        if not is_accidental(report, labels["benign"]):
            totals["extra"] += 1
            print_report("extra", report)
    return totals


def print_report(title: str, report: Report) -> None:
    print(f"  {title:<10} {report.start_s:.0f}  [{report.cause}] {report.summary}")


def describe(totals: Counter) -> str:
    return (
        f"{totals['right']} of {totals['faults']} faults right,"
        f" {totals['reasons']} of {totals['with_reason']} reasons,"
        f" {totals['extra']} extra reports"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("labels", nargs="+", type=Path)
    parser.add_argument(
        "--also",
        action="append",
        default=[],
        metavar="COMMAND",
        help="afterwards, run the scorer of a simulation or a public data set",
    )
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--live", action="store_true", help="score notifications")
    mode.add_argument("--checkout", type=Path, help="score another checkout's stack")
    arguments, overall = parser.parse_args(), Counter()
    for path in arguments.labels:
        print(path.name)
        labels = json.loads(path.read_text())
        if arguments.live:
            found = asyncio.run(opening_reports(labels, path.parent))
        else:
            found = find_reports(labels, path.parent, arguments.checkout)
        totals = score(labels, found)
        print(f"  {describe(totals)}", flush=True)
        overall += totals
    print(describe(overall), flush=True)
    for command in arguments.also:
        subprocess.run(shlex.split(command), check=True)


if __name__ == "__main__":
    main()
