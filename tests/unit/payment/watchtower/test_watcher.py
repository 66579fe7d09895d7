"""Watchtower challenges on an in-memory chain."""

import pytest
import trio

from kit.payment.memory_chain import CHAIN_ID, CONTRACT
from kit.payment.tower_parties import SIGNERS, WINDOW_S, Signers, TowerWorld
from kit.payment.towers import tower, until
from zerostate.evidence.ethereum import EthKey
from zerostate.payment.chain.follower import STEP_BLOCKS
from zerostate.payment.watchtower.intake import Rejection
from zerostate.semconv import attributes as attr

LONG_WINDOW_S = 86_400
"""Longer than the deepest reorg here, at one second per block."""


@pytest.fixture
def tower_world():
    return TowerWorld()


async def wait_for_polls(tower_world):
    """Wait until the watchtower has made 30 more chain calls."""
    calls = tower_world.calls
    await until(lambda: tower_world.calls > calls + 30)


def mine(tower_world, blocks):
    for _ in range(blocks):
        tower_world.blocks.mine()


def has_followed(watchtower, tower_world):
    return (
        watchtower.watcher.counts.followed_block == tower_world.blocks.newest.ref.number
    )


async def test_stale_close_is_challenged_once_with_latest_state(tmp_path, tower_world):
    terms = await tower_world.open()
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(SIGNERS.state(terms, 3))
        await watchtower.submit(SIGNERS.state(terms, 7))
        await tower_world.close(terms, 3)
        await until(lambda: watchtower.watcher.counts.answered)
        await wait_for_polls(tower_world)

        assert (tower_world.challenges, tower_world.now(terms).nonce) == ([7], 7)
        transaction, dispute = watchtower.recorder.spans
        assert transaction.name == "payment.chain.challenge"
        assert dispute.name == "payment.dispute"
        assert dispute.parent is None
        assert dispute.attributes[attr.PAYMENT_CLOSING_NONCE] == 3
        assert transaction.parent.span_id == dispute.context.span_id
        (entry,) = tower_world.tower.journal
        assert transaction.attributes[attr.PAYMENT_TX_HASH] == entry.tx_hash


async def test_close_with_latest_state_is_not_challenged(tmp_path, tower_world):
    terms = await tower_world.open()
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(SIGNERS.state(terms, 7))
        await tower_world.close(terms, 7)
        await wait_for_polls(tower_world)

        assert (tower_world.challenges, watchtower.recorder.spans) == ([], ())


async def test_state_submitted_during_close_is_used(tmp_path, tower_world):
    terms = await tower_world.open()
    await tower_world.close(terms, 1)
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(SIGNERS.state(terms, 2))
        await until(lambda: tower_world.challenges == [2])
        await watchtower.submit(SIGNERS.state(terms, 4))
        await until(lambda: tower_world.challenges == [2, 4])


async def test_close_while_offline_is_challenged_at_startup(tmp_path, tower_world):
    terms = await tower_world.open()
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(SIGNERS.state(terms, 5))
        await wait_for_polls(tower_world)
    await tower_world.close(terms, 1)
    # Mine more blocks than fit in one page of events.
    for _ in range(20):
        tower_world.blocks.mine()
    async with tower(tower_world, tmp_path):
        await until(lambda: tower_world.challenges == [5])


async def test_restart_with_pending_challenge_sends_no_duplicate(tmp_path, tower_world):
    terms = await tower_world.open()
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(SIGNERS.state(terms, 5))
        await tower_world.close(terms, 1)
        tower_world.blocks.is_mining = False
        await until(lambda: tower_world.challenges == [5])
    async with tower(tower_world, tmp_path):
        await wait_for_polls(tower_world)
        assert (tower_world.challenges, tower_world.now(terms).nonce) == ([5], 1)
        tower_world.blocks.is_mining = True
        tower_world.blocks.mine()
        await wait_for_polls(tower_world)

    assert (tower_world.challenges, tower_world.now(terms).nonce) == ([5], 5)


async def test_challenge_is_sent_after_chain_outage(tmp_path, tower_world):
    terms = await tower_world.open()
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(SIGNERS.state(terms, 5))
        await wait_for_polls(tower_world)
        tower_world.tower.is_reachable = False
        await tower_world.close(terms, 1)
        await until(lambda: watchtower.watcher.counts.failures > 3)
        tower_world.tower.is_reachable = True
        await until(lambda: tower_world.challenges == [5])


async def test_challenge_dropped_by_reorg_is_resent(tmp_path, tower_world):
    terms = await tower_world.open()
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(SIGNERS.state(terms, 5))
        await tower_world.close(terms, 1)
        await until(lambda: watchtower.watcher.counts.answered == 1)
        await wait_for_polls(tower_world)
        tower_world.blocks.reorganise(1, forget=True)
        assert tower_world.now(terms).nonce == 1
        await until(lambda: tower_world.now(terms).nonce == 5)

        assert watchtower.watcher.counts.reorganisations == 1
        assert tower_world.challenges == [5]


async def test_close_introduced_by_reorg_is_challenged(tmp_path, tower_world):
    terms = await tower_world.open()
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(SIGNERS.state(terms, 5))
        for _ in range(20):
            tower_world.blocks.mine()
            await trio.lowlevel.checkpoint()
        await wait_for_polls(tower_world)
        tower_world.blocks.is_mining = False
        await tower_world.close(terms, 1)
        tower_world.blocks.is_mining = True
        tower_world.blocks.reorganise(15)
        await until(lambda: tower_world.challenges == [5])

        assert watchtower.watcher.counts.reorganisations == 1


async def test_open_channels_are_inspected_when_reorg_drops_all_checkpoints(
    tmp_path, tower_world
):
    terms = await tower_world.open()
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(SIGNERS.state(terms, 5))
        await wait_for_polls(tower_world)
        # Simulate a close in a block too old to be replayed.
        tower_world.tower.has_events = False
        tower_world.blocks.is_mining = False
        await tower_world.close(terms, 1)
        tower_world.blocks.reorganise(len(tower_world.blocks.chain))
        await until(lambda: tower_world.challenges == [5])


async def test_stale_close_below_all_checkpoints_is_challenged(tmp_path, tower_world):
    terms = await tower_world.open(window_s=LONG_WINDOW_S)
    fork_number = len(tower_world.blocks.chain)
    mine(tower_world, 2 * STEP_BLOCKS)
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(SIGNERS.state(terms, 5))
        # Each block becomes a checkpoint, so several rewinds are needed.
        for _ in range(5):
            tower_world.blocks.mine()
            await until(lambda: has_followed(watchtower, tower_world))
        await wait_for_polls(tower_world)

        dropped = tower_world.blocks.fork(fork_number)
        await tower_world.close(terms, 1)
        mine(tower_world, len(dropped))
        await until(lambda: watchtower.watcher.counts.answered)
        await until(lambda: has_followed(watchtower, tower_world))

        counts = watchtower.watcher.counts
        assert (tower_world.challenges, tower_world.now(terms).nonce) == ([5], 5)
        assert (counts.reorganisations, counts.missed, counts.failures) == (1, 0, 0)


async def test_missed_close_is_counted_once(tmp_path, tower_world):
    terms = await tower_world.open()
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(SIGNERS.state(terms, 5))
    await tower_world.close(terms, 1)
    tower_world.blocks.pass_time(WINDOW_S + 1)
    async with tower(tower_world, tmp_path) as watchtower:
        await until(lambda: watchtower.watcher.counts.missed)
        watchtower.watcher.schedule(terms.channel_id)
        await wait_for_polls(tower_world)

        assert (watchtower.watcher.counts.missed, tower_world.challenges) == (1, [])


async def test_settled_channel_is_deleted_after_confirmation(tmp_path, tower_world):
    terms = await tower_world.open()
    tower_world.tower.confirmations = 3
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(SIGNERS.state(terms, 5))
        await tower_world.close(terms, 5)
        await tower_world.settle(terms)
        await wait_for_polls(tower_world)
        assert await watchtower.store.get(terms.channel_id) is not None
        for _ in range(3):
            tower_world.blocks.mine()
        watchtower.watcher.schedule(terms.channel_id)
        await wait_for_polls(tower_world)

        assert await watchtower.store.get(terms.channel_id) is None
        assert (
            await watchtower.rejection_of(SIGNERS.state(terms, 6)) is Rejection.SETTLED
        )


@pytest.mark.parametrize(
    ("limits", "rejection"),
    [
        ({"max_channels": 2}, Rejection.FULL),
        ({"max_channels_per_owner": 2}, Rejection.OWNER_FULL),
    ],
)
async def test_channel_limits_reject_new_channels_but_allow_updates(
    tmp_path, tower_world, limits, rejection
):
    terms = [await tower_world.open() for _ in range(3)]
    async with tower(tower_world, tmp_path, **limits) as watchtower:
        for channel_terms in terms[:2]:
            await watchtower.submit(SIGNERS.state(channel_terms, 1))

        assert await watchtower.rejection_of(SIGNERS.state(terms[2], 1)) is rejection
        await watchtower.submit(SIGNERS.state(terms[0], 2))
        assert watchtower.intake.rejected == {rejection: 1}


async def test_invalid_states_are_rejected_with_reason(tmp_path, tower_world):
    terms = await tower_world.open()
    newest = SIGNERS.state(terms, 5)
    elsewhere = Signers(1, CONTRACT, SIGNERS.payer, SIGNERS.payee)
    others = Signers(CHAIN_ID, CONTRACT, SIGNERS.payer, EthKey(b"\x23" * 32))
    foreign = await tower_world.open(others)
    async with tower(tower_world, tmp_path) as watchtower:
        await watchtower.submit(newest)
        await watchtower.submit(newest)
        refusals = [
            await watchtower.rejection_of(data)
            for data in (
                b"",
                b"garbage" * 100,
                bytes(5000),
                newest[:-1] + bytes((newest[-1] ^ 1,)),
                elsewhere.state(elsewhere.terms(), 1),
                SIGNERS.state(SIGNERS.terms(), 1),
                others.state(foreign, 1),
                SIGNERS.state(terms, 4),
                SIGNERS.state(terms, 5),
            )
        ]
        tower_world.tower.is_reachable = False
        refusals.append(
            await watchtower.rejection_of(SIGNERS.state(SIGNERS.terms(), 1))
        )

        assert refusals == [
            *[Rejection.NOT_PROVEN] * 4,
            Rejection.OTHER_CHAIN,
            Rejection.UNKNOWN_CHANNEL,
            Rejection.OTHER_PARTIES,
            *[Rejection.STALE] * 2,
            Rejection.UNAVAILABLE,
        ]
        assert watchtower.intake.accepted == 1
        assert watchtower.intake.rejected.total() == len(refusals)
        stored = await watchtower.store.get(terms.channel_id)
        assert (stored.nonce, stored.state) == (5, newest)
