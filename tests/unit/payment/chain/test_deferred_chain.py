"""payment.chain.account: a chain that connects on first use."""

import inspect
from contextlib import asynccontextmanager

import pytest
import trio

from zerostate.errors import ChainError, ChainUnreachableError
from zerostate.evidence.ethereum import EthKey
from zerostate.payment.chain import Chain, ChainConfig
from zerostate.payment.chain.account import defer_chain

KEY = EthKey(b"\x07" * 32)
CONTRACT = "0x" + "ab" * 20
METHODS = [
    name
    for name, method in inspect.getmembers(Chain, inspect.isfunction)
    if inspect.iscoroutinefunction(method)
]


class Recorded:
    """A fake chain whose methods return their name and arguments."""

    contract = "0x" + "cd" * 20
    address = KEY.address

    def __init__(self, chain_id):
        self.chain_id = chain_id

    def __getattr__(self, name):
        async def method(*args, **kwargs):
            await trio.lowlevel.checkpoint()
            return name, args, kwargs

        return method


class Node:
    """A fake `open_chain` that counts connections."""

    def __init__(self):
        self.chain_id = 31337
        self.connects = 0
        self.open_connections = 0
        self.is_down = False

    @asynccontextmanager
    async def open(self, config, key):
        assert (config.contract, key) == (CONTRACT, KEY)
        await trio.sleep(1)
        if self.is_down:
            raise ChainUnreachableError("node is down")
        self.connects += 1
        self.open_connections += 1
        try:
            yield Recorded(self.chain_id)
        finally:
            self.open_connections -= 1


@pytest.fixture
def node():
    return Node()


@pytest.fixture
def deferred(node, tmp_path):
    config = ChainConfig(data_dir=tmp_path, url="http://127.0.0.1", contract=CONTRACT)
    return defer_chain(config, KEY, chain_id=31337, opens=node.open)


async def test_connects_lazily(autojump_clock, node, deferred):
    async with deferred as chain:
        assert (chain.chain_id, chain.address) == (31337, KEY.address)
        assert chain.contract == CONTRACT
        assert node.connects == 0


async def test_connects_once_and_disconnects_on_exit(autojump_clock, node, deferred):
    async with deferred as chain:
        async with trio.open_nursery() as nursery:
            for _ in range(5):
                nursery.start_soon(chain.head)
        assert chain.contract == Recorded.contract
        assert (node.connects, node.open_connections) == (1, 1)

    assert node.open_connections == 0


@pytest.mark.parametrize("name", METHODS)
async def test_forwards_each_method_unchanged(autojump_clock, deferred, name):
    parameters = list(inspect.signature(getattr(Chain, name)).parameters.values())[1:]
    positional = [p.name for p in parameters if p.kind is not p.KEYWORD_ONLY]
    keywords = {p.name: p.name for p in parameters if p.kind is p.KEYWORD_ONLY}

    async with deferred as chain:
        result = await getattr(chain, name)(*positional, **keywords)

    assert result == (name, tuple(positional), keywords)


async def test_failed_connection_is_retried(autojump_clock, node, deferred):
    node.is_down = True
    async with deferred as chain:
        with pytest.raises(ChainUnreachableError, match="node is down"):
            await chain.head()
        node.is_down = False
        await chain.head()
        assert node.connects == 1


async def test_wrong_chain_id_is_rejected_and_disconnected(
    autojump_clock, node, deferred
):
    node.chain_id = 1
    async with deferred as chain:
        with pytest.raises(
            ChainError, match=r"on chain 1, but payments .* chain 31337"
        ):
            await chain.head()
        assert (node.connects, node.open_connections) == (1, 0)
        node.chain_id = 31337
        await chain.head()
        assert (node.connects, node.open_connections) == (2, 1)


async def test_cancelled_connect_does_not_affect_other_callers(
    autojump_clock, node, deferred
):
    async with deferred as chain:
        async with trio.open_nursery() as nursery:
            with trio.move_on_after(0.5) as scope:
                await chain.head()
            nursery.start_soon(chain.head)
        assert scope.cancelled_caught
        assert (node.connects, node.open_connections) == (1, 1)
