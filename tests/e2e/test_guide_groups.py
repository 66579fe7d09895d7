"""The commands of docs/network/groups.md, from empty directories to a first paid job."""

import json
import re
import shlex
from contextlib import ExitStack, closing

import pytest

from architecture.markdown import blocks
from architecture.repository import ROOT
from kit.processes.devchain import Client
from kit.processes.held_ports import held_ports
from kit.processes.nodes import ready_line, running, zerostate
from zerostate.payment.devchain.__main__ import FUNDS_WEI, main

pytestmark = pytest.mark.e2e

ENVIRONMENT = {"OTEL_TRACES_EXPORTER": "none"}


def documented_commands(owner_port, chain_port):
    guide = blocks(ROOT / "docs" / "network" / "groups.md")
    (text,) = (block.text for block in guide if "devchain" in block.text)
    ports = {"4101": str(owner_port), "8545": str(chain_port)}
    text = re.sub(r"\b(4101|8545)\b", lambda port: ports[port[0]], text)
    return [shlex.split(line) for line in text.replace("\\\n", "").splitlines()]


def test_documented_commands_lead_to_a_paid_job(tmp_path_factory, monkeypatch):
    directory = tmp_path_factory.mktemp("g")
    for name in ("examples", "README.md", "CONTRIBUTING.md"):
        (directory / name).symlink_to(ROOT / name)
    monkeypatch.setenv("OTEL_TRACES_EXPORTER", "none")
    printed = {}

    def run(*words):
        code, output, errors = zerostate(*words, cwd=directory, **ENVIRONMENT)
        assert code == 0, errors
        return output

    with held_ports(2) as ports, ExitStack() as stack:
        commands = documented_commands(*ports)
        for command in commands:
            match command:
                case ["python", "-m", _, *words]:
                    chain = running(*words, cwd=directory, main=main)
                    url = ready_line(stack.enter_context(chain))["url"]
                case ["zerostate", "node", "run", *_]:
                    node = running(*command[1:], "--json", cwd=directory)
                    ready_line(stack.enter_context(node))
                case ["zerostate", "node", "join", _, *words]:
                    printed["join"] = run("node", "join", printed["invite"], *words)
                case _:
                    printed[command[2]] = run(*command[1:])

        members = json.loads(run("node", "members", "--node", "owner", "--json"))
        listed = json.loads(run("channel", "list", "--node", "member", "--json"))
        (account,) = re.findall(r"Account +(0x\w+)", printed["join"])
        (contract,) = re.findall(r"contract (0x\w+)", printed["join"])
        rpc = stack.enter_context(closing(Client(url)))
        balance, locked = (
            rpc.number("eth_getBalance", each, "latest") for each in (account, contract)
        )

    for node in ("owner", "member"):
        assert sum(["--node", node] in pairs(command) for command in commands) == 3
    assert members["invites"] == []  # its one use is spent
    assert len(list((directory / "counts").glob("*.md"))) == 2
    (channel,) = listed["channels"]
    assert f"total cost {channel['paid']:,}" in printed["map"]
    assert 0 < channel["paid"] <= locked < FUNDS_WEI - balance < FUNDS_WEI


def pairs(words):
    return [words[at : at + 2] for at in range(len(words))]
