"""Accuracy of incidents on labelled recordings: `make accuracy RECORDINGS=DIRECTORY`.

Each recording is imported into an empty stack, and replayed live into another. A plain
threshold on its requests is the baseline.
docs/internals/changing-diagnosis.md describes the columns and the format of a recording.
"""

import argparse
import asyncio
import logging
import os
import sys
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import nullcontext
from functools import partial
from pathlib import Path

from benchmarks.accuracy.ablation import Case, Figures, ablate
from benchmarks.accuracy.baseline import baseline_reports
from benchmarks.accuracy.exports import Telemetry, read_telemetry
from benchmarks.accuracy.matching import Score, score_notifications, score_reports
from benchmarks.accuracy.recordings import (
    Recording,
    RecordingError,
    find_recordings,
    with_sampling,
)
from benchmarks.accuracy.replay import imported_reports, live_notifications
from benchmarks.accuracy.rule_counts import collect_decisions
from benchmarks.accuracy.scenario_tests import with_scenarios
from benchmarks.accuracy.tables import (
    Mode,
    Result,
    detail_lines,
    rule_table,
    score_table,
)
from zerostate.errors import ZeroStateError
from zerostate.trace_analysis.incidents.shared.decisions import LOGGER, RULES

MAX_DEFAULT_JOBS = 4
"""Each process holds a recording and a stack in memory."""

SURVEY_FILE = Path("build/ablation.json")
"""The cache of which rules decide in which recording or scenario."""


def score_recording(recording: Recording, options: argparse.Namespace) -> list[Result]:
    results = []
    try:
        telemetry = read_telemetry(recording)
        for mode in [options.mode] if options.mode else Mode:
            collecting = collect_decisions(LOGGER) if options.rules else nullcontext()
            with collecting as decisions:
                score = asyncio.run(_score(recording, telemetry, mode))
            results.append(Result(recording.name, mode, score, decisions))
    except (RecordingError, ZeroStateError) as error:
        raise RecordingError(f"cannot score {recording.name}: {error}") from error
    return results


async def _score(recording: Recording, telemetry: Telemetry, mode: Mode) -> Score:
    # Alerting would log each notification as a warning.
    logging.getLogger("zerostate.stack.alerts").setLevel(logging.ERROR)
    if mode is Mode.BASELINE:
        return score_reports(recording, baseline_reports(telemetry))
    if mode is Mode.LIVE:
        return score_notifications(recording, await live_notifications(telemetry))
    return score_reports(recording, await imported_reports(telemetry))


def _recordings(options: argparse.Namespace) -> list[Recording]:
    found = (each for path in options.paths for each in find_recordings(path))
    return [with_sampling(each, options.sample) for each in found]


def _score_all(options: argparse.Namespace) -> list[Result]:
    recordings = _recordings(options)
    # The largest start first, so that the processes finish at about the same time.
    recordings.sort(key=_size_bytes, reverse=True)
    # A new process for each recording keeps its score independent of the others.
    with ProcessPoolExecutor(options.jobs, max_tasks_per_child=1) as pool:
        scored = pool.map(partial(score_recording, options=options), recordings)
        results = [result for each in scored for result in each]
    return sorted(results, key=lambda result: result.recording)


def _figures(recording: Recording, mode: Mode) -> Figures:
    score = asyncio.run(_score(recording, read_telemetry(recording), mode))
    return [
        sum(match.report is not None for match in score.matches),
        sum(match.has_place for match in score.matches),
        sum(match.has_reason for match in score.matches),
        sum(match.has_count for match in score.matches),
        -len(score.extra_reports),
        -len(score.false_notifications),
        -sum(bool(match.false_reasons) for match in score.matches),
    ]


def _ablate(options: argparse.Namespace) -> None:
    """Print the verdict on each rule, and exit with an error if any is not needed."""
    recordings = [
        Case(f"recording {recording.name}, {mode}", partial(_figures, recording, mode))
        for recording in _recordings(options)
        for mode in ([options.mode] if options.mode else Mode)
        if mode is not Mode.BASELINE
    ]
    unneeded = []

    def report(scenarios: Sequence[Case]) -> None:
        cases = [*scenarios, *recordings]
        for verdict in ablate(options.ablate or RULES, cases, SURVEY_FILE):
            print(f"{verdict.rule}: {verdict.evidence}", flush=True)
            if not verdict.is_needed:
                unneeded.append(verdict.rule)

    with_scenarios(report)
    if unneeded:
        sys.exit(f"error: nothing gets worse without {', '.join(sorted(unneeded))}")


def _size_bytes(recording: Recording) -> int:
    return sum(path.stat().st_size for path in recording.files)


def _parse_options(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument(
        "paths", nargs="+", type=Path, help="directories or labels files"
    )
    parser.add_argument(
        "--details", action="store_true", help="print the verdict on each fault"
    )
    parser.add_argument(
        "--rules", action="store_true", help="count the decisions of each rule"
    )
    parser.add_argument(
        "--ablate",
        nargs="*",
        choices=sorted(RULES),
        metavar="RULE",
        help="disable each rule in turn, and find what gets worse (default: all rules)",
    )
    parser.add_argument(
        "--sample",
        type=float,
        default=1,
        metavar="RATIO",
        help="keep this share of the traces, as head sampling does (default: all)",
    )
    parser.add_argument("--mode", type=Mode, choices=list(Mode), help="default: all")
    parser.add_argument(
        "--jobs",
        type=int,
        default=min(os.cpu_count() or 1, MAX_DEFAULT_JOBS),
        help="number of processes (default: %(default)s)",
    )
    options = parser.parse_args(arguments)
    if options.jobs < 1:
        parser.error(f"--jobs is {options.jobs}; expected at least 1")
    if not 0 < options.sample <= 1:
        parser.error(
            f"--sample is {options.sample}; expected more than 0 and at most 1"
        )
    return options


def main(arguments: Sequence[str] | None = None) -> None:
    options = _parse_options(arguments)
    try:
        if options.ablate is not None:
            _ablate(options)
            return
        results = _score_all(options)
    except RecordingError as error:
        sys.exit(f"error: {error}")
    if options.details:
        for result in results:
            print(*detail_lines(result), sep="\n", end="\n\n")
    print(score_table(results))
    if options.rules:
        print(f"\n{rule_table(results, RULES)}")


if __name__ == "__main__":
    main()
