"""Record the shop under faults that a seed chooses (about two minutes per fault)."""

import argparse
import csv
import json
import signal
import sys
import time
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from capture import capture, convert
from cluster import Cluster
from faults import QUIET_S, Event, Injector, plan
from install import SOURCE_DIR, ShopError, check_prerequisites, install
from queue_cluster import QueueCluster
from queue_faults import QUEUE_FAULTS, QueueInjector, plan_queue_faults
from reason_cluster import ReasonCluster, find_zerostate
from reason_faults import REASON_FAULTS, ReasonInjector, plan_reasons
from scenario import FLUSH_S, Outcome
from traffic import Traffic

WARM_UP_S = 90
DEFAULT_FAULT_COUNT = 10
TRACES_FILE = "shop.jsonl.gz"
METRICS_FILE = "metrics.jsonl.gz"
INJECTORS = {
    Cluster: Injector,
    ReasonCluster: ReasonInjector,
    QueueCluster: QueueInjector,
}


def play(
    cluster: Cluster, seed: int, events: list[Event]
) -> tuple[dict, list[Outcome]]:
    cluster.start()
    traffic = Traffic(cluster, seed)
    injector = INJECTORS[type(cluster)](cluster, traffic)
    try:
        time.sleep(WARM_UP_S)
        for event in events:
            time.sleep(event.quiet_s)
            cluster.check()
            injector.inject(event)
        time.sleep(max(QUIET_S))
    finally:
        outcomes = traffic.stop()
    time.sleep(FLUSH_S)
    injector.count_losses(outcomes)
    injector.labels["benign"] += [
        {
            "kind": "stall",
            "description": "accidental: the machine stalled.",
            "start": start,
            "end": end,
        }
        for start, end in traffic.stalls
    ]
    return injector.labels, outcomes


def write_arrivals(capture_dir: Path, output_dir: Path) -> dict[str, object]:
    """Write the arrival time of each export request, and return the labels' file names."""
    arrivals_s: dict[str, list[float]] = {}
    for file in sorted(capture_dir.iterdir()):
        name = METRICS_FILE if file.suffix == ".metrics" else TRACES_FILE
        arrivals_s.setdefault(name, []).append(file.stat().st_mtime)
    (output_dir / "arrivals.json").write_text(json.dumps(arrivals_s))
    files: dict[str, object] = {"traces": [TRACES_FILE], "arrivals": "arrivals.json"}
    if METRICS_FILE in arrivals_s:
        files["metrics"] = [METRICS_FILE]
    return files


def record(
    build_dir: Path,
    output_dir: Path,
    seed: int,
    events: list[Event],
    cluster_type: type[Cluster] = Cluster,
    *,
    sample_ratio: float = 1,
) -> None:
    output_dir.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(prefix="zerostate-shop-") as directory:
        data_dir = Path(directory)
        capture_dir = data_dir / "capture"
        with (
            capture(capture_dir) as endpoint,
            closing(
                cluster_type(build_dir, data_dir, endpoint, output_dir / "logs")
            ) as shop,
        ):
            if sample_ratio < 1:
                shop.sample(sample_ratio)
            labels, outcomes = play(shop, seed, events)
        convert(build_dir, capture_dir, output_dir)
        files = write_arrivals(capture_dir, output_dir)
    with (output_dir / "requests.csv").open("w", newline="") as file:
        csv.writer(file, lineterminator="\n").writerows([Outcome._fields, *outcomes])
    labels = {"seed": seed, "sample_ratio": sample_ratio, **files, **labels}
    (output_dir / "labels.json").write_text(json.dumps(labels, indent=1))
    print(f"Wrote {output_dir}")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("output_dir", type=Path, help="directory for the recording")
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument(
        "--faults",
        type=int,
        help=f"default: {DEFAULT_FAULT_COUNT}, or each fault of --reasons or --queue once",
    )
    kinds = parser.add_mutually_exclusive_group()
    kinds.add_argument(
        "--reasons",
        action="store_true",
        help="inject the faults that have a reason, and record metrics too",
    )
    kinds.add_argument(
        "--queue",
        action="store_true",
        help="inject the faults of the workers and the broker, and record metrics too",
    )
    parser.add_argument(
        "--sample",
        type=float,
        default=1,
        metavar="RATIO",
        help="the share of traces that the services keep (default: all)",
    )
    parser.add_argument(
        "--build-dir",
        type=Path,
        default=SOURCE_DIR.parents[1] / "build/shop",
        help="directory for dependencies (default: %(default)s)",
    )
    arguments = parser.parse_args()
    if not 0 < arguments.sample <= 1:
        parser.error(
            f"--sample is {arguments.sample}; expected more than 0 and at most 1"
        )
    return arguments


def choose_experiment(
    arguments: argparse.Namespace,
) -> tuple[list[Event], type[Cluster]]:
    if arguments.reasons:
        find_zerostate()
        planner, count, cluster_type = plan_reasons, len(REASON_FAULTS), ReasonCluster
    elif arguments.queue:
        planner, count, cluster_type = (
            plan_queue_faults,
            len(QUEUE_FAULTS),
            QueueCluster,
        )
    else:
        planner, count, cluster_type = plan, DEFAULT_FAULT_COUNT, Cluster
    if arguments.faults is not None:
        count = arguments.faults
    return planner(arguments.seed, count), cluster_type


def main() -> None:
    arguments = parse_arguments()
    build_dir = arguments.build_dir.resolve()
    output_dir = arguments.output_dir.resolve()
    # Stop the child processes on these signals too.
    for signal_number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(signal_number, signal.default_int_handler)
    try:
        check_prerequisites()
        events, cluster_type = choose_experiment(arguments)
        install(build_dir)
        record(
            build_dir,
            output_dir,
            arguments.seed,
            events,
            cluster_type,
            sample_ratio=arguments.sample,
        )
    except ShopError as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


if __name__ == "__main__":
    main()
