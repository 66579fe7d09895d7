"""A paid job that uses up its deposits many times, through restarts and a chain outage."""

import json
import os
import socket
import time
from contextlib import ExitStack
from urllib.parse import urlsplit

import pytest
from prometheus_client.parser import text_string_to_metric_families

from kit.node.job_network import WORD_COUNT
from kit.processes.devchain import Client
from kit.processes.forked import ForkedProcess
from kit.processes.nodes import RUN, http_get, ready_line, zerostate
from kit.processes.stack import StackProcess
from zerostate.cli import entry_point
from zerostate.evidence.ethereum import keccak256
from zerostate.payment.devchain.__main__ import main as devchain_main

CONTRACT = "0x" + "c0" * 20
REQUESTER, EXECUTORS = "alice", ("bob", "carol")
PEERS = (REQUESTER, *EXECUTORS)

PRICE = 1_000
"""The price of every task, so that the total is known beforehand."""

TASKS = 5_000

DEPOSIT = 45 * PRICE + PRICE // 2
"""Used up by 45 tasks, with a remainder that the close must return."""

POLL_S = 0.5

STALL_S = 180.0
"""Longest time without progress."""


def wait_until(condition, what, timeout_s=STALL_S):
    deadline_s = time.monotonic() + timeout_s
    while not (result := condition()):
        assert time.monotonic() < deadline_s, f"timed out waiting for {what}"
        time.sleep(POLL_S)  # another process cannot use a fake clock
    return result


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


class PaidNetwork:
    """A stack, a chain and three peers. Each keeps its port across restarts."""

    def __init__(self, directory, exits):
        self.directory, self._exits = directory, exits
        self.processes, self.ready = {}, {}
        self.stack = exits.enter_context(StackProcess(directory / "stack"))
        self.chain_url = "http://127.0.0.1:0"
        self.start_chain()
        executor = {"capabilities": ["wasm"], "workers": 2, "worker_nice": 0}
        for name in EXECUTORS:
            self._configure(name, **executor)
            self.start(name)
        bootstrap = [self.ready[name]["addresses"][0] for name in EXECUTORS]
        self._configure(REQUESTER, bootstrap=bootstrap, channel_deposit=DEPOSIT)
        self.start(REQUESTER)

    def _configure(self, name, **settings):
        chain = {"url": self.chain_url, "contract": CONTRACT, "confirmations": 1}
        config = {
            "service_name": name,
            "data_dir": name,
            "listen": [f"/ip4/127.0.0.1/tcp/{free_port()}"],
            "ops_listen": "127.0.0.1:0",
            "otlp_endpoint": self.stack.ready["otlp_http"],
            "chain": chain,
        }
        (self.directory / f"{name}.json").write_text(json.dumps(config | settings))

    def launch(self, name, main, *words):
        """Start a process whose stderr is appended to ``NAME.log``."""
        with (self.directory / f"{name}.log").open("ab") as log:
            process = ForkedProcess(main, *words, cwd=self.directory, stderr=log)
        self.processes[name] = self._exits.enter_context(process)
        return process

    def start_chain(self):
        funded = [word for name in PEERS for word in ("--fund", name)]
        port = str(urlsplit(self.chain_url).port)
        words = ("--db", "chain.db", "--contract", CONTRACT, "--port", port, *funded)
        self.chain_url = ready_line(self.launch("chain", devchain_main, *words))["url"]

    def start(self, name):
        process = self.launch(name, entry_point, *RUN, f"{name}.json", "--json")
        self.ready[name] = ready_line(process)

    def kill(self, name):
        self.processes[name].kill()
        self.processes[name].wait(STALL_S)

    def log(self, name):
        return (self.directory / f"{name}.log").read_text()

    def command(self, name, *words):
        code, output, errors = zerostate(
            *words, "--node", name, "--json", cwd=self.directory
        )
        assert code == 0, errors
        return json.loads(output)

    def channels(self, name):
        return self.command(name, "channel", "list")["channels"]

    def balance(self, name):
        return self.command(name, "channel", "balance")

    def metrics(self, name):
        text = http_get(self.ready[name]["ops"], "/metrics")[1].text
        return {
            (sample.name.removeprefix("zerostate_payment_"), *sample.labels.values()): (
                sample.value
            )
            for family in text_string_to_metric_families(text)
            for sample in family.samples
        }

    def ask_chain(self, method, *params):
        client = Client(self.chain_url)
        try:
            return client.ask(method, *params)
        finally:
            client.close()

    def wei(self, address):
        return int(self.ask_chain("eth_getBalance", address, "latest"), 16)

    def events(self, signature):
        """Return the indexed and the other words of the contract's events of one type."""
        topic = "0x" + keccak256(signature.encode()).hex()
        query = {"address": CONTRACT, "fromBlock": "0x0", "toBlock": "latest"}
        return [
            (
                log["topics"][1:],
                [
                    int(log["data"][at : at + 64], 16)
                    for at in range(2, len(log["data"]), 64)
                ],
            )
            for log in self.ask_chain("eth_getLogs", query)
            if log["topics"][0] == topic
        ]


def run_job_through_faults(network):
    """Run a job while each peer restarts and the chain fails; return its summary."""
    inputs, outputs = network.directory / "in", network.directory / "out"
    inputs.mkdir()
    for n in range(TASKS):
        (inputs / f"{n:04}").write_text(f"input {n}\n")
    price = {"base": PRICE, "per_gigafuel": 0}
    (network.directory / "price.json").write_text(json.dumps({"price": price}))
    job = network.launch(
        "job",
        entry_point,
        *("task", "map", WORD_COUNT, inputs, "--output-dir", outputs),
        *("--manifest", "price.json", "--node", REQUESTER, "--json"),
    )

    def completed():
        return len(os.listdir(outputs)) if outputs.exists() else 0  # noqa: PTH208  # far faster

    def reach(sixths):
        """Wait until that many sixths of the job are done, for as long as it progresses."""
        while (count := completed()) < TASKS * sixths // 6:
            wait_until(
                lambda: job.poll() is not None or completed() > count,  # called at once
                f"more than {count} outputs",
            )
            assert job.poll() in {None, 0}, network.log("job")
            time.sleep(POLL_S)

    for sixths, name in enumerate(PEERS, start=1):
        reach(sixths)
        network.kill(name)
        network.start(name)
    reach(4)
    network.kill("chain")

    def waits_for_chain():
        reasons = network.command(REQUESTER, "task", "list")["waiting"]
        return any("the chain is unreachable" in reason for reason in reasons)

    wait_until(waits_for_chain, "the deposits to run out during the outage")
    network.start_chain()
    reach(6)
    wait_until(lambda: job.poll() is not None, "the end of the job")
    assert job.returncode == 0, network.log("job")
    return json.loads(job.communicate(STALL_S)[0])


def unsettled(network, name):
    return [each for each in network.channels(name) if each["phase"] != "settled"]


def assert_metrics_match_command(network, name):
    balance = network.balance(name)
    expected = {
        ("balance_wei",): float(balance["balance"]),
        ("locked_wei",): balance["locked"],
        ("redeemable_wei",): balance["redeemable"],
        ("balance_low",): 0,
    }
    for peer in balance["peers"]:
        expected["paid_wei", peer["peer_id"]] = peer["paid"]
        expected["earned_wei", peer["peer_id"]] = peer["earned"]
    wait_until(
        lambda: expected.items() <= network.metrics(name).items(), f"{expected}", 30
    )


def assert_page_shows(network, paid):
    """Assert that the Network page has the amounts that the requester has `paid`."""
    shown = network.stack.get("/api/zs/network/payments", since="2h")
    amounts = {p["peerId"]: (int(p["paid"]), int(p["earned"])) for p in shown["peers"]}
    requester = {network.ready[REQUESTER]["peer_id"]: (sum(paid.values()), 0)}
    assert amounts == requester | {peer: (0, amount) for peer, amount in paid.items()}
    assert not shown["estimated"]
    assert not shown["partial"]


def earnings_on_chain(network):
    """Return the settled amount of each payee's address, and each channel's deposit."""
    opened = network.events("Opened(bytes32,address,address,uint256,uint64)")
    payees = {topics[0]: "0x" + topics[2][-40:] for topics, _ in opened}
    earned = dict.fromkeys(payees.values(), 0)
    settled = network.events("Settled(bytes32,uint64,int256,uint256,uint256,bool)")
    for (channel_id,), (_nonce, _net, _to_payer, to_payee, is_cooperative) in settled:
        assert is_cooperative
        earned[payees[channel_id]] += to_payee
    return earned, [words[0] for _, words in opened]


@pytest.mark.slow
@pytest.mark.timeout(3600)
def test_paid_job_survives_restarts_and_chain_outage(tmp_path):
    with ExitStack() as exits:
        network = PaidNetwork(tmp_path, exits)

        summary = run_job_through_faults(network)

        assert (summary["completed"], summary["cost"]) == (TASKS, TASKS * PRICE)
        wait_until(
            lambda: network.balance(REQUESTER)["paid"] >= TASKS * PRICE,
            "the deferred payments",
        )
        wait_until(
            lambda: (
                all(len(unsettled(network, name)) == 1 for name in EXECUTORS)
                and len(unsettled(network, REQUESTER)) == len(EXECUTORS)
            ),
            "the used-up channels to settle",
        )
        balances = {name: network.balance(name) for name in PEERS}
        assert balances[REQUESTER]["locked"] == len(EXECUTORS) * DEPOSIT
        assert network.wei(CONTRACT) == sum(
            each["redeemable"] + each["claimable"] for each in balances.values()
        )
        for name in PEERS:
            assert_metrics_match_command(network, name)

        network.command(REQUESTER, "channel", "close", "--all")

        wait_until(lambda: network.wei(CONTRACT) == 0, "the last claims")
        wait_until(
            lambda: not any(unsettled(network, name) for name in PEERS),
            "the last settlements",
        )
        earned, deposits = earnings_on_chain(network)
        assert set(deposits) == {DEPOSIT}
        assert len(deposits) - len(EXECUTORS) >= 100
        assert sum(earned.values()) == TASKS * PRICE
        balances = {name: network.balance(name) for name in PEERS}
        paid = {each["peer_id"]: each["paid"] for each in balances[REQUESTER]["peers"]}
        for name in EXECUTORS:
            amount = earned[balances[name]["address"]]
            assert amount == balances[name]["earned"] > 0
            assert amount == paid[network.ready[name]["peer_id"]]
        assert_page_shows(network, paid)
        for name, balance in balances.items():
            assert balance["balance"] == network.wei(balance["address"])
            assert (balance["locked"], balance["debts"]) == (0, 0)
            assert_metrics_match_command(network, name)
            assert "disput" not in network.log(name)
