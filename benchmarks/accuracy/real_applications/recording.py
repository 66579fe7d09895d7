"""One run of the laboratory, from an empty database to the labels file."""

import json
import os
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict
from pathlib import Path

from benchmarks.accuracy.real_applications.application import Application
from benchmarks.accuracy.real_applications.deployment import Deployment
from benchmarks.accuracy.real_applications.faults import FAULTS, HARMLESS_EVENTS
from benchmarks.accuracy.real_applications.labels import Event, label_events
from benchmarks.accuracy.real_applications.neighbour import (
    Burst,
    Neighbour,
    plan_bursts,
)
from benchmarks.accuracy.real_applications.receiver import (
    Export,
    receiving,
    write_exports,
)
from benchmarks.accuracy.real_applications.schedule import GAP_S, Step
from benchmarks.accuracy.real_applications.traffic import Result, Traffic

FLUSH_S = 8
"""Longer than the batch delay of every exporter."""


def record(
    application: Application,
    steps: list[Step],
    *,
    seed: int,
    neighbour_cpu_ratio: float,
    build_dir: Path,
    prefix: Path,
    gap_s: int = GAP_S,
) -> None:
    """Write the files `PREFIX-*`. An interrupted run saves its completed events."""
    log_dir = Path(f"{prefix}-output")
    total_s = (
        max((step.offset_s + step.duration_s for step in steps), default=0) + gap_s
    )
    cores = len(os.sched_getaffinity(0))
    neighbour = Neighbour(plan_bursts(total_s, neighbour_cpu_ratio, cores, seed))
    with (
        receiving() as exports,
        deployed(application, build_dir, log_dir) as deployment,
    ):
        traffic = Traffic(application, seed, deployment.queue_age_s)
        traffic.warm_up()
        time.sleep(FLUSH_S)
        exports.clear()
        events, origin_s, start_s = [], time.monotonic(), time.time()
        print(f"{time.strftime('%X')} The baseline starts.", flush=True)
        try:
            with traffic.running(), neighbour.running():
                for step in steps:
                    time.sleep(max(0, origin_s + step.offset_s - time.monotonic()))
                    events.append(_perform(step, deployment, traffic))
                time.sleep(gap_s)
                # The newest jobs may still be running.
                jobs = deployment.job_results(start_s, time.time() - FLUSH_S)
                traffic.results += _accepted(jobs, list(traffic.results))
        finally:
            _save(
                prefix, list(exports), events, list(traffic.results), neighbour.bursts
            )


@contextmanager
def deployed(
    application: Application, build_dir: Path, log_dir: Path
) -> Iterator[Deployment]:
    log_dir.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as directory, ExitStack() as cleanup:
        run_dir = Path(directory)
        run_dir.chmod(0o755)  # PostgreSQL runs as another user.
        deployment = Deployment(
            application, cleanup, build_dir=build_dir, run_dir=run_dir, log_dir=log_dir
        )
        deployment.start()
        yield deployment


def _accepted(jobs: list[Result], requests: list[Result]) -> list[Result]:
    """Omit the jobs that could not be enqueued, because their requests already count."""
    rejections = [r for r in requests if r.is_failed and r.route.startswith("POST")]
    return [
        job
        for job in jobs
        if not job.is_failed
        or not any(0 <= job.start_s - r.start_s <= r.duration_s for r in rejections)
    ]


def _perform(step: Step, deployment: Deployment, traffic: Traffic) -> Event:
    start_s = time.time()
    with (FAULTS | HARMLESS_EVENTS)[step.kind](deployment, traffic) as label:
        print(f"{time.strftime('%X')} {label.description}", flush=True)
        time.sleep(max(0, start_s + step.duration_s - time.time()))
    return Event(step.kind, start_s, time.time(), label)


def _save(
    prefix: Path,
    exports: list[Export],
    events: list[Event],
    results: list[Result],
    bursts: list[Burst],
) -> None:
    journal = {
        "events": [asdict(event) for event in events],
        "results": [asdict(result) for result in results],
        "bursts": [asdict(burst) for burst in bursts],
    }
    Path(f"{prefix}-journal.json").write_text(json.dumps(journal))
    labels = write_exports(exports, prefix) | label_events(events, results, bursts)
    Path(f"{prefix}-labels.json").write_text(json.dumps(labels, indent=1))
    print(f"{len(labels['incidents'])} faults had an effect: {prefix}-labels.json")
