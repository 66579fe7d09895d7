"""The examples in docs/network/peers.md, executed against real nodes."""

import json
import re
import time

import pytest

from architecture.markdown import blocks
from architecture.repository import ROOT
from kit.closed_port import UNREACHABLE_ADDRESS
from kit.processes.nodes import (
    RUN,
    WAIT_S,
    end,
    poll_peers_until,
    poll_until_status,
    ready_line,
    running,
    zerostate,
)

pytestmark = pytest.mark.e2e

GUIDE = blocks(ROOT / "docs" / "network" / "peers.md")
PEER_ID = "12D3KooW[1-9A-HJ-NP-Za-km-z]+"


def settings(name):
    """Return the settings that the guide shows for the peer `name`."""
    configs = [
        json.loads(block.text)
        for block in GUIDE
        if block.language == "json" and "service_name" in block.text
    ]
    (match,) = [config for config in configs if config["service_name"] == name]
    return match


def write_config(directory, name, **changes):
    """Write the guide's settings file, overriding the ports and endpoints."""
    path = directory / f"{name}.json"
    changes |= {"ops_listen": "127.0.0.1:0", "otlp_endpoint": UNREACHABLE_ADDRESS}
    path.write_text(json.dumps(settings(name) | changes))
    return path


def output_of(*args, cwd):
    """Run a command that must succeed and return its stdout."""
    code, output, errors = zerostate(*args, cwd=cwd)
    assert (code, errors) == (0, "")
    return output


def test_documented_peers_connect(tmp_path):
    first = write_config(tmp_path, "requester", listen=["/ip4/127.0.0.1/tcp/0"])
    with running(*RUN, first.name, "--json", cwd=tmp_path) as requester:
        requester_ready = ready_line(requester)
        second = write_config(
            tmp_path, "executor", bootstrap=requester_ready["addresses"]
        )
        with running(*RUN, second.name, "--json", cwd=tmp_path) as executor:
            executor_ready = ready_line(executor)
            poll_until_status(executor_ready["ops"], "/readyz", 200)
            for peer in (requester_ready, executor_ready):
                peers = poll_peers_until(peer["ops"], lambda peers: peers["connected"])
                assert peers["peer_id"] == peer["peer_id"]
                assert peers["connected"] == 1
            poll_peers_until(requester_ready["ops"], lambda peers: peers["reports"])
            output = output_of(
                "node", "peers", "--node", "requester-data", cwd=tmp_path
            )
            (shown,) = [block.text for block in GUIDE if block.text.startswith("PEER ")]
            assert executor_ready["peer_id"] in output
            assert normalise_table(output) == normalise_table(shown)
            assert end(executor)[0] == 0
        assert end(requester)[0] == 0
    assert (
        tmp_path / "requester-data" / "identity.key"
    ).stat().st_mode & 0o777 == 0o600


def normalise_table(text):
    """Return a table of peers without its ids, ports, times and widths."""
    text = re.sub(r"[-+]?[\d.]+(?= ms)|(?<=/tcp/)\d+", "N", re.sub(PEER_ID, "ID", text))
    return [line.split() for line in text.splitlines()]


@pytest.mark.slow
def test_documented_relay_setup_reaches_peer(tmp_path):
    free = ["/ip4/127.0.0.1/tcp/0"]
    relay = write_config(tmp_path, "relay", listen=free)
    with running(*RUN, relay.name, "--json", cwd=tmp_path) as first:
        (relay_address,) = ready_line(first)["addresses"]
        behind = write_config(tmp_path, "laptop", relays=[relay_address])
        with running(*RUN, behind.name, "--json", cwd=tmp_path) as second:
            laptop = ready_line(second)
            circuit = f"{relay_address}/p2p-circuit/p2p/{laptop['peer_id']}"
            # With a slow disk, the relay may respond before the laptop is ready.
            assert laptop["addresses"] in ([], [circuit])
            peers = poll_peers_until(laptop["ops"], lambda peers: peers["addresses"])
            assert peers["addresses"] == [circuit]

            caller = write_config(
                tmp_path, "executor", listen=free, bootstrap=[circuit]
            )
            with running(*RUN, caller.name, "--json", cwd=tmp_path) as third:
                poll_until_status(ready_line(third)["ops"], "/readyz", 200)
                output = output_of(
                    "node", "peers", "--node", "executor-data", cwd=tmp_path
                )
                relay_id = relay_address.rpartition("/")[2]
                assert re.search(f"{laptop['peer_id']} +relay {relay_id} ", output)
                assert end(third)[0] == 0
            assert end(second)[0] == 0
        assert end(first)[0] == 0


def test_documented_relay_addresses_match():
    (address,) = settings("laptop")["relays"]

    assert address.startswith(settings("relay")["listen"][0] + "/p2p/")
    assert settings("relay")["relay_service"] is True


@pytest.mark.slow
def test_documented_observer_joins_guild(tmp_path):
    first = write_config(tmp_path, "requester", listen=["/ip4/127.0.0.1/tcp/0"])
    with running(*RUN, first.name, "--json", cwd=tmp_path) as requester:
        bootstrap = {"bootstrap": ready_line(requester)["addresses"]}
        (offers,) = [
            json.loads(block.text) for block in GUIDE if '"price_base"' in block.text
        ]
        second = write_config(tmp_path, "executor", **bootstrap, **offers)
        third = write_config(tmp_path, "observer", **bootstrap)
        with (
            running(*RUN, second.name, "--json", cwd=tmp_path) as executor,
            running(*RUN, third.name, "--json", cwd=tmp_path) as observer,
        ):
            for peer in (executor, observer):
                poll_until_status(ready_line(peer)["ops"], "/readyz", 200)
            [create] = [
                line.split()[1:]
                for block in GUIDE
                for line in block.text.splitlines()
                if "guild create" in line and "--max-members" in line
            ]
            output_of(*create, cwd=tmp_path)
            listed = poll_output(
                lambda: output_of(
                    "guild", "list", "--node", "observer-data", cwd=tmp_path
                ),
                "3 of 3",
            )
            assert re.search(r"guild-\w+ +open +observer +3 of 3 ", listed)
            for peer in (executor, observer):
                assert end(peer)[0] == 0
        assert end(requester)[0] == 0


def poll_output(run, part):
    """Poll `run` until its output contains `part`, and return that output."""
    deadline = time.monotonic() + WAIT_S
    while part not in (output := run()):
        assert time.monotonic() < deadline, output
    return output


def test_startup_output_matches_guide(tmp_path):
    (shown,) = [block.text for block in GUIDE if block.text.startswith("Peer id")]
    config = write_config(tmp_path, "requester", listen=["/ip4/127.0.0.1/tcp/0"])
    with running(*RUN, config.name, cwd=tmp_path) as requester:
        printed = "".join(requester.stdout.readline() for _ in shown.splitlines())

    def normalise(text):
        return re.sub(r"\d+(?=/p2p/|\n)", "N", re.sub(PEER_ID, "ID", text))

    assert normalise(printed) == normalise(shown)


def test_documented_bootstrap_address_matches_startup_output():
    (shown,) = [block.text for block in GUIDE if block.text.startswith("Peer id")]
    (address,) = settings("executor")["bootstrap"]

    assert f"Listening on    {address}\n" in shown
    assert address.startswith(settings("requester")["listen"][0])
