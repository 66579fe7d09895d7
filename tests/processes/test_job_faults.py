"""A job in real processes, while a seeded schedule kills and suspends its peers."""

import json
import random
import signal
import time

import pytest

from kit.node.job_accounts import assert_accounts_agree, stack_with
from kit.node.job_network import open_job_network, outputs, write_inputs
from kit.processes.namespaces import wait_until
from kit.processes.nodes import running

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

INPUTS = 60

SUSPENSION_S = 7
"""Longer than the time after which peers disconnect a silent one."""


@pytest.mark.parametrize(
    "faults",
    [
        [("kill", "alice"), ("suspend", "carol")],
        [("suspend", "alice"), ("kill", "alice")],
        [("kill", "bob"), ("kill", "alice"), ("suspend", "bob")],
    ],
    ids=["0", "1", "2"],
)
def test_accounts_agree_after_faults(tmp_path, seed, faults):
    expected = write_inputs(tmp_path, INPUTS)
    moments = sorted(random.Random(seed).sample(range(1, INPUTS // 2), len(faults)))
    with (
        open_job_network(tmp_path) as network,
        running(*network.map_command(tmp_path, "--retries", "10"), cwd=tmp_path) as job,
    ):
        for (kind, name), count in zip(faults, moments, strict=True):
            wait_until(lambda count=count: len(outputs(tmp_path)) >= count, 300)
            process = network.processes[name]
            if kind == "suspend":
                process.send_signal(signal.SIGSTOP)
                time.sleep(SUSPENSION_S)  # the duration of the fault
                process.send_signal(signal.SIGCONT)
            else:
                process.kill()
                process.wait()
                network.restart(name)
        summary = json.loads(job.communicate(timeout=600)[0])
        wait_until(lambda: not list(network.node.glob("tasks/*/debt")), 300)
        stack = stack_with(network.exported())

    assert outputs(tmp_path) == expected
    executors = (tmp_path / "bob", tmp_path / "carol")
    assert_accounts_agree(stack, summary, expected, network.node, executors)
