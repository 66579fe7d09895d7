"""Incidents of a task network: `python -m benchmarks.accuracy.network_laboratory DIRECTORY --seed N`.

A requester runs a steady stream of small jobs in a private group of real peers, and only it
exports spans. It reaches half of the executors through the owner's relay. Faults are injected
in a random order, many in pairs, with ordinary work between them. DIRECTORY keeps the spans
and the labels; without `--seed`, they are evaluated and scored again.

The laboratory runs in its own user, mount and network namespaces. It takes 26 minutes.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from benchmarks.accuracy.network_faults import MAX_JOBS, Laboratory
from benchmarks.support.incident_api import Report, evaluated_incidents
from benchmarks.support.servers import Server, running_stack
from zerostate.client import Client

FIRST_FAULT_S = 20
WARM_UP_S = 40
FAULT_S = 45
RECOVERY_S = 40
ORDINARY_S = 25
REST_S = 15
SLACK_S = 20

REASONS = {
    "slow": "was slow (intermittently )?for (?!.*as fast as before)",
    "dead": "crash",
    "suspended": "suspended",
    "disk": "disk",
    "clock": "clock",
    "loss": "The connection to|losing packets",
    "relay": "The relay.*cut off executor-[0-9]*[02468], executor-[0-9]*[02468]",
    "own_loss": "losing packets.*own link",
    "offline": "offline.*own link",
    "all_dead": "crash",
    "all_stopped": "tasks waited",
    "chain": "chain.* was (unreachable|stalled)",
    "funds": "out of funds",
    "wrong": "wrong result",
}
"""The pattern that the summary of each fault must match."""

ORDINARY = ("program_error", "longer_program", "large_job", "clean_shutdown")

OF_EXECUTORS = ("slow", "dead", "suspended", "disk", "clock", "loss")
"""Each occurs on a direct and on a relayed executor, together with another of them."""

OF_OTHERS = {
    "relay": "owner",
    "chain": "chain",
    "all_dead": "",
    **dict.fromkeys(("funds", "own_loss", "offline", "all_stopped"), "requester"),
}


def plan(laboratory: Laboratory) -> list[list[tuple[str, str]]]:
    """Return the rounds. Each lists its concurrent events, with the peers that they affect."""
    chance, direct, relayed = laboratory.random, laboratory.direct, laboratory.relayed
    kinds = chance.sample(OF_EXECUTORS, len(OF_EXECUTORS))
    rounds = [
        [(one, chance.choice(direct)), (other, chance.choice(relayed))]
        for one, other in zip(kinds, kinds[1:] + kinds[:1], strict=True)
    ]
    rounds += [[each] for each in OF_OTHERS.items()]
    rounds += [[(each, chance.choice(laboratory.executors))] for each in ORDINARY]
    chance.shuffle(rounds)
    # The first fault has no baseline, and a wrong result excludes its executor for an hour.
    first, last = chance.choice(relayed), chance.choice(laboratory.executors)
    return [[("dead", first)], *rounds, [("wrong", last)]]


def play(laboratory: Laboratory, kinds: list[str]):
    """Yield the label of each fault and each period of ordinary work."""
    time.sleep(FIRST_FAULT_S)
    for number, planned in enumerate(plan(laboratory)):
        if number == 1:
            time.sleep(WARM_UP_S)
        if not (events := [each for each in planned if each[0] in kinds]):
            continue
        is_fault = events[0][0] in REASONS
        with ExitStack() as active:
            start_s = time.time()
            for kind, name in events:
                active.enter_context(laboratory.event(kind, name))
            time.sleep(FAULT_S if is_fault else ORDINARY_S)
        for kind, name in events:
            causes = [name] if name else laboratory.executors
            yield {"kind": kind, "causes": causes, "start": start_s, "end": time.time()}
        time.sleep(RECOVERY_S if is_fault else REST_S)


def record(directory: Path, seed: int, executors: int, kinds: list[str]) -> None:
    labels, stop = [], threading.Event()
    with ExitStack() as cleanup:
        stack = cleanup.enter_context(running_stack(None, directory / "stack"))
        laboratory = Laboratory(
            directory / "peers", stack.otlp_http_port, seed, executors
        )
        pool = ThreadPoolExecutor(MAX_JOBS)
        cleanup.callback(laboratory.stop_all)
        laboratory.start_all()
        laboratory.client = Client(directory / "peers" / "requester" / "data")
        cleanup.callback(stop.set)
        threading.Thread(
            target=laboratory.run_jobs, args=(pool, stop), daemon=True
        ).start()
        for label in play(laboratory, kinds):
            labels.append(label)
            (directory / "labels.json").write_text(json.dumps(labels, indent=1))


def episodes(stack: Server, start_s: float, end_s: float) -> list[Report]:
    """Return a report for each episode, because a fault that soon recurs is one incident."""
    url = f"{stack.query_url}/api/zs/incidents?start={int(start_s)}&end={int(end_s)}"
    found = (
        Report(
            incident["id"],
            int(episode["startTimeUnixNano"]) / 1e9,
            int(episode["endTimeUnixNano"]) / 1e9,
            incident["causes"][0]["name"],
            incident["summary"],
        )
        for incident in evaluated_incidents(url)
        for episode in incident["episodes"]
    )
    return sorted(found, key=lambda each: each.start_s)


def score(directory: Path) -> None:
    labels = json.loads((directory / "labels.json").read_text())
    for stored in (directory / "stack").glob("incidents.db*"):
        stored.unlink()
    with running_stack(None, directory / "stack") as stack:
        found = episodes(stack, labels[0]["start"] - WARM_UP_S, time.time())
    faults, right = [each for each in labels if each["kind"] in REASONS], 0
    for label in faults:
        during = [
            each
            for each in found
            if label["start"] - SLACK_S <= each.start_s <= label["end"]
        ]
        own = []
        for name in label["causes"]:
            own += [e for e in during if re.fullmatch(rf"{name}(-\d+)?", e.cause)][:1]
        explained = [e for e in own if re.search(REASONS[label["kind"]], e.summary)]
        is_right = len(explained) == len(label["causes"])
        right += is_right
        found = [each for each in found if each not in own]
        verdict = "right" if is_right else "no reason" if own else "missed"
        print(f"{label['kind']:12} {verdict:10}", *(each.summary for each in own))
    for each in found:
        earlier = [
            label["kind"] for label in labels if label["start"] <= each.start_s + 5
        ]
        print(f"{'':12} {'other':10} {each.summary} (after {earlier[-1:]})")
    print(
        f"{right} of {len(faults)} with the peer and the reason; {len(found)} other reports"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("directory", type=Path)
    parser.add_argument("--seed", type=int)
    parser.add_argument("--executors", type=int, default=4)
    kinds = [*REASONS, *ORDINARY]
    parser.add_argument("--faults", nargs="+", choices=kinds, default=kinds)
    arguments = parser.parse_args()
    if os.getpid() != 1:
        # As the first process of its namespace, it takes all others with it when it ends.
        namespaces = "--map-root-user", "--mount-proc", "--net", "--pid", "--kill-child"
        os.execvp(
            "unshare", ["unshare", *namespaces, sys.executable, *sys.orig_argv[1:]]
        )
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    directory = arguments.directory.absolute()
    if arguments.seed is not None:
        record(directory, arguments.seed, arguments.executors, arguments.faults)
    score(directory)
    sys.stdout.flush()
    os._exit(0)  # Jobs that still wait for the stopped peers have threads.


if __name__ == "__main__":
    main()
