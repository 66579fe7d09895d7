"""Chain client against failing nodes, restarts and reorgs."""

import shutil
import subprocess
import sys
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
import trio

from kit.payment.chain_world import config
from kit.processes.devchain import Client
from kit.processes.held_ports import held_ports
from zerostate.clock import SystemClock
from zerostate.errors import (
    ChainError,
    ChainUnreachableError,
    InsufficientGasError,
    ReorganisedError,
    StoreLockedError,
)
from zerostate.evidence.ethereum import EthAddress, EthKey
from zerostate.payment.chain.account import open_chain
from zerostate.payment.devchain import serve_devchain
from zerostate.payment.devchain.chain import Genesis
from zerostate.units import Minor

KEY = EthKey(b"\x0c" * 32)
RECEIVER = EthAddress("0x" + "44" * 20)


@pytest.fixture
def port():
    with held_ports(1) as [port]:
        yield port


@contextmanager
def embedded_chain(db, port):
    server = serve_devchain(
        db,
        genesis=Genesis(balances={KEY.address: 10**18}),
        host="127.0.0.1",
        port=port,
        clock=SystemClock(),
    )
    thread = threading.Thread(target=server.run)
    thread.start()
    try:
        yield server.url
    finally:
        server.close()
        thread.join()


@contextmanager
def stub_server(status, body, *, silent=False):
    """Run a server that returns a fixed response, or hangs if `silent`."""
    ended = threading.Event()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            if silent:
                ended.wait(20)
                return
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *args):
            pass

    server = HTTPServer(("127.0.0.1", 0), Handler)
    thread = threading.Thread(target=server.serve_forever, args=(0.02,))
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_port}/key-of-mine"
    finally:
        ended.set()
        server.shutdown()
        thread.join()
        server.server_close()


async def connect(url, folder, **changes):
    async with open_chain(config(url, folder, **changes), KEY):
        pass


@pytest.mark.parametrize(
    ("status", "body"),
    [
        (500, b"oops"),
        (429, b"slow down"),
        (200, b"<html>"),
        (200, b""),
        (200, b"[]"),
        (200, b"{}"),
        (200, b'{"jsonrpc": "2.0", "id": 0, "result": "nonsense"}'),
    ],
)
async def test_invalid_rpc_response_raises_unreachable_without_leaking_url(
    tmp_path, status, body
):
    with stub_server(status, body) as url:
        with pytest.raises(ChainUnreachableError) as caught:
            await connect(url, tmp_path)

    assert "key-of-mine" not in str(caught.value)


async def test_connection_error_raises_unreachable(tmp_path, port):
    with pytest.raises(ChainUnreachableError, match="ConnectionError"):
        await connect(f"http://127.0.0.1:{port}", tmp_path)


async def test_request_timeout_raises_unreachable(tmp_path):
    with stub_server(200, b"", silent=True) as url:
        with trio.fail_after(10), pytest.raises(ChainUnreachableError):
            await connect(url, tmp_path, request_timeout_s=0.2)


async def test_permanent_rpc_error_raises_chain_error(tmp_path):
    body = b'{"jsonrpc": "2.0", "id": 0, "error": {"code": -1, "message": "banned"}}'
    with stub_server(200, body) as url:
        with pytest.raises(ChainError, match="banned") as caught:
            await connect(url, tmp_path)

    assert not isinstance(caught.value, ChainUnreachableError)


async def test_use_contract_rejects_other_bytecode(world):
    with pytest.raises(ChainError, match="is not the channel contract"):
        await world.payer.chain.use_contract(RECEIVER)
    with pytest.raises(ChainError, match="is not the channel contract"):
        await world.payer.chain.use_contract(world.tower.address)


async def test_channel_call_without_contract_fails(world, tmp_path):
    key = await trio.to_thread.run_sync(next, world.backend.keys)
    async with open_chain(config(world.backend.url, tmp_path / "new"), key) as chain:
        with pytest.raises(ChainError, match="no channel contract is set"):
            await chain.settle(world.terms(5).channel_id)


async def test_unfunded_account_cannot_send(world, tmp_path):
    terms = await world.open()
    poor = EthKey.generate()
    async with open_chain(config(world.backend.url, tmp_path / "poor"), poor) as chain:
        await chain.use_contract(terms.contract)
        with pytest.raises(InsufficientGasError):
            await chain.transfer(RECEIVER, Minor(1))
        await world.payer.done(world.close(world.payer, terms, 1, 0))


async def test_journal_lock_rejects_second_client(world, tmp_path):
    with pytest.raises(StoreLockedError):
        await connect(world.backend.url, tmp_path / "payer")


@pytest.mark.parametrize(("confirmations", "warnings"), [(127, 0), (128, 1)])
async def test_confirmations_above_127_warn_about_archive_node(
    embedded, tmp_path, caplog, confirmations, warnings
):
    await connect(embedded.url, tmp_path, confirmations=confirmations)

    assert caplog.text.count("chain.confirmations is 128") == warnings


async def test_deposit_is_visible_only_at_requested_depth(world, tmp_path):
    terms = await world.open(deposit=1000, payees=0)
    reader = world.tower.chain

    assert (await reader.channel(terms.channel_id, depth=2)).deposit_payer == 0
    await world.travel(1)
    assert (await reader.channel(terms.channel_id, depth=2)).deposit_payer == 1000


async def test_chain_rollback_is_detected_and_transactions_are_resent(tmp_path, port):
    db, saved = tmp_path / "chain.db", tmp_path / "saved.db"
    with embedded_chain(db, port) as url:
        async with open_chain(config(url, tmp_path / "peer"), KEY) as chain:
            first = await chain.transfer(RECEIVER, Minor(1))
            await chain.confirm(first)
    shutil.copy(db, saved)
    with embedded_chain(db, port) as url:
        async with open_chain(config(url, tmp_path / "peer"), KEY) as chain:
            await chain.use_contract(await deployed(chain))
            dropped = await chain.transfer(RECEIVER, Minor(2))
            block = (await chain.confirm(dropped)).block
            assert await chain.vanished() == ()
            assert (await chain.events()).until == block
    shutil.copy(saved, db)

    with embedded_chain(db, port) as url:
        # Mine a block first, or the replayed blocks could be identical to the dropped
        # ones.
        client = Client(url)
        client.ask("evm_mine")
        client.close()
        async with open_chain(config(url, tmp_path / "peer"), KEY) as chain:
            vanished = await chain.vanished()
            assert first not in vanished
            assert vanished[-1] == dropped
            assert (await chain.confirm(dropped)).succeeded
            await chain.use_contract((await chain.confirm(vanished[0])).contract)
            with pytest.raises(ReorganisedError, match="was replaced"):
                await chain.events(block)
            assert await chain.balance(RECEIVER) == 3


async def deployed(chain):
    receipt = await chain.confirm(await chain.deploy())
    assert receipt.contract is not None
    return receipt.contract


def test_importing_payment_does_not_import_web3():
    check = (
        "import sys, zerostate.payment, zerostate.payment.chain.account; "
        "assert not {'web3', 'eth', 'eth_abi', 'requests'} & set(sys.modules)"
    )

    subprocess.run([sys.executable, "-c", check], check=True, timeout=60)


async def test_gas_limit_of_close_allows_for_claims_after_its_estimate(world):
    first, second = await world.open(deposit=1000), await world.open(deposit=1001)
    without_credit = await world.payer.done(world.close(world.payer, first, 1, 300))

    # Both parties now have credit, which makes the estimate lower.
    tx_hash = await world.close(world.payer, second, 1, 300)

    sender = world.payer.chain._sender
    (sent,) = await sender.with_journal(sender._journal.family, tx_hash)
    assert sent.gas >= without_credit.gas_used
