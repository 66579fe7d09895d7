"""Consistency and size of the ledger's channel cache."""

import pytest
import trio

from kit.payment.parties import PAYEE, open_pair
from zerostate.errors import ChannelFrozenError, ChannelNotFoundError
from zerostate.payment.channel.ledger import Ledger, load_row
from zerostate.payment.store.rows import Role
from zerostate.testing import FakeClock
from zerostate.units import Minor


async def pay(pair, channel_id, price=10):
    task_id, receipt = pair.issue(price)
    return await pair.payer.pay(
        channel_id, Minor(price), task_id=task_id, receipt=receipt
    )


async def on_disk(manager, channel_id):
    row = await manager._ledger.store.channel(channel_id)
    return load_row(row)


async def freeze(manager, channel_id):
    def settle(connection):
        connection.execute(
            "INSERT INTO lifecycle (channel_id, phase, window_s, expires_unix_s) "
            "VALUES (?, 'settled', 1, 1)",
            (channel_id,),
        )

    await manager._ledger.store.write(settle)


async def test_payment_needs_no_disk_reads(tmp_path):
    async with open_pair(tmp_path) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        statements = []
        for manager in (pair.payer, pair.payee):
            connection = manager._ledger.store._connection
            connection.set_trace_callback(statements.append)
        await pay(pair, channel_id)
    read = [line for line in statements if line.startswith("SELECT")]
    assert read == []
    assert sum(line == "COMMIT" for line in statements) == 3


async def test_cached_state_equals_stored_state(tmp_path):
    async with open_pair(tmp_path) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        for _ in range(3):
            await pay(pair, channel_id)
        for manager, role in ((pair.payer, Role.PAYER), (pair.payee, Role.PAYEE)):
            cached = await manager._ledger.load(channel_id, role)
            assert cached == await on_disk(manager, channel_id)
            assert cached.nonce == 3


async def test_failed_write_is_not_cached(tmp_path):
    async with open_pair(tmp_path) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        await pay(pair, channel_id)
        await freeze(pair.payer, channel_id)
        with pytest.raises(ChannelFrozenError):
            await pay(pair, channel_id)
        cached = await pair.payer._ledger.load(channel_id, Role.PAYER)
        assert cached == await on_disk(pair.payer, channel_id)
        assert (cached.nonce, cached.proposed) == (1, None)
        assert pair.network.sent[-1][0] == "payment_update"
        assert len(pair.network.sent) == 2, "the opening and the first payment"


async def test_concurrent_read_does_not_cache_stale_state(tmp_path):
    async with open_pair(tmp_path) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        ledger = pair.payer._ledger
        nonces = []

        async def load():
            nonces.append((await ledger.load(channel_id, Role.PAYER)).nonce)

        async def start_readers():
            ledger.forget(channel_id)
            for _ in range(5):
                nursery.start_soon(load)

        pair.network.before = pair.network.after = start_readers
        async with trio.open_nursery() as nursery:
            for _ in range(5):
                await pay(pair, channel_id)
        assert len(nonces) == 50
        cached = await ledger.load(channel_id, Role.PAYER)
        assert cached == await on_disk(pair.payer, channel_id)
        assert cached.nonce == 5


async def test_cache_is_limited_and_misses_read_from_disk(tmp_path):
    async with open_pair(tmp_path) as pair:
        opened = [
            await pair.payer.open_channel(
                PAYEE.peer_id, Minor(1000 + number), needed=Minor(1000 + number)
            )
            for number in range(4)
        ]
        assert len(set(opened)) == 4
        ledger = Ledger(pair.payer._ledger.store, FakeClock(), max_in_memory=2)
        for channel_id in opened * 2:
            state = await ledger.load(channel_id, Role.PAYER)
            assert state == await on_disk(pair.payer, channel_id)
            assert len(ledger._cache) <= 2


async def test_cached_load_checks_role_and_peer(
    tmp_path,
):
    async with open_pair(tmp_path) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        ledger = pair.payer._ledger
        assert await ledger.load(channel_id, Role.PAYER, peer_id=PAYEE.peer_id)
        for role, peer_id in ((Role.PAYEE, None), (Role.PAYER, pair.network.author)):
            with pytest.raises(ChannelNotFoundError):
                await ledger.load(channel_id, role, peer_id=peer_id)


async def test_known_channel_is_found_without_disk_reads_during_a_payment(tmp_path):
    async with open_pair(tmp_path) as pair:

        async def find():
            return await pair.payer.open_channel(
                PAYEE.peer_id, Minor(1000), needed=Minor(100)
            )

        channel_id, statements = await find(), []
        await find()
        pair.payer._ledger.store._connection.set_trace_callback(statements.append)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(pay, pair, channel_id)
            while nursery.child_tasks:
                assert await find() == channel_id
                await trio.lowlevel.checkpoint()
        assert not [line for line in statements if line.startswith("SELECT")]
        await pay(pair, channel_id, 950)
        assert await find() != channel_id
