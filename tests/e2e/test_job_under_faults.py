"""A 100-part job on three hosts, two behind NAT, under every kind of fault."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pytest

from architecture.repository import ROOT
from kit.node import dishonest
from kit.processes.namespaces import open_internet, wait_until
from kit.processes.requirements import cannot_run
from zerostate.evidence.receipt import open_receipt

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(1500)]

PARTS = 100
PARTITION_S = 75
STEP_TIMEOUT_S = 400


def build_module(directory):
    if shutil.which("go") is None:
        cannot_run("go", "Go is not installed")
    source = ROOT / "examples/programs/csv_totals.go"
    subprocess.run(
        ["go", "build", "-o", directory / "totals.wasm", source],
        env=os.environ | {"GOOS": "wasip1", "GOARCH": "wasm"},
        check=True,
    )


def write_parts(directory):
    """Write inputs of about 180 kB; return the expected outputs by name."""
    directory.mkdir()
    expected = {}
    for number in range(PARTS):
        rows, name = 8_000 + number, f"{number:03}.csv"
        body = f"2024-05-17,east,{100 + number}.00\n" * rows
        (directory / name).write_text(f"day,region,amount\n{body}")
        expected[name] = (
            f"region,count,amount\neast,{rows},{rows * (100 + number)}.00\n"
        )
    return expected


def paid_on_channels(host):
    channels = host.json("channel", "list")["channels"]
    return sum(channel["paid"] for channel in channels)


@pytest.fixture
def hosts():
    """A public executor, a requester behind NAT, and two executors behind another."""
    with (
        tempfile.TemporaryDirectory(prefix="zs-") as directory,
        open_internet(Path(directory)) as internet,
    ):
        hub = internet.host("hub")
        alice, bob = (internet.host(name, internet.lan()) for name in ("alice", "bob"))
        mallory = bob.another_user(
            "mallory", (sys.executable, "-P", dishonest.__file__)
        )
        hub.run("node", "init", "--workers", "1")
        hub.start_node()
        invite = hub.run("node", "invite", "--uses", "3").stdout
        for host, workers in ((alice, "0"), (bob, "1"), (mallory, "1")):
            joined = host.json("node", "join", invite, "--workers", workers)
            host.peer_id = joined["peer_id"]
            host.start_node()
        yield hub, alice, bob, mallory


@pytest.mark.threat("false-result")
def test_job_survives_partition_crashes_and_a_dishonest_executor(hosts):
    hub, alice, bob, mallory = hosts
    build_module(alice.home)
    expected, outputs = write_parts(alice.home / "parts"), alice.home / "totals"
    archive = alice.home / ".local/share/zerostate-node/tasks"
    job = alice.start(
        *("task", "map", "totals.wasm", "parts", "--output-dir", "totals", "--json"),
        *("--spot-check", "100%", "--budget", "20000000", "--", "region", "amount"),
    )

    def done():
        return len(list(outputs.glob("*.csv")))

    def receipts():
        # A directory with a suffix is temporary, and may be renamed at any moment.
        paths = (path for path in archive.glob("*/receipt") if not path.parent.suffix)
        return [open_receipt(path.read_bytes()) for path in paths]

    def advance_until(condition):
        wait_until(lambda: job.poll() is not None or condition(), STEP_TIMEOUT_S)
        assert done() < PARTS, "the job finished before the next fault"
        assert job.poll() is None, job.communicate()

    advance_until(lambda: done() >= 3)
    # Bob rejoins at an announcement, one every 15 s. At full speed, the hub alone could
    # finish the job between two of them; this rate allows about one part per second.
    with alice.throttled(bytes_per_s=180_000):
        with alice.partitioned():
            time.sleep(PARTITION_S)  # the duration of the fault
        before = sum(receipt.executor == bob.peer_id for receipt in receipts())
        advance_until(
            lambda: sum(r.executor == bob.peer_id for r in receipts()) > before + 1
        )
        bob.kill_node()
        before = done()
        advance_until(lambda: done() >= before + 3)
    alice.kill_node()
    alice.start_node()
    summary = json.loads(job.communicate(timeout=STEP_TIMEOUT_S)[0])

    assert job.returncode == 0, summary
    assert {path.name: path.read_text() for path in outputs.glob("*.csv")} == expected
    assert summary["spot_checks"]["confirmed"] == PARTS
    assert mallory.peer_id not in summary["executors"]
    rejected = [
        open_receipt(p.read_bytes()) for p in archive.glob("*/rejected-receipt")
    ]
    assert {receipt.executor for receipt in rejected} == {mallory.peer_id}

    # A payment that the kill interrupted is completed when its executor returns.
    bob.start_node()
    wait_until(lambda: not list(archive.glob("*/debt")), STEP_TIMEOUT_S)
    paid = [receipt for receipt in receipts() if receipt.price]
    assert len(paid) == len({receipt.input_sha256 for receipt in paid}) == PARTS
    cost = sum(receipt.price for receipt in paid)
    assert cost == summary["cost"] == paid_on_channels(alice)
    assert paid_on_channels(hub) + paid_on_channels(bob) == cost
    assert paid_on_channels(mallory) == 0
