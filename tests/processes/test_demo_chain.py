"""The demo's chain process, with prefunded accounts and a deployed contract."""

import asyncio
import os
import secrets

import pytest
import trio

from kit.processes.held_ports import held_ports
from zerostate._base.failures import ReportedError
from zerostate.cli.demo.fork_server import run_fork_server
from zerostate.cli.demo.plan import CHAIN_PROGRAM, WINDOW_S, chain_settings, chain_spec
from zerostate.cli.demo.processes import Supervisor
from zerostate.evidence.channel import ChannelTerms
from zerostate.ids import PeerId
from zerostate.payment.chain import ChannelStatus
from zerostate.payment.chain.account import defer_chain
from zerostate.payment.chain.config import chain_config, chain_id
from zerostate.payment.config import KEY_FILE
from zerostate.payment.contract import peer_hash
from zerostate.payment.devchain.__main__ import FUNDS_WEI
from zerostate.payment.keys.key_file import load_or_create_key
from zerostate.units import Minor

PAYEE = PeerId("12D3KooWPayee")


def supervised(scenario):
    """Run `scenario(supervisor)`, then stop all processes."""

    async def run(forks):
        supervisor = Supervisor(forks)
        try:
            return await scenario(supervisor)
        finally:
            await supervisor.stop()

    with run_fork_server([CHAIN_PROGRAM], dict(os.environ)) as forks:
        return asyncio.run(run(forks))


def peer_dirs(tmp_path):
    dirs = [tmp_path / name for name in ("payer", "payee")]
    for directory in dirs:
        directory.mkdir()
    return dirs


def test_generated_settings_can_open_channel_immediately(tmp_path):
    payer, payee = peer_dirs(tmp_path)
    # The payer's key already exists; the chain process creates the payee's.
    early = load_or_create_key(payer / KEY_FILE)

    async def open_channel(port):
        settings = chain_settings(port)["chain"]
        config, key = (
            chain_config(settings, payer),
            load_or_create_key(payer / KEY_FILE),
        )
        assert key.address == early.address
        other = load_or_create_key(payee / KEY_FILE)
        number = chain_id(settings)
        async with defer_chain(config, key, chain_id=number) as chain:
            for address in (key.address, other.address):
                assert await chain.balance(address) == FUNDS_WEI
            terms = ChannelTerms(
                chain_id=number,
                contract=chain.contract,
                payer=PeerId("12D3KooWPayer"),
                payer_address=key.address,
                payer_binding=b"",
                payee=PAYEE,
                deposit=Minor(10**9),
                salt=secrets.token_bytes(32),
            )
            sent = await chain.open_channel(
                terms.channel_id,
                payee=other.address,
                payee_peer_hash=peer_hash(PAYEE),
                deposit=terms.deposit,
                salt=terms.salt,
                window_s=WINDOW_S,
            )
            await chain.confirm(sent)
            return await chain.channel(terms.channel_id)

    async def scenario(supervisor):
        process = await supervisor.start(chain_spec(tmp_path, port, [payer, payee]))
        assert process.ready["url"] == f"http://127.0.0.1:{port}"
        return await asyncio.to_thread(trio.run, open_channel, port)

    with held_ports(1) as [port]:
        channel = supervised(scenario)

    assert channel.status is ChannelStatus.OPEN
    assert channel.deposit_payer == 10**9
    assert channel.window_s == WINDOW_S


def test_port_conflict_is_reported_as_port_in_use(tmp_path):
    async def scenario(supervisor):
        server = await asyncio.start_server(lambda *_: None, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        async with server:
            await supervisor.start(chain_spec(tmp_path, port, []))

    with pytest.raises(ReportedError) as caught:
        supervised(scenario)
    assert caught.value.reported.code == "port_in_use"
