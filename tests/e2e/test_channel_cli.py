"""``zerostate channel`` and ``key`` against running nodes and a running chain."""

import json
import time
from contextlib import ExitStack, asynccontextmanager, contextmanager

import pytest
import trio

from architecture.repository import ROOT
from kit.closed_port import UNREACHABLE_ADDRESS
from kit.payment.chain_world import config
from kit.payment.cheap_key import seal_cheaply
from kit.processes.devchain import Client
from kit.processes.held_ports import held_ports
from kit.processes.nodes import (
    RUN,
    WAIT_S,
    end,
    poll_until_status,
    ready_line,
    running,
    zerostate,
)
from zerostate.cli.demo.plan import CONTRACT
from zerostate.evidence.channel import decode_state
from zerostate.evidence.ethereum import EthAddress
from zerostate.payment.chain.account import open_chain
from zerostate.payment.config import KEY_FILE, KEYSTORE_FILE, STORE_FILE
from zerostate.payment.contract import CosignedState
from zerostate.payment.devchain.__main__ import main as run_chain
from zerostate.payment.keys.key_file import load_plain, load_sealed
from zerostate.payment.keys.keystore import Passphrase
from zerostate.payment.store.payment_store import PaymentStore

pytestmark = pytest.mark.e2e

PASSPHRASE = "correct horse battery staple"
SHA256 = "examples/tasks/sha256.wasm"
WINDOW_S = 600
CHAIN = ("--port", "0", "--contract", CONTRACT)


class Network:
    """The payer alice, the executor bob and their chain, in one directory."""

    def __init__(self, directory):
        self.directory = directory
        self.chain = None
        (directory / "examples").symlink_to(ROOT / "examples")
        (directory / "input.txt").write_bytes(b"one two three\n")
        for name in ("alice", "bob"):
            (directory / f"{name}-data").mkdir(mode=0o700)
        passphrase = directory / "passphrase"
        passphrase.touch(mode=0o600)
        passphrase.write_text(PASSPHRASE + "\n")

    def save(self, name, **settings):
        local = {"ops_listen": "127.0.0.1:0", "otlp_endpoint": UNREACHABLE_ADDRESS}
        named = {"service_name": name, "data_dir": f"{name}-data"}
        path = self.directory / f"{name}.json"
        path.write_text(json.dumps(named | local | settings))
        return path.name

    def run(self, *args, node="alice"):
        """Run a command against a node; return its exit code, stdout and stderr."""
        result = zerostate(*args, cwd=self.directory, ZEROSTATE_NODE=f"{node}.json")
        assert PASSPHRASE not in "".join(result[1:])
        return result

    def run_json(self, *args, node="alice"):
        """Run a command that must succeed and return its JSON output."""
        code, output, errors = self.run(*args, "--json", node=node)
        assert code == 0, errors
        return json.loads(output)

    def run_task(self):
        """Run a task that alice pays bob for, and return its report."""
        report = self.run_json("task", "submit", SHA256, "--input", "input.txt")
        assert report["payment"]["verified"]
        return report

    def pay(self):
        """Run a paid task and return the channel id."""
        return self.run_task()["payment"]["channel_id"]

    def show(self, channel_id, node="alice"):
        return self.run_json("channel", "show", channel_id, node=node)

    def show_until(self, channel_id, phase, node):
        deadline = time.monotonic() + WAIT_S
        while time.monotonic() < deadline:
            channel = self.show(channel_id, node=node)
            if channel["phase"] == phase:
                return channel
            time.sleep(0.1)  # polls another process
        return pytest.fail(f"never {phase}: {channel}")

    @contextmanager
    def alice(self):
        with running(*RUN, "alice.json", "--json", cwd=self.directory) as process:
            facts = ready_line(process)
            yield facts
            code, _, errors = end(process)
            assert code == 0, errors

    @contextmanager
    def bob(self, known, **settings):
        works = {"bootstrap": known, "capabilities": ["wasm"]}
        bob = self.save("bob", **(works | self.paid | settings))
        with running(*RUN, bob, "--json", cwd=self.directory) as process:
            poll_until_status(ready_line(process)["ops"], "/readyz", 200)
            yield process
            process.kill()


@contextmanager
def chain_of(network):
    funded = [w for name in ("alice", "bob") for w in ("--fund", f"{name}-data")]
    args = (*CHAIN, "--db", "chain.db", *funded)
    with running(*args, cwd=network.directory, main=run_chain) as process:
        facts = ready_line(process)
        network.chain = Client(facts["url"])
        chain = {"url": facts["url"], "contract": facts["contract"]}
        network.paid = {
            "chain": chain | {"confirmations": 1, "poll_s": 0.1},
            "channel_window_s": WINDOW_S,
        }
        yield
        network.chain.close()


@pytest.fixture
def network(tmp_path):
    """Yield a network with a running chain and an encrypted key."""
    network = Network(tmp_path)
    # Alice restarts, so she needs a fixed address.
    with held_ports(1) as [port], chain_of(network):
        network.save(
            "alice",
            listen=[f"/ip4/127.0.0.1/tcp/{port}"],
            payment_passphrase_file="passphrase",
            **network.paid,
        )
        data_dir = tmp_path / "alice-data"
        key = load_plain(data_dir / KEY_FILE)
        assert network.run("key", "encrypt")[0] == 0
        passphrase = Passphrase(PASSPHRASE.encode(), "the test")
        seal_cheaply(data_dir / KEYSTORE_FILE, key, passphrase)
        yield network


def test_cooperative_close_then_unilateral_close(network):
    with network.alice() as alice, network.bob(alice["addresses"]) as bob:
        check_cooperative_close(network)
        check_unilateral_close(network, bob)


def check_cooperative_close(network):
    channel_id = network.pay()
    (listed,) = network.run_json("channel", "list", node="bob")["channels"]
    assert (listed["channel_id"], listed["role"]) == (channel_id, "payee")
    shown = network.show(channel_id)
    assert (shown["phase"], shown["funded"]) == ("open", True)
    assert shown["paid"] == listed["paid"] > 0

    code, output, errors = network.run("channel", "dispute", channel_id)
    assert (code, errors) == (0, "")
    assert "Nothing to dispute" in output

    args = ["channel", "withdraw", channel_id, "--to-payee", "3"]
    assert network.run_json(*args)["tx"]["gas_used"] > 0
    assert network.show(channel_id, node="bob")["withdrawn_payee"] == 3

    code, output, errors = network.run("channel", "close", channel_id)
    assert code == 0, errors
    assert "the channel is settled" in errors
    assert "Settled      cooperatively, for " in output
    of_alice = network.show(channel_id)["settlement"]
    of_bob = network.show_until(channel_id, "settled", node="bob")["settlement"]
    assert of_alice["tx_hash"] == of_bob["tx_hash"]
    assert of_alice["net"] == of_bob["net"] == shown["paid"]
    # The withdrawn amount was already paid out.
    assert of_bob["claimed"] == shown["paid"] - 3
    deposit = shown["deposit"]
    assert of_alice["claimed"] == deposit - shown["paid"]
    # Closing again returns the same settlement and sends no transaction.
    assert network.run_json("channel", "close", channel_id)["settlement"] == of_alice


def check_unilateral_close(network, bob):
    channel_id = network.pay()
    bob.kill()
    bob.wait(WAIT_S)
    code, output, errors = network.run("channel", "close", channel_id, "--force")
    assert code == 0, errors
    assert "Phase        disputed" in output
    assert "not settled yet: the node will settle it after" in errors
    paid = network.show(channel_id)["paid"]

    network.chain.ask("evm_increaseTime", WINDOW_S + 1)
    network.chain.ask("evm_mine")
    settlement = network.show_until(channel_id, "settled", "alice")["settlement"]
    assert not settlement["cooperative"]
    assert settlement["net"] == paid


LONGEST_POLL_S = 60
"""Chain polling interval, long enough for the test to dispute before the node does."""


@pytest.mark.slow
def test_dispute_command_challenges_stale_close(network):
    with ExitStack() as bobs:
        with network.alice() as alice:
            slow = network.paid["chain"] | {"poll_s": LONGEST_POLL_S}
            bobs.enter_context(network.bob(alice["addresses"], chain=slow))
            first, second = network.run_task(), network.run_task()
        channel_id, nonces = second["payment"]["channel_id"], [1, 2]
        assert [report["payment"]["nonce"] for report in (first, second)] == nonces
        # Alice's node is stopped, because it would correct the stale close itself.
        assert trio.run(close_by, network, first["task"]["id"], channel_id) == 1

        code, output, errors = network.run("channel", "dispute", channel_id, node="bob")
        assert (code, errors) == (0, "")
        assert "Nothing to dispute" not in output
        assert "0x" in output
        assert trio.run(nonce_on_chain, network, channel_id) == 2
        shown = network.show(channel_id, node="bob")
        assert (shown["phase"], shown["nonce"]) == ("disputed", 2)
        amounts = [report["payment"]["amount"] for report in (first, second)]
        assert shown["paid"] == sum(amounts)

        _, output, _ = network.run("channel", "dispute", channel_id, node="bob")
        assert "Nothing to dispute" in output


@asynccontextmanager
async def account_of_alice(network):
    """Open alice's chain account directly, bypassing her node."""
    sealed = network.directory / "alice-data" / KEYSTORE_FILE
    key = load_sealed(sealed, Passphrase(PASSPHRASE.encode(), "the test"))
    chain = network.paid["chain"]
    async with open_chain(
        config(chain["url"], network.directory / "journal"), key
    ) as account:
        await account.use_contract(EthAddress(chain["contract"]))
        yield account


async def close_by(network, task_id, channel_id):
    """Start a close with the state that paid `task_id`; return the on-chain nonce."""
    store = await PaymentStore.open(network.directory / "alice-data" / STORE_FILE)
    try:
        paid = await store.payment(task_id)
    finally:
        await store.close()
    state = CosignedState.of(decode_state(paid.state))
    async with account_of_alice(network) as account:
        await account.confirm(await account.start_close(channel_id, state))
        return (await account.channel(channel_id)).nonce


async def nonce_on_chain(network, channel_id):
    async with account_of_alice(network) as account:
        return (await account.channel(channel_id)).nonce


@pytest.mark.slow
def test_restored_store_syncs_state_from_counterparty(network):
    copies = ["key.json", "--channels", "channels.db"]
    data_dir = network.directory / "alice-data"
    with network.alice() as alice, network.bob(alice["addresses"]):
        channel_id = network.pay()
        code, _, errors = network.run("key", "backup", *copies)
        assert code == 3
        assert "another node is running in alice-data" in errors

    backup = network.run_json("key", "backup", *copies)
    assert backup["channels"]["count"] == 1
    with network.alice() as alice, network.bob(alice["addresses"]):
        assert network.pay() == channel_id
        newest = network.show(channel_id)

    code, _, errors = network.run("key", "restore", *copies)
    assert code == 2
    assert "newer than any backup" in errors
    for name in ("payments.db", "payment.keystore.json"):
        (data_dir / name).rename(network.directory / f"lost-{name}")
    assert network.run_json("key", "restore", *copies)["channels"]["count"] == 1

    with network.alice() as alice:
        before = network.show(channel_id)
        assert before["nonce"] == newest["nonce"] - 1
        with network.bob(alice["addresses"]):
            assert network.pay() == channel_id
            assert network.show(channel_id)["nonce"] == newest["nonce"] + 1
            assert network.show(channel_id)["paid"] > newest["paid"]


@pytest.mark.slow
def test_unfunded_channel_is_listed_and_closed(tmp_path):
    network = Network(tmp_path)
    network.paid = {}
    network.save("alice", listen=["/ip4/127.0.0.1/tcp/0"])
    with network.alice() as alice, network.bob(alice["addresses"]):
        assert network.run("channel", "list")[1] == "No channels.\n"
        channel_id = network.pay()
        code, output, _ = network.run("channel", "show", channel_id)
        assert code == 0
        assert "Phase      open (unfunded)" in output
        code, output, _ = network.run("channel", "close", channel_id)
        assert code == 0
        assert "Phase      settled (unfunded)" in output
        assert network.pay() != channel_id
