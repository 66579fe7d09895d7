"""Classification of RPC errors from nodes and providers."""

import pytest

from kit.payment.chain_accounts import Accounts
from kit.payment.chain_world import config
from kit.payment.provider import EXTRA_DATA, TOO_LONG, running_provider
from zerostate.errors import ChainError, ChainUnreachableError, TransactionRevertedError
from zerostate.evidence.ethereum import EthAddress, EthKey
from zerostate.payment.chain import TxHash
from zerostate.payment.chain._web3.node import Web3Node
from zerostate.payment.chain.account import open_chain
from zerostate.payment.chain.node import SendOutcome

ADDRESS = EthAddress("0x" + "44" * 20)
UNKNOWN = TxHash("0x" + "55" * 32)


def error(code, message, **more):
    return 200, {"code": code, "message": message, **more}


async def contract_on(backend, folder):
    accounts = Accounts(backend, folder)
    await accounts.prepare()
    return backend.contract


@pytest.fixture
def provider(embedded):
    """A provider that returns only the errors that a test queues."""
    with running_provider(embedded.url, rejects_every=0) as provider:
        yield provider


@pytest.fixture
def node(provider, tmp_path):
    opened = Web3Node(config(provider.url, tmp_path))
    yield opened
    opened.close()


@pytest.mark.parametrize(
    "rpc_error",
    [
        error(-32005, "limit exceeded", data=None),
        error(-32005, "project ID request rate exceeded", data={"see": "https://…"}),
        error(-32603, "Internal error"),
        error(-32000, "header not found"),
        error(-32000, "transaction indexing is in progress"),
        error(-32012, "credits limited to 6000/sec"),
        (429, None),
        (503, None),
        (500, {"code": -32603, "message": "upstream failed"}),
    ],
    ids=str,
)
async def test_transient_error_is_retried(provider, node, rpc_error):
    provider.queued_errors.append(rpc_error)

    assert await node.call(ADDRESS, b"", None) == b""

    assert provider.requests["eth_call"] == 2


@pytest.mark.parametrize(
    "rpc_error",
    [error(3, "execution reverted: stale"), error(-32603, "execution reverted: stale")],
    ids=str,
)
async def test_revert_is_not_retried(provider, node, rpc_error):
    provider.queued_errors.append(rpc_error)

    with pytest.raises(TransactionRevertedError):
        await node.call(ADDRESS, b"", None)

    assert provider.requests["eth_call"] == 1


@pytest.mark.parametrize("rpc_error", TOO_LONG, ids=str)
async def test_oversized_log_query_is_not_retried(provider, node, rpc_error):
    provider.queued_errors.append(rpc_error)

    with pytest.raises(ChainError) as caught:
        await node.logs(ADDRESS, 0, 1)

    assert not isinstance(caught.value, ChainUnreachableError)
    assert provider.requests["eth_getLogs"] == 1


@pytest.mark.parametrize(
    ("rpc_error", "outcome"),
    [
        (error(-32000, "already known"), SendOutcome.ACCEPTED),
        (error(-32603, "nonce too low"), SendOutcome.NONCE_USED),
        (
            error(-32000, "replacement transaction underpriced"),
            SendOutcome.UNDERPRICED,
        ),
        (error(-32000, "transaction underpriced: tip cap 1"), SendOutcome.TOO_CHEAP),
        (error(-32000, "gas price below minimum: 25000000000"), SendOutcome.TOO_CHEAP),
    ],
    ids=str,
)
async def test_send_errors_map_to_outcomes(provider, node, rpc_error, outcome):
    provider.queued_errors.append(rpc_error)

    assert await node.send(b"\x02") is outcome


async def test_blocks_with_long_extra_data_are_accepted(node):
    assert len(EXTRA_DATA) > 2 + 2 * 32
    head = await node.head()

    assert await node.block_hash(head.block.number) == head.block.hash


async def test_node_error_is_not_mistaken_for_revert(provider, node):
    provider.queued_errors.append(error(-32000, "missing trie node", data=None))

    with pytest.raises(ChainError, match="missing trie node") as caught:
        await node.call(ADDRESS, b"", None)

    assert not isinstance(caught.value, TransactionRevertedError)


async def test_lagging_node_is_not_mistaken_for_reorg(embedded, provider, tmp_path):
    async with open_chain(
        config(provider.url, tmp_path / "a"), EthKey.generate()
    ) as chain:
        await chain.use_contract(await contract_on(embedded, tmp_path))
        newest = (await chain.head()).block
        provider.missing_blocks = 2

        assert (await chain.events(newest, depth=1)).events == ()


async def test_has_returns_false_for_unknown_transaction_and_raises_on_error(
    provider, node
):
    assert not await node.has(UNKNOWN)
    provider.queued_errors.append(error(-32601, "the method does not exist"))

    with pytest.raises(ChainError, match="does not exist"):
        await node.has(UNKNOWN)
