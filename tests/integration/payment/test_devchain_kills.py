"""Durability of the development chain under repeated SIGKILL."""

import json
import random
import signal
import threading
from contextlib import closing
from http.client import HTTPException

import pytest

from kit.processes.devchain import Client, devchain, signed, write_genesis
from kit.processes.forked import ForkedProcess
from zerostate.evidence.ethereum import EthAddress, EthKey
from zerostate.payment.config import KEY_FILE
from zerostate.payment.contract import channel_contract
from zerostate.payment.devchain.__main__ import FUNDS_WEI, main
from zerostate.payment.keys.key_file import load_plain

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

KEY = EthKey(b"\x07" * 32)
RECEIVER = EthAddress("0x" + "12" * 20)
CHECKED_BLOCKS = 20


def send_until_killed(client, nonce, heads, rng, process):
    """Send transfers until the chain is killed at a random time; return the next nonce."""
    killer = threading.Timer(
        rng.uniform(0, 0.1), lambda: process.send_signal(signal.SIGKILL)
    )
    safe = nonce + rng.randrange(2, 8)
    try:
        while True:
            if nonce == safe:
                killer.start()
            client.transfer(KEY, nonce, RECEIVER)
            nonce += 1
            block = client.ask("eth_getBlockByNumber", "latest", False)
            heads[int(block["number"], 16)] = block["hash"]
    except (OSError, HTTPException):
        return nonce
    finally:
        if killer.is_alive():
            killer.join()


def check_all(client, nonce, heads, contract):
    """Assert that every acknowledged transfer survived, and return the next nonce."""
    # One more transfer may have been committed without a response.
    actual_nonce = client.number("eth_getTransactionCount", KEY.address, "latest")
    assert actual_nonce in {nonce, nonce + 1}
    assert client.number("eth_getBalance", RECEIVER, "latest") == actual_nonce - 1
    for number in sorted(heads)[-CHECKED_BLOCKS:]:
        block = client.ask("eth_getBlockByNumber", hex(number), False)
        assert block["hash"] == heads[number]
    code = client.ask("eth_getCode", contract, "latest")
    assert code == "0x" + channel_contract().runtime_bytecode.hex()
    return actual_nonce


def survive(tmp_path, kills, seed):
    rng = random.Random(seed)
    genesis = write_genesis(tmp_path / "genesis.json", {KEY.address: 10**20})
    db = tmp_path / "chain.db"
    with devchain(db, genesis) as (_, client):
        deploying = signed(
            KEY, 0, None, 0, data=channel_contract().bytecode, gas=3_000_000
        )
        tx_hash = client.ask("eth_sendRawTransaction", deploying)
        contract = client.ask("eth_getTransactionReceipt", tx_hash)["contractAddress"]
    nonce, heads = 1, {}
    for _ in range(kills):
        with devchain(db, genesis) as (process, client):
            nonce = check_all(client, nonce, heads, contract)
            nonce = send_until_killed(client, nonce, heads, rng, process)
    with devchain(db, genesis) as (_, client):
        check_all(client, nonce, heads, contract)
    return len(heads)


def test_acknowledged_blocks_survive_sigkill(tmp_path):
    assert survive(tmp_path, kills=4, seed=5) > 0


@pytest.mark.slow
def test_acknowledged_blocks_survive_many_sigkills(tmp_path, seed):
    assert survive(tmp_path, kills=40, seed=seed) > 40


def test_process_rejects_second_instance_and_exits_on_sigterm(tmp_path):
    genesis = write_genesis(tmp_path / "genesis.json", {KEY.address: 10**18})
    with devchain(tmp_path / "chain.db", genesis) as (process, client):
        assert client.number("eth_chainId") == 31337
        with pytest.raises(ValueError, match="Expecting value"):  # no ready line
            with devchain(tmp_path / "chain.db", genesis) as _:
                pass
        client.close()
        process.send_signal(signal.SIGTERM)
        assert process.wait(10) == 0


def test_fund_creates_the_data_directory_of_a_new_node(tmp_path):
    data_dir = tmp_path / "alice-data"

    with ForkedProcess(main, "--db", tmp_path / "db", "--fund", data_dir) as process:
        with closing(Client(json.loads(process.stdout.readline())["url"])) as client:
            account = load_plain(data_dir / KEY_FILE).address
            assert client.number("eth_getBalance", account, "latest") == FUNDS_WEI
    assert (data_dir / ".gitignore").exists()
