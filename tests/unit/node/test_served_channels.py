"""Dispatch of channel requests, before and after the node is ready."""

import pytest
import trio

from zerostate.errors import PaymentError
from zerostate.node.channels import ChannelSynchroniser, Counterparties, Payments
from zerostate.p2p import Message
from zerostate.telemetry import TraceCarrier

TYPES = [
    "channel_open",
    "channel_funded",
    "payment_update",
    "channel_withdraw",
    "channel_close",
    "channel_request",
    "channel_sync",
]


class Channels:
    """Fake channel manager that echoes requests, or raises `failure`."""

    def __init__(self):
        self.failure = None
        self.failures = {"chain_unreachable": 2}

    def __getattr__(self, name):
        async def respond(author, body):
            if self.failure is not None:
                raise self.failure
            return f"{name} {author} {body.decode()}".encode()

        return respond


class Peers:
    """Records registered handlers."""

    def __init__(self):
        self.handlers = {}

    def handle(self, message_type, handler):
        self.handlers[message_type] = handler


@pytest.fixture
def channels():
    return Channels()


@pytest.fixture
def payments(channels):
    reconnections = ChannelSynchroniser(channels.synchronise, lambda _peer_id: False)
    return Payments(channels, Counterparties(), reconnections)


def message(message_type):
    return Message(
        id=b"0" * 16,
        type=message_type,
        author="peer",
        to=None,
        topic=None,
        sent_unix_ns=0,
        expires_unix_ns=1,
        carrier=TraceCarrier(),
        body=b"body",
        sequence=0,
    )


async def test_each_message_type_is_dispatched_to_its_handler(autojump_clock, payments):
    peers = Peers()
    payments.serve(peers)
    payments.start()

    assert list(peers.handlers) == TYPES
    for message_type, handle in peers.handlers.items():
        response = await handle(message(message_type))
        assert response.decode() == f"on_{message_type} peer body"


async def test_requests_block_until_node_is_ready(autojump_clock, payments):
    peers = Peers()
    payments.serve(peers)
    responses = []

    async def request():
        responses.append(await peers.handlers["payment_update"](message("x")))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(request)
        await trio.sleep(1)
        assert responses == []
        payments.start()
    assert responses == [b"on_payment_update peer body"]


async def test_handler_error_is_propagated(autojump_clock, channels, payments):
    peers = Peers()
    payments.serve(peers)
    payments.start()
    channels.failure = PaymentError("no")

    with pytest.raises(PaymentError, match="no"):
        await peers.handlers["channel_open"](message("x"))


def test_stats_include_background_failures(payments):
    assert payments.stats() == {
        "channels.not_compared": 0,
        "channels.failed.chain_unreachable": 2,
    }
