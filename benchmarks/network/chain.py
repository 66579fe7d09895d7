"""Gas cost and confirmation time of each operation of the channel contract.

    python -m benchmarks.network.chain [--url http://127.0.0.1:8545]

Takes about 20 s, half of it for one challenge window. The embedded chain runs in a separate
process; `--url` selects another node, on which anvil's first account must be funded. Time
is measured from the call to the first confirmation, and includes the node's processing.
"""

import argparse
import json
import secrets
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import trio

from zerostate.errors import TransactionRevertedError
from zerostate.evidence.channel import ChannelTerms, state_digest
from zerostate.evidence.channel_update import ChannelUpdate, payment_hash
from zerostate.evidence.ethereum import EthKey
from zerostate.ids import PeerId
from zerostate.payment.chain import Chain, ChainConfig, TxHash
from zerostate.payment.chain.account import open_chain
from zerostate.payment.contract import (
    CosignedState,
    FinalState,
    Withdrawal,
    channel_contract,
    close_digest,
    peer_hash,
    withdrawal_digest,
)
from zerostate.units import Minor

ANVIL_KEY = EthKey(
    bytes.fromhex("ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80")
)
"""Anvil's well-known first account."""

FUNDS = Minor(10**18)
WINDOW_S = 10
PAYEE_PEER = PeerId("payee")


@dataclass
class Channel:
    """A channel's terms and the signing keys of both parties."""

    terms: ChannelTerms
    keys: tuple[EthKey, EthKey]

    def state(self, nonce: int, net: int) -> CosignedState:
        update = ChannelUpdate(nonce, Minor(net))
        first, second = self.sign_by_both(state_digest(self.terms, update))
        return CosignedState(nonce, Minor(net), payment_hash(update), first, second)

    def final(self, nonce: int, net: int) -> tuple[FinalState, dict[str, bytes]]:
        final = FinalState(nonce, Minor(net))
        return final, self.signature_arguments(close_digest(*self.domain(), final))

    def withdrawal(self, nonce: int, paid: int) -> tuple[Withdrawal, dict[str, bytes]]:
        withdrawal = Withdrawal(nonce, Minor(paid), Minor(0), Minor(paid))
        return withdrawal, self.signature_arguments(
            withdrawal_digest(*self.domain(), withdrawal)
        )

    def domain(self):
        return self.terms.chain_id, self.terms.contract, self.terms.channel_id

    def sign_by_both(self, digest: bytes) -> tuple[bytes, bytes]:
        first, second = (key.sign(digest).signature for key in self.keys)
        return first, second

    def signature_arguments(self, digest: bytes) -> dict[str, bytes]:
        first, second = self.sign_by_both(digest)
        return {"payer_signature": first, "payee_signature": second}


async def measure_transaction(name: str, chain: Chain, submission: Awaitable[TxHash]):
    """Print the gas and time of a transaction; return its receipt."""
    start = time.perf_counter()
    receipt = await chain.confirm(await submission)
    took_ms = (time.perf_counter() - start) * 1e3
    print(f"{name:44s} {receipt.gas_used:10,d} {took_ms:9.0f} ms")
    return receipt


async def run(url: str, funder: EthKey, folder: Path) -> None:
    keys = [EthKey(secrets.token_bytes(32)) for _ in range(3)]
    async with AsyncExitStack() as stack:
        start = time.perf_counter()
        chains = [
            await stack.enter_async_context(connect(url, folder / str(n), key))
            for n, key in enumerate([funder, *keys])
        ]
        took_ms = (time.perf_counter() - start) * 1e3
        print(f"load web3 and open four chains: {took_ms:.0f} ms")
        bank, payer, payee, tower = chains
        for key in keys:
            await bank.confirm(await bank.transfer(key.address, FUNDS))
        print(f"contract: {len(channel_contract().runtime_bytecode):,} bytes of code\n")
        print(f"{'operation':44s} {'gas':>10s} {'confirmed':>12s}")
        deployed = await measure_transaction("deploy", tower, tower.deploy())
        for chain in (payer, payee, tower):
            await chain.use_contract(deployed.contract)
        await operations(payer, payee, tower, (keys[0], keys[1]))


async def operations(
    payer: Chain, payee: Chain, tower: Chain, keys: tuple[EthKey, EthKey]
) -> None:
    """Measure a channel's lifecycle, with one channel for each way of closing it."""
    channel = await open_measured_channel(payer, payee, keys, "open")
    cid = channel.terms.channel_id
    await measure_transaction(
        "deposit", payee, payee.deposit(cid, Minor(100), total=Minor(100))
    )
    withdrawal, signatures = channel.withdrawal(5, 200)
    await measure_transaction(
        "partial withdrawal", tower, tower.withdraw(cid, withdrawal, **signatures)
    )
    await measure_transaction(
        "start close, with a signed state",
        payer,
        payer.start_close(cid, channel.state(6, 210)),
    )
    await measure_transaction(
        "challenge", tower, tower.challenge(cid, channel.state(9, 400))
    )
    tx_hash = await settle_after_window(tower, channel)
    print(f"{'settle':44s} {(await tower.confirm(tx_hash)).gas_used:10,d}")
    await measure_transaction("claim", payee, payee.claim())

    channel = await open_measured_channel(payer, payee, keys, "open another")
    cid = channel.terms.channel_id
    final, signatures = channel.final(3, 300)
    await measure_transaction(
        "cooperative close", payee, payee.close(cid, final, **signatures)
    )

    channel = await open_measured_channel(payer, payee, keys, "open a third")
    cid = channel.terms.channel_id
    await measure_transaction(
        "start close, no payments",
        payer,
        payer.start_close(cid, CosignedState.known(0)),
    )


async def settle_after_window(chain: Chain, channel: Channel) -> TxHash:
    cid = channel.terms.channel_id
    deadline_s = (await chain.channel(cid)).deadline_s
    await trio.sleep(max(0, deadline_s - time.time()))
    while True:
        try:
            return await chain.settle(cid)
        except TransactionRevertedError as exc:
            if exc.reason != "window open":
                raise
            # A node that only mines on demand needs a new block to advance its time.
            await chain.confirm(await chain.transfer(chain.address, Minor(0)))


async def open_measured_channel(
    payer: Chain, payee: Chain, keys: tuple[EthKey, EthKey], name: str
) -> Channel:
    terms = ChannelTerms(
        chain_id=payer.chain_id,
        contract=payer.contract,
        payer=PeerId("payer"),
        payer_address=payer.address,
        payer_binding=b"",
        payee=PAYEE_PEER,
        deposit=Minor(1000),
        salt=secrets.token_bytes(32),
    )
    submission = payer.open_channel(
        terms.channel_id,
        payee=payee.address,
        payee_peer_hash=peer_hash(PAYEE_PEER),
        deposit=terms.deposit,
        salt=terms.salt,
        window_s=WINDOW_S,
    )
    await measure_transaction(name, payer, submission)
    return Channel(terms, keys)


@asynccontextmanager
async def connect(url: str, folder: Path, key: EthKey) -> AsyncIterator[Chain]:
    await trio.Path(folder).mkdir()
    config = ChainConfig(data_dir=folder, url=url, confirmations=1, poll_s=0.01)
    async with open_chain(config, key) as chain:
        yield chain


def main() -> None:
    """Run on the embedded chain, or on the node at ``--url``."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--url")
    url = parser.parse_args().url
    with tempfile.TemporaryDirectory(prefix=".bench-chain-", dir=".") as name:
        folder = Path(name)
        if url is not None:
            trio.run(run, url, ANVIL_KEY, folder)
            return
        funder = EthKey.generate()
        genesis = folder / "genesis.json"
        genesis.write_text(json.dumps({"balances": {funder.address: str(10**20)}}))
        start = time.perf_counter()
        process = subprocess.Popen(
            [
                *(sys.executable, "-m", "zerostate.payment.devchain"),
                *("--db", folder / "chain.db", "--genesis", genesis),
            ],
            stdout=subprocess.PIPE,
        )
        try:
            ready = json.loads(process.stdout.readline())
            took_ms = (time.perf_counter() - start) * 1e3
            print(f"start the embedded chain: {took_ms:.0f} ms")
            trio.run(run, ready["url"], funder, folder)
        finally:
            process.terminate()
            process.wait(10)


if __name__ == "__main__":
    main()
