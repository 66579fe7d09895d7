"""Nonces, fees, and lost or stuck transactions, on a `FakeNode`."""

import pytest
import trio

from kit.payment.fake_node import BASE_FEE_WEI, GAS, TIP_WEI, FakeNode
from kit.payment.sending_accounts import KEY, account, until
from zerostate.errors import (
    ChainError,
    ChainUnreachableError,
    InsufficientGasError,
    NotConfirmedError,
    TransactionRevertedError,
)
from zerostate.payment.chain.config import JOURNAL_FILE
from zerostate.payment.chain.journal import Journal
from zerostate.payment.chain.transactions import Fees, TxRequest, sign_transaction

OFFER = 2 * BASE_FEE_WEI + TIP_WEI


async def test_concurrent_submits_get_consecutive_nonces(tmp_path):
    async with account(FakeNode(), tmp_path) as wallet:
        async with trio.open_nursery() as nursery:
            for _ in range(5):
                nursery.start_soon(wallet.submit)

        assert sorted(wallet.node.pool) == [0, 1, 2, 3, 4]
        wallet.node.mine()
        await wallet.submit()
        assert sorted(wallet.node.pool) == [5]


async def test_submit_once_deduplicates_until_mined(tmp_path):
    async with account(FakeNode(), tmp_path) as wallet:
        first = await wallet.submit(once=True)
    async with account(wallet.node, tmp_path) as wallet:
        wallet.node.pool.clear()
        assert await wallet.submit(once=True) == first
        assert list(wallet.node.pool) == [0]
        assert len(wallet.journal.pending()) == 1
        again = await wallet.submit()
        assert again != first

        wallet.node.mine()
        assert await wallet.submit(once=True) not in {first, again}


async def test_concurrent_submit_once_sends_one_transaction(tmp_path):
    async with account(FakeNode(), tmp_path) as wallet:
        hashes = []

        async def submit():
            hashes.append(await wallet.submit(once=True))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(submit)
            nursery.start_soon(submit)

        assert len(set(hashes)) == 1
        assert len(wallet.journal.pending()) == 1


async def test_max_fee_is_twice_base_fee_plus_tip(tmp_path):
    async with account(FakeNode(), tmp_path) as wallet:
        await wallet.submit()

    assert (wallet.node.sent[0].max_wei, wallet.node.sent[0].tip_wei) == (
        OFFER,
        TIP_WEI,
    )


async def test_max_tip_is_used_when_suggested_tip_is_rejected(tmp_path):
    node = FakeNode(min_tip_wei=40)
    async with account(node, tmp_path, max_tip_wei=50) as wallet:
        tx_hash = await wallet.submit()

        assert [tx.tx_hash for tx in wallet.journal.pending()] == [tx_hash]
        assert (node.pool[0].max_wei, node.pool[0].tip_wei) == (
            2 * BASE_FEE_WEI + 50,
            50,
        )


async def test_rejected_max_tip_error_names_setting(tmp_path):
    node = FakeNode(min_tip_wei=60)
    async with account(node, tmp_path, max_tip_wei=50) as wallet:
        with pytest.raises(
            ChainError, match=r"50 wei .* chain\.max_tip_wei \(currently 50"
        ):
            await wallet.submit()

        assert wallet.journal.pending() == ()


async def test_confirm_waits_for_required_depth(tmp_path):
    async with account(FakeNode(), tmp_path) as wallet:
        tx_hash = await wallet.submit()
        wallet.node.mine(2)
        with pytest.raises(NotConfirmedError, match="block 1 is not confirmed"):
            await wallet.confirm(tx_hash, depth=3, timeout_s=0.05)
        wallet.node.mine()

        receipt = await wallet.confirm(tx_hash, depth=3)

    assert (receipt.tx_hash, receipt.block.number) == (tx_hash, 1)


async def test_unreachable_node_leaves_journal_empty(tmp_path):
    async with account(FakeNode(reachable=False), tmp_path) as wallet:
        with pytest.raises(ChainUnreachableError):
            await wallet.submit()

        assert wallet.journal.pending() == ()


async def test_reverting_transaction_is_not_sent(tmp_path):
    node = FakeNode(estimate_error=TransactionRevertedError("stale"))
    async with account(node, tmp_path) as wallet:
        with pytest.raises(TransactionRevertedError, match="stale"):
            await wallet.submit()

        assert (wallet.journal.pending(), node.sent) == ((), [])


async def test_mined_revert_reports_reason(tmp_path):
    async with account(FakeNode(), tmp_path) as wallet:
        tx_hash = await wallet.submit()
        wallet.node.fails = frozenset({tx_hash})
        wallet.node.estimate_error = TransactionRevertedError("window over")
        wallet.node.mine()

        with pytest.raises(TransactionRevertedError, match="window over") as caught:
            await wallet.confirm(tx_hash)

    assert caught.value.reason == "window over"


async def test_gas_reserve_is_enforced(tmp_path):
    gas = GAS * 1.25
    node = FakeNode(wei=int(gas * OFFER + 5))
    async with account(node, tmp_path, reserve_gas=1) as wallet:
        with pytest.raises(InsufficientGasError, match=f"send it {OFFER} wei$"):
            await wallet.submit()
        assert (wallet.journal.pending(), node.sent) == ((), [])

        await wallet.submit(may_use_reserve=True)

    assert len(node.sent) == 1


async def test_permanently_rejected_transaction_is_removed_from_journal(tmp_path):
    node = FakeNode()
    async with account(node, tmp_path) as wallet:
        balance = node.balance

        async def rich(address):
            return 10**30

        node.balance = rich
        node.wei = 1
        with pytest.raises(InsufficientGasError):
            await wallet.submit()
        assert wallet.journal.pending() == ()
        node.balance, node.wei = balance, 10**18

        await wallet.submit()

    assert sorted(node.pool) == [0]


async def test_recover_resends_lost_transaction(tmp_path):
    node = FakeNode(retains=False)
    async with account(node, tmp_path) as wallet:
        tx_hash = await wallet.submit()
    assert node.pool == {}

    node.retains = True
    async with account(node, tmp_path) as wallet:
        assert await wallet.sender.recover() == 1
        node.mine()
        assert (await wallet.confirm(tx_hash)).tx_hash == tx_hash
        assert await wallet.sender.recover() == 0


async def test_new_transaction_follows_lost_ones_after_restart(tmp_path):
    node = FakeNode(retains=False)
    async with account(node, tmp_path) as wallet:
        first, second = await wallet.submit(), await wallet.submit()
    node.retains = True

    async with account(node, tmp_path) as wallet:
        third = await wallet.submit()
        node.mine()
        for tx_hash in (first, second, third):
            await wallet.confirm(tx_hash)

    assert [tx.nonce for tx in node.blocks[1].transactions] == [0, 1, 2]


async def test_transaction_is_resent_after_send_timeout(tmp_path):
    class Node(FakeNode):
        async def send(self, raw):
            if not self.sent:
                self.sent.append(None)
                raise ChainUnreachableError("gone")
            return await super().send(raw)

    async with account(
        Node(), tmp_path, stuck_after_s=0.02, max_replacements=0
    ) as wallet:
        tx_hash = await wallet.submit()

        async def act():
            await until(lambda: wallet.node.pool)
            wallet.node.mine()

        assert (await wallet.confirm_while(tx_hash, act)).tx_hash == tx_hash


async def test_stuck_transaction_is_replaced_with_higher_fee(tmp_path):
    node = FakeNode(min_fee_wei=OFFER + 1)
    async with account(node, tmp_path, stuck_after_s=0.02) as wallet:
        tx_hash = await wallet.submit()

        async def act():
            await until(lambda: len(node.sent) > 1)
            node.mine()

        receipt = await wallet.confirm_while(tx_hash, act)

        assert receipt.tx_hash != tx_hash
        assert (await wallet.confirm(tx_hash)).tx_hash == receipt.tx_hash
        assert wallet.journal.pending() == ()
    assert node.sent[1].max_wei >= OFFER * 5 / 4
    assert {tx.nonce for tx in node.sent} == {0}


async def test_fee_bumps_are_limited(tmp_path):
    node = FakeNode(min_fee_wei=10**9)
    async with account(
        node, tmp_path, stuck_after_s=0.01, max_replacements=2
    ) as wallet:
        tx_hash = await wallet.submit()
        with pytest.raises(NotConfirmedError, match="not mined yet"):
            await wallet.confirm(tx_hash, timeout_s=0.4)

        assert len({tx.tx_hash for tx in node.sent}) == 3
        # Replacements count across waits.
        with pytest.raises(NotConfirmedError):
            await wallet.confirm(tx_hash, timeout_s=0.1)
    assert len({tx.tx_hash for tx in node.sent}) == 3


async def test_stuck_unwaited_transaction_does_not_block_later_one(tmp_path):
    node = FakeNode(min_fee_wei=OFFER + 1)
    async with account(node, tmp_path, stuck_after_s=0.02) as wallet:
        first, challenge = await wallet.submit(), await wallet.submit()

        async def act():
            for nonce, stuck in enumerate((first, challenge)):
                await until(lambda n=nonce, s=stuck: node.pool[n].tx_hash != s)
                node.mine()

        receipt = await wallet.confirm_while(challenge, act)

    assert [tx.nonce for block in node.blocks for tx in block.transactions] == [0, 1]
    assert receipt.block.number == 2


async def test_stuck_unwaited_transaction_gets_fee_bump(tmp_path):
    node = FakeNode(min_fee_wei=OFFER + 1)
    async with account(
        node, tmp_path, stuck_after_s=0.01, max_replacements=2
    ) as wallet:
        stuck = await wallet.submit()
        await wallet.confirmer.vanished()
        assert node.pool[0].tx_hash == stuck
        with trio.fail_after(10):
            while len({tx.tx_hash for tx in node.sent}) < 3:
                await wallet.confirmer.vanished()
        node.mine()

        assert (await wallet.confirm(stuck)).tx_hash == node.sent[-1].tx_hash


async def test_concurrent_waiters_bump_fee_once(tmp_path):
    node = FakeNode(min_fee_wei=OFFER + 1)
    async with account(node, tmp_path, stuck_after_s=0.02) as wallet:
        stuck = await wallet.submit()

        async def act():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(wallet.confirm, stuck)
                await until(lambda: node.pool[0].tx_hash != stuck)
                node.mine()

        await wallet.confirm_while(stuck, act)


async def test_nonce_used_by_foreign_transaction_is_reported(tmp_path):
    node = FakeNode(retains=False)
    async with account(node, tmp_path) as wallet:
        tx_hash = await wallet.submit()
        node.retains = True
        await node.send(foreign_transaction())
        node.mine()

        with pytest.raises(ChainError, match="replaced by another transaction"):
            await wallet.confirm(tx_hash)

        assert wallet.journal.pending() == ()
        await wallet.submit()
    assert sorted(node.pool) == [1]


async def test_confirm_rejects_unknown_hash(tmp_path):
    async with account(FakeNode(), tmp_path) as wallet:
        with pytest.raises(ChainError, match="not in this account's"):
            await wallet.confirm("0x" + "00" * 32)


async def test_confirm_keeps_polling_during_outage(tmp_path):
    async with account(FakeNode(), tmp_path) as wallet:
        tx_hash = await wallet.submit()
        wallet.node.mine()
        wallet.node.reachable = False
        with pytest.raises(NotConfirmedError, match="simulated node outage"):
            await wallet.confirm(tx_hash, timeout_s=0.05)

        async def act():
            wallet.node.reachable = True

        assert (await wallet.confirm_while(tx_hash, act)).tx_hash == tx_hash


async def test_journal_separates_chains_with_same_id(tmp_path):
    async with account(FakeNode(), tmp_path) as wallet:
        await wallet.submit()
    other = Journal.open(tmp_path / JOURNAL_FILE, chain="31337:x", sender=KEY.address)

    assert (other.pending(), other.next_nonce()) == ((), 0)

    other.close()


def foreign_transaction():
    """Return a transaction signed with our key by another program."""
    raw, _ = sign_transaction(
        KEY,
        TxRequest(KEY.address),
        chain_id=31337,
        nonce=0,
        gas=21_000,
        fees=Fees(OFFER, TIP_WEI),
    )
    return raw
