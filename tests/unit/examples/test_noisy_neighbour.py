"""The noisy neighbour of the laboratory of real applications."""

import subprocess
from itertools import pairwise

import pytest

from benchmarks.accuracy.real_applications.contention import work_periodically
from benchmarks.accuracy.real_applications.labels import label_events
from benchmarks.accuracy.real_applications.neighbour import (
    Burst,
    Neighbour,
    plan_bursts,
)
from benchmarks.accuracy.real_applications.traffic import Result

HOUR_S = 3600
BURST = Burst(start_s=100, duration_s=50, processes=2, busy_ratio=0.6, uses_disk=True)


def accidental_starts_s(*, failed=(), slow=()):
    results = [
        Result("GET /", time_s, 2 if time_s in slow else 0.1, time_s in failed)
        for time_s in range(600)
    ]
    benign = label_events([], results, [BURST])["benign"]
    return [event["start"] for event in benign if "accidental" in event["description"]]


def test_plan_bursts_depends_only_on_seed():
    bursts = plan_bursts(HOUR_S, 0.1, cores=2, seed=1)

    assert bursts == plan_bursts(HOUR_S, 0.1, cores=2, seed=1)
    assert bursts != plan_bursts(HOUR_S, 0.1, cores=2, seed=2)


@pytest.mark.parametrize("cpu_ratio", [0, 0.1, 0.3])
def test_plan_bursts_uses_but_never_exceeds_cpu_ratio(cpu_ratio):
    bursts = plan_bursts(HOUR_S, cpu_ratio, cores=2, seed=1)

    busy_s = sum(burst.duration_s * burst.busy_ratio for burst in bursts)
    assert 0.95 * cpu_ratio <= busy_s / HOUR_S <= cpu_ratio


@pytest.mark.parametrize("cpu_ratio", [0.3, 1])
def test_plan_bursts_returns_varied_disjoint_bursts_within_recording(cpu_ratio):
    bursts = plan_bursts(HOUR_S, cpu_ratio, cores=2, seed=1)

    assert min(burst.duration_s for burst in bursts) < 10
    assert max(burst.duration_s for burst in bursts) > 90
    assert {burst.uses_disk for burst in bursts} == {True, False}
    assert bursts[-1].end_s <= HOUR_S
    for earlier, later in pairwise(bursts):
        assert 0 < earlier.end_s <= later.start_s


def test_work_periodically_works_in_first_part_of_each_period():
    steps_s, starts_s = [], []

    def work():
        starts_s.append(sum(steps_s))
        steps_s.append(0.25)

    work_periodically(work, 3, 0.25, clock=lambda: sum(steps_s), sleep=steps_s.append)

    assert starts_s == [0, 0.25, 2, 2.25]
    assert sum(steps_s) == 3


def test_neighbour_records_burst_and_ends_its_processes(monkeypatch):
    processes, popen = [], subprocess.Popen

    def start(command):
        processes.append(popen(command))
        return processes[-1]

    monkeypatch.setattr(subprocess, "Popen", start)
    neighbour = Neighbour([Burst(0, 0, processes=2, busy_ratio=1, uses_disk=True)])

    neighbour.follow_plan()

    [burst] = neighbour.bursts
    assert burst.start_s > 0
    assert len(processes) == 3
    assert all(process.returncode is not None for process in processes)


def test_neighbour_skips_remaining_bursts_when_stopped():
    neighbour = Neighbour([BURST])

    with neighbour.running():
        pass

    assert neighbour.bursts == []


def test_label_events_lists_burst_as_benign():
    [event] = label_events([], [], [BURST])["benign"]

    assert (event["start"], event["end"]) == (100, 150)


def test_delays_are_accidental_only_outside_bursts():
    assert accidental_starts_s(slow=[*range(100, 150), *range(400, 410)]) == [400]


def test_failures_during_burst_are_accidental():
    assert accidental_starts_s(failed=range(110, 120)) == [110]
