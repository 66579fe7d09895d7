"""Private groups on separate hosts, with NAT, set up only through the CLI."""

import hashlib
import json
import random
import tempfile
import time
from pathlib import Path

import pytest

from kit.processes.namespaces import open_internet, wait_until
from kit.processes.python_wasi import SHA256, fetch_interpreter

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]

SHA256_MODULE = Path(__file__).parents[2] / "examples/tasks/sha256.wasm"


@pytest.fixture
def internet():
    with (
        tempfile.TemporaryDirectory(prefix="zs-") as directory,
        open_internet(Path(directory)) as network,
    ):
        yield network


def start_group(internet, *init_options, relay_limits=None):
    """Return a public owner, and a requester and an executor behind separate NATs."""
    hub = internet.host("hub")
    alice, bob = (internet.host(name, internet.lan()) for name in ("alice", "bob"))
    config = Path(hub.json("node", "init", "--workers", "0", *init_options)["config"])
    if relay_limits is not None:
        config.write_text(
            f"{config.read_text().partition('[p2p]')[0]}[p2p]\n{relay_limits}"
        )
    hub.start_node()
    invite = hub.run("node", "invite", "--uses", "2").stdout
    for host in (alice, bob):
        host.peer_id = host.json("node", "join", invite)["peer_id"]
        host.start_node()
    return hub, alice, bob


def submit(host, size_bytes, *options, check=True):
    data = random.Random(1).randbytes(size_bytes)
    (host.home / "input").write_bytes(data)
    arguments = ("task", "submit", SHA256_MODULE, "--input", "input", *options)
    return host.run(*arguments, check=check), hashlib.sha256(data).hexdigest()


def test_three_commands_per_host_finish_a_task_across_two_nats(internet):
    hub, alice, bob = start_group(internet)

    result, digest = submit(alice, 30 << 20, "--output", "digest")

    assert digest in (alice.home / "digest").read_text()
    assert bob.peer_id in result.stdout
    assert [len(host.commands) for host in (hub, alice, bob)] == [3, 3, 2]
    assert alice.peers()[bob.peer_id]["relay"] is not None
    assert len(alice.json("channel", "list")["channels"]) == 1

    # Only an executor that has advertised itself can be reported as unreachable.
    wait_until(lambda: "advertised wasm" in bob.log.read_text())
    with bob.partitioned():
        wait_until(lambda: bob.peer_id not in hub.peers())
        failed, _ = submit(alice, 10, "--queue", "1", check=False)
    assert f"executor unreachable ({bob.peer_id}" in failed.stderr
    wait_until(lambda: bob.peer_id in hub.peers())
    submit(alice, 10)

    hub.run("node", "revoke", "bob")
    wait_until(lambda: not bob.peers())
    assert bob.peer_id not in alice.peers()


def test_executor_rejoins_a_job_after_its_address_changes(internet, record_property):
    _, alice, bob = start_group(internet)
    (alice.home / "in").mkdir()
    for number in range(2000):
        (alice.home / "in" / str(number)).write_text(str(number))
    alice.start("task", "map", SHA256_MODULE, "in", "--output-dir", "out")

    def accepted():
        return bob.log.read_text().count("accepted task")

    wait_until(lambda: accepted() > 3, 300)
    prefix = bob.ip.rpartition(".")[0]
    bob.namespace.configure(
        f"ip address flush dev eth0; ip address add {prefix}.99/24 dev eth0;"
        f"ip route add default via {prefix}.1"
    )
    changed_s, before = time.monotonic(), accepted()
    # Requests that had already arrived may still be accepted.
    wait_until(lambda: accepted() > before + 4)
    record_property("rejoin_s", time.monotonic() - changed_s)


# Tasks run at low priority, and the long one must get 60 s of a core.
@pytest.mark.alone
def test_running_and_queued_tasks_outlast_a_partition(internet):
    _, alice, bob = start_group(internet)
    (alice.home / "long.json").write_text(
        '{"limits": {"wall_s": 60, "fuel": 100000000000000}}'
    )
    loop = SHA256_MODULE.with_name("loop.wasm")
    long = alice.json(
        *("task", "submit", loop, "--manifest", "long.json"),
        *("--deadline", "300", "--detach"),
    )
    wait_until(lambda: bob.json("task", "list")["executing"])
    queued = alice.json("task", "submit", SHA256_MODULE, "--detach")

    with bob.partitioned():
        wait_until(lambda: not bob.peers())
        assert bob.json("task", "list")["executing"]

    def result(task):
        words = ("task", "result", task["task_id"], "--wait", "300", "--json")
        return json.loads(alice.run(*words, check=False).stdout)

    assert result(long)["receipt"]["outcome"] == "deadline"
    report = result(queued)
    assert report["payment"], (report, alice.log.read_text(), bob.log.read_text())
    assert report["payment"]["verified"]
    assert bob.log.read_text().count("accepted task") == 2


def test_free_group_runs_python_script_through_dns_name(internet):
    _, alice, _ = start_group(internet, "--no-payment", "--announce", "hub.test")
    (alice.home / "total.py").write_text(
        "import csv, decimal, json, sys\n"
        "rows = list(csv.DictReader(open('sales.csv')))\n"
        "total = sum(decimal.Decimal(row[sys.argv[1]]) for row in rows)\n"
        "json.dump({'total': str(total)}, open('total.json', 'w'))\n"
        "print(len(rows), 'rows, \u20ac')\n"
    )
    (alice.home / "sales.csv").write_text("amount\n0.10\n0.20\n")
    alice.run("task", "python", fetch_interpreter(alice.home), "--sha256", SHA256)

    alice.run(
        *("task", "submit", "total.py", "amount", "--file", "sales.csv"),
        *("--output", "stdout", "--output-dir", "out"),
    )

    assert (alice.home / "stdout").read_text() == "2 rows, \u20ac\n"
    assert json.loads((alice.home / "out/total.json").read_text()) == {"total": "0.30"}
    assert alice.json("channel", "list")["channels"] == []
    assert alice.json("node", "members")["payment"] is False
    config = alice.home / ".local/share/zerostate-node/node.toml"
    assert 'relays = ["/dns4/hub.test/tcp/4101/p2p/' in config.read_text()


def test_error_names_the_relay_limit_that_ended_the_transfer(internet):
    _, alice, _ = start_group(internet, relay_limits="relay_circuit_bytes = 300000")

    failed, _ = submit(alice, 900_000, "--queue", "1", check=False)

    assert failed.returncode == 1
    assert "300,000 bytes (p2p.relay_circuit_bytes)" in failed.stderr


def test_member_joins_through_ipv6_name(internet):
    hub, alice = internet.host("hub"), internet.host("alice")
    for number, host in enumerate((hub, alice), 1):
        host.namespace.configure(f"ip address add fd00::{number}/64 dev eth0 nodad")
    with internet.hosts_file.open("a") as hosts:
        hosts.write("fd00::1 hub6.test\n")
    owner = hub.json("node", "init", "--announce", "/dns6/hub6.test/tcp/4101")["group"]
    hub.start_node()

    alice.run("node", "join", hub.run("node", "invite").stdout, "--workers", "0")
    alice.start_node()

    assert wait_until(alice.peers)[owner]["address"] == "/ip6/fd00::1/tcp/4101"


def test_peers_on_one_lan_find_each_other_by_mdns(internet):
    lan = internet.lan()
    hosts = [internet.host(name, lan) for name in ("alice", "bob")]
    ready = []
    for host, capabilities in zip(hosts, ([], ["wasm"]), strict=True):
        host.namespace.configure(
            f"ip address add fd00::{host.ip.rpartition('.')[2]}/64 dev eth0 nodad"
        )
        settings = {
            "service_name": host.name,
            "data_dir": "data",
            "listen": ["/ip6/::/tcp/4101", "/ip4/0.0.0.0/tcp/4101"],
            "mdns": True,
            "capabilities": capabilities,
        }
        (host.home / "node.json").write_text(json.dumps(settings))
        ready.append(host.start_node("--config", "node.json"))

    result, _ = submit(hosts[0], 10, "--node", "data")
    alone, _ = submit(hosts[1], 10, "--node", "data", "--queue", "1", check=False)

    assert ready[1]["peer_id"] in result.stdout
    assert "no executor found" in alone.stderr
    assert [address.partition("/p2p/")[0] for address in ready[0]["addresses"]] == [
        "/ip4/192.168.1.2/tcp/4101",
        "/ip6/fd00::2/tcp/4101",
    ]
