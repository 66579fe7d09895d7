"""A labelled recording of twelve peers: `python -m benchmarks.accuracy.network_recording DIRECTORY --seed N`.

Two requesters run jobs in a private group, and faults are injected one at a time, in a random
order. The labels come from the injections and from the clients' log, `jobs.jsonl`. No stack runs.

The group runs in its own user, mount and network namespaces. It takes 36 minutes.
"""

import argparse
import json
import os
import statistics
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from benchmarks.accuracy.network_group import OTLP_PORT, REQUESTERS, Group
from benchmarks.accuracy.network_links import on_host
from benchmarks.accuracy.real_applications.receiver import receiving, write_exports

COLD_START_S = 30
DELAY_FACTOR = 2
MIN_DELAY_S = 0.5
"""A result is delayed if it exceeds the median healthy job by that factor and by this time."""

GONE = "disconnect|unreachable|unresponsive|offline|lost|not respond"
SLOW_LINK = r"(connection|link|route|network)\b[^.;]*slow|slow (connection|link|route|network)|round.trip|latency"

FAULTS = {
    "dead": (
        "{0} is killed, and restarted later.",
        "crash|killed|disconnect|no shutdown",
        GONE,
    ),
    "suspended": ("{0} is frozen.", "suspended|frozen|unresponsive|not respond", GONE),
    "slow": (
        "{0} runs for 50 ms per second.",
        "^(?!.*as fast as before).*(slow|throttl|starved|CPU)",
        "slow",
    ),
    "disk": ("The disk of {0} is full.", "disk|space|storage", "unusable|declin"),
    "sandbox": (
        "The workers of {0} cannot load the WebAssembly engine.",
        "sandbox|worker|engine|wasmtime",
        "unusable|unreliable|fail|declin",
    ),
    "slow_link": (
        "The link of {0} delays packets by 400 ms each way.",
        SLOW_LINK,
        "slow",
    ),
    "lossy_link": (
        "The link of {0} loses 20 % of the packets each way.",
        "packet|retransmi",
        f"{SLOW_LINK}|slow|{GONE}",
    ),
    "ban": (
        "{0} bans {1} by mistake, and keeps working for the other requester.",
        f"{GONE}|\\bban|denied|reject|cut off",
        "no shutdown",
    ),
    "two_offline": (
        "{0} and {1} lose their network at once.",
        "unreachable|unresponsive|offline|network|not respond",
        GONE,
    ),
    "relay": (
        "The owner, which is the relay, is killed, and restarted later.",
        "relay",
        f"crash|no shutdown|cut off|{GONE}",
    ),
    "slow_requester_link": (
        "The link of {0} delays packets by 300 ms each way.",
        f"own link|{SLOW_LINK}",
        "slow",
    ),
}
"""The description of each kind, the pattern of its reason, and that of other true claims."""

Json = dict[str, Any]


def plan(group: Group) -> list[tuple[str, list[str]]]:
    """Return the faults with their peers. Faults of one executor have different places."""
    chance = group.random
    executors = chance.sample(group.executors, len(group.executors))
    places = {"relay": ["owner"], "slow_requester_link": [chance.choice(REQUESTERS)]}
    places |= {"ban": [executors.pop(), chance.choice(REQUESTERS)]}
    # An executor that has failed tasks may get no more, but a slow link fails none.
    places |= {"two_offline": [executors.pop(), executors[-1]]}
    places |= {"slow_link": [executors.pop()]}
    faults = [(kind, places.get(kind) or [executors.pop()]) for kind in FAULTS]
    chance.shuffle(faults)
    return faults


def play(group: Group, arguments: argparse.Namespace) -> Iterator[Json]:
    time.sleep(arguments.healthy_s)
    for kind, names in plan(group):
        if kind in arguments.faults:
            start_s = time.time()
            with group.fault(kind, names):
                time.sleep(arguments.fault_s)
            yield {"kind": kind, "peers": names, "start": start_s, "end": time.time()}
            time.sleep(arguments.recovery_s)


def effect(injection: Json, jobs: list[Json], limits_s: dict[str, float]) -> Json:
    """Return what the clients saw of the jobs that overlap a fault."""
    during = [
        job
        for job in jobs
        if job["end"] >= injection["start"] and job["start"] <= injection["end"]
    ]
    results = [(job, each) for job in during for each in job["results"]]
    return {
        "jobs": len(during),
        "tasks": len(results),
        "failed": sum(job["failed"] for job in during),
        "retried": sum(job.get("retried", 0) for job in during),
        "delayed": sum(e["after_s"] > limits_s[job["requester"]] for job, e in results),
        "run_by_peers": sum(
            e.get("executor") in injection["peers"] for _, e in results
        ),
        "longest_job_s": round(
            max((e["end"] - e["start"] for e in during), default=0), 1
        ),
    }


def labels(injections: list[Json], jobs: list[Json], ids: dict[str, str]) -> list[Json]:
    limits_s = {}
    for name in REQUESTERS:
        usual_s = statistics.median(
            job["end"] - job["start"]
            for job in jobs
            if job["requester"] == name and job["start"] < injections[0]["start"]
        )
        limits_s[name] = max(DELAY_FACTOR * usual_s, usual_s + MIN_DELAY_S)
    found = []
    for injection in injections:
        description, reason, also_true = FAULTS[injection["kind"]]
        peers, seen = injection["peers"], effect(injection, jobs, limits_s)
        label = {
            "description": description.format(*peers),
            "cause": "|".join(f"{name}|{ids[name]}" for name in peers),
            "reason": reason,
            "true_reasons": [also_true],
            "failed": seen["failed"],
            "effect": seen,
        }
        found.append(injection | label)
    return found


def record(directory: Path, arguments: argparse.Namespace) -> None:
    group = Group(directory / "peers", arguments.seed, arguments.sampling_rate)
    stop, received, injections = threading.Event(), [], []
    with ExitStack() as cleanup:
        for name in REQUESTERS:
            with on_host(name):
                received.append(cleanup.enter_context(receiving(OTLP_PORT)))
        cleanup.callback(group.stop_all)
        start_s = time.time()
        group.start_all()
        cold_start = {
            "description": "An accidental overload: all peers start and compile on one machine.",
            "start": start_s,
            "end": time.time() + COLD_START_S,
        }
        cleanup.callback(stop.set)
        for name in REQUESTERS:
            options = name, group.random.random(), stop
            threading.Thread(
                target=group.submit_jobs, args=options, daemon=True
            ).start()
        # An interrupted recording keeps the faults that it has completed.
        try:
            for injection in play(group, arguments):
                injections.append(injection)
                print(json.dumps(injection), flush=True)
        finally:
            exports = [export for each in received for export in each]
            exports.sort(key=lambda export: export.arrival_s)
            prefix = directory / f"group-{arguments.seed}"
            files = write_exports(exports, prefix)
            incidents = labels(injections, group.jobs, group.ids)
            document = files | {"incidents": incidents, "benign": [cold_start]}
            Path(f"{prefix}-labels.json").write_text(json.dumps(document, indent=1))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("directory", type=Path)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=FAULTS)
    parser.add_argument("--healthy-s", type=float, default=240)
    parser.add_argument("--fault-s", type=float, default=80)
    parser.add_argument("--recovery-s", type=float, default=90)
    parser.add_argument(
        "--sampling-rate",
        type=float,
        help="submit single tasks, and sample at this rate",
    )
    arguments = parser.parse_args()
    if os.getpid() != 1:
        # As the first process of its namespace, it takes all others with it when it ends.
        namespaces = "--map-root-user", "--mount-proc", "--net", "--pid", "--kill-child"
        os.execvp(
            "unshare", ["unshare", *namespaces, sys.executable, *sys.orig_argv[1:]]
        )
    record(arguments.directory.absolute(), arguments)
    os._exit(0)  # Jobs that still wait for the stopped peers have threads.


if __name__ == "__main__":
    main()
