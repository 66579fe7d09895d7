"""``zerostate guild`` against running nodes, following docs/network/peers.md."""

import json
import re
import signal
import time

import pytest

from architecture.markdown import blocks
from architecture.repository import ROOT
from kit.closed_port import UNREACHABLE_ADDRESS
from kit.processes.nodes import (
    RUN,
    WAIT_S,
    end,
    http_get,
    poll_until_status,
    ready_line,
    running,
    zerostate,
)

pytestmark = pytest.mark.e2e

GUILD_ID = "guild-[0-9a-f]{32}"
OPS = "ops.json"


def settings_of_executor():
    """Return the executor's settings, merged from the blocks of the guide."""
    shown = [
        json.loads(block.text)
        for block in blocks(ROOT / "docs" / "network" / "peers.md")
        if block.language == "json"
    ]
    (executor,) = [
        config for config in shown if config.get("service_name") == "executor"
    ]
    (added,) = [config for config in shown if "price_base" in config]
    return executor | added


def write_config(directory, **settings):
    path = directory / f"{settings['service_name']}.json"
    local = {"ops_listen": "127.0.0.1:0", "otlp_endpoint": UNREACHABLE_ADDRESS}
    path.write_text(json.dumps(settings | local))
    return path


def guild(*args, cwd, **environment):
    """Run ``zerostate guild``; return exit code, output and errors."""
    return zerostate("guild", *args, cwd=cwd, **environment)


def as_json(*args, cwd):
    code, output, errors = guild(*args, "--json", cwd=cwd)
    assert code == 0, errors
    return json.loads(output)


@pytest.fixture(scope="module")
def peers(tmp_path_factory):
    """Run both peers as documented, and yield their working directory."""
    directory = tmp_path_factory.mktemp("guilds")
    requester = write_config(
        directory, service_name="requester", data_dir="requester-data"
    )
    with running(*RUN, requester.name, "--json", cwd=directory) as first:
        requester_info = ready_line(first)
        addresses = requester_info["addresses"]
        executor = write_config(
            directory, **(settings_of_executor() | {"bootstrap": addresses})
        )
        with running(*RUN, executor.name, "--json", cwd=directory) as second:
            executor_info = ready_line(second)
            poll_until_status(executor_info["ops"], "/readyz", 200)
            (directory / OPS).write_text(
                json.dumps(
                    {
                        "requester": requester_info["ops"],
                        "executor": executor_info["ops"],
                    }
                )
            )
            yield directory
            assert end(second)[0] == 0
        assert end(first)[0] == 0


def create(peers, *args):
    code, output, errors = guild(
        "create", "--wants", "wasm", "--ttl", "3600", *args, cwd=peers
    )
    assert code == 0, errors
    return re.search(GUILD_ID, output)[0], output


def test_documented_create_list_show_and_leave(peers):
    guild_id, created = create(peers, "--node", "requester-data")
    assert "2 of 2" in created
    code, listed, _ = guild("list", "--node", "executor.json", cwd=peers)
    assert code == 0
    (shown,) = [
        block.text
        for block in blocks(ROOT / "docs" / "network" / "peers.md")
        if block.text.startswith("GUILD ")
    ]
    assert re.sub(GUILD_ID, "ID", listed) == re.sub(GUILD_ID, "ID", shown)
    code, details, _ = guild(
        "show", guild_id, cwd=peers, ZEROSTATE_NODE="executor-data"
    )
    assert code == 0
    assert re.search(r"executor +wasm, seed-2 +500 \+ 200000/gigafuel", details)

    code, left, errors = guild(
        "leave", guild_id, cwd=peers, ZEROSTATE_NODE="executor-data"
    )
    assert (code, left, errors) == (0, f"left {guild_id}\n", "")
    requester_info = as_json("show", guild_id, "--node", "requester-data", cwd=peers)
    assert (requester_info["state"], len(requester_info["members"])) == ("open", 1)
    executor_info = as_json(
        "show", guild_id, "--node", "executor-data/control.sock", cwd=peers
    )
    assert (executor_info["state"], executor_info["end_reason"]) == ("ended", "left")


@pytest.mark.slow
def test_leave_by_creator_dissolves_guild(peers):
    guild_id, _ = create(peers, "--node", "requester-data")
    result = as_json("leave", guild_id, "--node", "requester-data", cwd=peers)

    assert result == {"guild_id": guild_id, "done": "dissolved", "untold": None}
    guilds = as_json("list", "--node", "requester-data", cwd=peers)["guilds"]
    ends = {guild["guild_id"]: guild["end_reason"] for guild in guilds}
    assert ends[guild_id] == "dissolved"


def guild_counts(url):
    """Return a node's guild count from /health and from /metrics."""
    (metric,) = re.findall(
        r"^zerostate_guild_guilds (\S+)$",
        http_get(url, "/metrics")[1].text,
        re.MULTILINE,
    )
    return http_get(url, "/health")[1].json()["guilds"]["count"], float(metric)


def count_open(*args, cwd):
    guilds = as_json("list", *args, cwd=cwd)["guilds"]
    return sum(guild["state"] == "open" for guild in guilds)


def wait_for_guild_count(url, expected):
    deadline = time.monotonic() + WAIT_S
    while (counts := guild_counts(url)) != (expected, expected):
        assert time.monotonic() < deadline, f"{counts}, not {expected}"
        time.sleep(0.05)  # polls another process


def test_guild_count_excludes_left_guilds(peers):
    ops = json.loads((peers / OPS).read_text())
    before = {name: count_open("--node", f"{name}-data", cwd=peers) for name in ops}
    guild_id, _ = create(peers, "--node", "requester-data")
    for name, url in ops.items():
        wait_for_guild_count(url, before[name] + 1)

    as_json("leave", guild_id, "--node", "executor-data", cwd=peers)
    wait_for_guild_count(ops["executor"], before["executor"])
    wait_for_guild_count(ops["requester"], before["requester"] + 1)
    as_json("leave", guild_id, "--node", "requester-data", cwd=peers)
    wait_for_guild_count(ops["requester"], before["requester"])


UNKNOWN = "guild-" + "0" * 32


@pytest.mark.parametrize(
    ("args", "code", "message"),
    [
        (["show", UNKNOWN], "guild_not_found", f"guild {UNKNOWN} not found"),
        (["leave", UNKNOWN], "guild_not_found", f"guild {UNKNOWN} not found"),
        (["show", "mine"], "invalid_query", "guild_id: not a guild id: 'mine'"),
        (
            ["create", "--wants", "x" * 65],
            "invalid_query",
            "is not a name of 1 to 64 characters",
        ),
        (
            ["create", "--wants", "wasm", "--members", "1000000"],
            "invalid_query",
            "members must be < 50 (the default size limit",
        ),
        (
            ["create", "--wants", "wasm", "--ttl", "-1"],
            "invalid_query",
            "ttl_s: must be > 0",
        ),
    ],
)
def test_invalid_request_exits_2(peers, args, code, message):
    exit_code, output, errors = guild(
        *args, "--node", "requester-data", "--json", cwd=peers
    )

    assert exit_code == 2
    assert json.loads(output)["error"]["code"] == code
    assert message in json.loads(output)["error"]["message"]
    assert errors.startswith("error: ")


def test_create_with_too_few_members_exits_1(peers):
    args = ["create", "--wants", "gpu", "--wait", "0.2", "--node", "requester-data"]
    code, _, errors = guild(*args, cwd=peers)

    assert code == 1
    assert re.search(
        r"0 of 1 members joined .*; 1 peer connected$", errors, re.MULTILINE
    )
    assert "hint: run 'zerostate node peers'" in errors


def test_leave_of_ended_guild_is_rejected(peers):
    guild_id, _ = create(peers, "--node", "requester-data")
    as_json("leave", guild_id, "--node", "requester-data", cwd=peers)
    code, _, errors = guild("leave", guild_id, "--node", "requester-data", cwd=peers)

    assert code == 2
    assert f"{guild_id} has already ended: dissolved" in errors


def test_killed_node_is_reported_as_not_running(tmp_path):
    config = write_config(
        tmp_path, service_name="requester", data_dir="requester-data", listen=[]
    )
    with running(*RUN, config.name, "--json", cwd=tmp_path) as requester:
        ready_line(requester)
        requester.send_signal(signal.SIGKILL)
        requester.wait(WAIT_S)
    code, _, errors = guild("list", "--node", "requester-data", cwd=tmp_path)

    assert code == 3
    assert "cannot connect to the node at requester-data/control.sock" in errors
    assert "hint: start the node with 'zerostate node run" in errors
