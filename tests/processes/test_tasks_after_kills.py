"""Each task is paid exactly once despite killed peers and full disks."""

import resource
import sqlite3
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from random import Random

import pytest

from processes.network_of_processes import (
    WORD_COUNT,
    ProcessNetwork,
    network_of,
    wait_until,
)
from processes.peer_process import ControlError, PeerPlan, PeerProcess

pytestmark = pytest.mark.e2e

PLANS = (PeerPlan("executor", ("wasm",)), PeerPlan("requester"))
PRICE = {"base": 10, "per_gigafuel": 0, "max_total": 10}

MAX_FAILURE_DELAY_S = 1.5
"""Maximum delay between a submission and an injected failure; most tasks finish sooner."""


@pytest.fixture
def network(tmp_path) -> Iterator[ProcessNetwork]:
    with network_of(PLANS, tmp_path, with_stack=False, kept=True) as network:
        yield network


def submit(network: ProcessNetwork) -> str:
    """Submit a task as the command line does; return its id."""
    response = network["requester"].call(
        "task_submit",
        module_path=str(WORD_COUNT),
        input_path=str(network.input_path),
        members=1,
        deadline_s=20,
        manifest={"price": PRICE},
    )
    return response["task_id"]


@contextmanager
def full_disk(peer: PeerProcess) -> Iterator[None]:
    """Fail all file writes of `peer` during the block."""
    limits = resource.prlimit(peer.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(peer.pid, resource.RLIMIT_FSIZE, (0, limits[1]))
    try:
        yield
    finally:
        if peer.is_running:
            resource.prlimit(peer.pid, resource.RLIMIT_FSIZE, limits)


def states(network: ProcessNetwork, tasks: list[str]) -> dict[str, str]:
    """Return the state of each task; fails if the requester does not know one."""
    requester = network["requester"]
    return {
        task_id: requester.call("task_status", task_id=task_id)["state"]
        for task_id in tasks
    }


def stages(requester: PeerProcess, task_id: str) -> set[str]:
    """Return the stages that a task has reached."""
    status = requester.call("task_status", task_id=task_id)
    return {stage["stage"] for stage in status["stages"]}


def paid_on_channels(peer: PeerProcess) -> int:
    return sum(channel["paid"] for channel in peer.call("channel_list")["channels"])


def earned(peer: PeerProcess) -> dict[str, int]:
    """Return an executor's earnings by task."""
    with closing(sqlite3.connect(peer.directory / "earnings.db")) as connection:
        return dict(connection.execute("SELECT task_id, price FROM earnings"))


def reconcile(network: ProcessNetwork, tasks: list[str]) -> dict[str, str]:
    """Wait for all tasks to finish, reconcile both ledgers, and return the task states."""
    requester, executor = network["requester"], network["executor"]
    wait_until(
        lambda: set(states(network, tasks).values()) <= {"done", "failed"},
        "all tasks ended",
        timeout_s=90,
    )
    # An interrupted task counts as failed until its late result arrives.
    results = executor.directory / "results"
    wait_until(
        lambda: not [path for path in results.iterdir() if path.suffix != ".new"],
        "all results taken",
        timeout_s=180,
    )
    wait_until(
        lambda: paid_on_channels(executor) == 10 * len(done_by(network, tasks)),
        "all that is done paid",
        timeout_s=90,
    )
    ended, done = states(network, tasks), done_by(network, tasks)
    assert paid_on_channels(requester) == paid_on_channels(executor) == 10 * len(done)
    network.close()
    assert earned(executor) == dict.fromkeys(done, 10)
    return ended


def done_by(network: ProcessNetwork, tasks: list[str]) -> set[str]:
    return {
        task_id for task_id, state in states(network, tasks).items() if state == "done"
    }


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_each_task_is_paid_once_under_random_failures(
    network: ProcessNetwork, seed: int
) -> None:
    random, tasks, refused = Random(seed), [], 0
    for _ in range(50):
        tasks += [submit(network) for _ in range(random.randint(1, 3))]
        time.sleep(random.uniform(0, MAX_FAILURE_DELAY_S))
        victims = random.choice([PLANS, PLANS[:1], PLANS[1:]])
        if random.random() < 0.3:
            with full_disk(network[victims[0].name]):
                try:
                    tasks.append(submit(network))
                except ControlError:
                    refused += 1
                time.sleep(random.uniform(0, MAX_FAILURE_DELAY_S))
        for victim in victims:
            network[victim.name].kill()
        network.heal()
    ended = Counter(reconcile(network, tasks).values())
    sys.stdout.write(f"seed {seed}: {dict(ended)}, and {refused} refused\n")


@pytest.mark.timeout(180)
def test_tasks_are_recovered_and_paid_once_after_kills_and_full_disks(
    network: ProcessNetwork,
) -> None:
    requester, executor = network["requester"], network["executor"]
    tasks = [submit(network)]
    requester.kill()  # only the task id is guaranteed to be persisted
    network.heal()

    tasks.append(submit(network))
    wait_until(
        lambda: "receipt.verified" in stages(requester, tasks[-1]), "its receipt"
    )
    executor.kill()
    network.heal()

    with full_disk(requester):
        with pytest.raises(ControlError, match="cannot start tasks"):
            submit(network)
    tasks.append(submit(network))
    with full_disk(executor):
        requester.kill()
    network.heal()
    tasks.append(submit(network))
    reconcile(network, tasks)
