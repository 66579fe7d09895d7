"""Transactions that the node accepted despite an error response."""

import pytest

from kit.payment.fake_node import FakeNode
from kit.payment.sending_accounts import account, until
from zerostate.errors import ChainError, ChainUnreachableError, InsufficientGasError
from zerostate.payment.chain.node import SendOutcome


class Node(FakeNode):
    """A node that accepts every transaction but misreports the first.

    Attributes:
        response: The error or outcome to report.
        lookup_works: Whether `has` succeeds.
    """

    response = ChainError("internal")
    lookup_works = True

    async def send(self, raw):
        outcome = await super().send(raw)
        if len(self.sent) > 1:
            return outcome
        if isinstance(self.response, Exception):
            raise self.response
        return self.response

    async def has(self, tx_hash):
        if not self.lookup_works:
            raise ChainError("indexing")
        return await super().has(tx_hash)


@pytest.mark.parametrize("lookup_works", [True, False])
@pytest.mark.parametrize(
    "response",
    [
        ChainError("already reserved"),
        ChainUnreachableError("timed out"),
        InsufficientGasError("insufficient funds"),
        SendOutcome.NONCE_USED,
        SendOutcome.UNDERPRICED,
    ],
    ids=str,
)
async def test_accepted_transaction_is_not_resent_with_new_nonce(
    tmp_path, response, lookup_works
):
    node = Node()
    node.response, node.lookup_works = response, lookup_works
    async with account(node, tmp_path) as wallet:
        tx_hash = await wallet.submit()
        assert [tx.tx_hash for tx in wallet.journal.pending()] == [tx_hash]
        node.mine()
        assert (await wallet.confirm(tx_hash)).tx_hash == tx_hash

    assert {tx.tx_hash for tx in node.sent} == {tx_hash}


async def test_unacknowledged_transaction_is_resent_immediately(tmp_path):
    node = Node(retains=False)
    node.response = ChainUnreachableError("connection closed")
    async with account(node, tmp_path, stuck_after_s=3600) as wallet:
        tx_hash = await wallet.submit()
        node.retains = True

        async def act():
            await until(lambda: node.pool)
            node.mine()

        assert (await wallet.confirm_while(tx_hash, act)).tx_hash == tx_hash

    assert len(node.sent) == 2
