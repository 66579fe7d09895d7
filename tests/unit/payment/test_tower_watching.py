"""Watchtower challenges on an in-memory chain."""

import pytest
import trio

from kit.payment.memory_chain import CHAIN_ID, CONTRACT
from kit.payment.tower_parties import SIGNERS, WINDOW_S, Ground, Signers
from kit.payment.towers import tower, until
from zerostate.evidence.ethereum import EthKey
from zerostate.payment.chain.follower import STEP_BLOCKS
from zerostate.payment.watchtower.intake import Refusal
from zerostate.semconv import attributes as attr

LONG_WINDOW_S = 86_400
"""Longer than the deepest reorg here, at one second per block."""


@pytest.fixture
def ground():
    return Ground()


async def wait_for_polls(ground):
    """Wait until the watchtower has made 30 more chain calls."""
    calls = ground.calls
    await until(lambda: ground.calls > calls + 30)


def mine(ground, blocks):
    for _ in range(blocks):
        ground.blocks.mine()


def has_followed(watchtower, ground):
    return watchtower.watcher.counts.followed_block == ground.blocks.newest.ref.number


async def test_stale_close_is_challenged_once_with_latest_state(tmp_path, ground):
    terms = await ground.open()
    async with tower(ground, tmp_path) as watchtower:
        await watchtower.take(SIGNERS.state(terms, 3))
        await watchtower.take(SIGNERS.state(terms, 7))
        await ground.close(terms, 3)
        await until(lambda: watchtower.watcher.counts.answered)
        await wait_for_polls(ground)

        assert (ground.answers, ground.now(terms).nonce) == ([7], 7)
        transaction, dispute = watchtower.recorder.spans
        assert transaction.name == "payment.chain.challenge"
        assert dispute.name == "payment.dispute"
        assert dispute.parent is None
        assert dispute.attributes[attr.PAYMENT_CLOSING_NONCE] == 3
        assert transaction.parent.span_id == dispute.context.span_id
        (entry,) = ground.tower.journal
        assert transaction.attributes[attr.PAYMENT_TX_HASH] == entry.tx_hash


async def test_close_with_latest_state_is_not_challenged(tmp_path, ground):
    terms = await ground.open()
    async with tower(ground, tmp_path) as watchtower:
        await watchtower.take(SIGNERS.state(terms, 7))
        await ground.close(terms, 7)
        await wait_for_polls(ground)

        assert (ground.answers, watchtower.recorder.spans) == ([], ())


async def test_state_submitted_during_close_is_used(tmp_path, ground):
    terms = await ground.open()
    await ground.close(terms, 1)
    async with tower(ground, tmp_path) as watchtower:
        await watchtower.take(SIGNERS.state(terms, 2))
        await until(lambda: ground.answers == [2])
        await watchtower.take(SIGNERS.state(terms, 4))
        await until(lambda: ground.answers == [2, 4])


async def test_close_while_offline_is_challenged_at_startup(tmp_path, ground):
    terms = await ground.open()
    async with tower(ground, tmp_path) as watchtower:
        await watchtower.take(SIGNERS.state(terms, 5))
        await wait_for_polls(ground)
    await ground.close(terms, 1)
    # Mine more blocks than fit in one page of events.
    for _ in range(20):
        ground.blocks.mine()
    async with tower(ground, tmp_path):
        await until(lambda: ground.answers == [5])


async def test_restart_with_pending_challenge_sends_no_duplicate(tmp_path, ground):
    terms = await ground.open()
    async with tower(ground, tmp_path) as watchtower:
        await watchtower.take(SIGNERS.state(terms, 5))
        await ground.close(terms, 1)
        ground.blocks.is_mining = False
        await until(lambda: ground.answers == [5])
    async with tower(ground, tmp_path):
        await wait_for_polls(ground)
        assert (ground.answers, ground.now(terms).nonce) == ([5], 1)
        ground.blocks.is_mining = True
        ground.blocks.mine()
        await wait_for_polls(ground)

    assert (ground.answers, ground.now(terms).nonce) == ([5], 5)


async def test_challenge_is_sent_after_chain_outage(tmp_path, ground):
    terms = await ground.open()
    async with tower(ground, tmp_path) as watchtower:
        await watchtower.take(SIGNERS.state(terms, 5))
        await wait_for_polls(ground)
        ground.tower.is_reachable = False
        await ground.close(terms, 1)
        await until(lambda: watchtower.watcher.counts.failures > 3)
        ground.tower.is_reachable = True
        await until(lambda: ground.answers == [5])


async def test_challenge_dropped_by_reorg_is_resent(tmp_path, ground):
    terms = await ground.open()
    async with tower(ground, tmp_path) as watchtower:
        await watchtower.take(SIGNERS.state(terms, 5))
        await ground.close(terms, 1)
        await until(lambda: watchtower.watcher.counts.answered == 1)
        await wait_for_polls(ground)
        ground.blocks.reorganise(1, forget=True)
        assert ground.now(terms).nonce == 1
        await until(lambda: ground.now(terms).nonce == 5)

        assert watchtower.watcher.counts.reorganisations == 1
        assert ground.answers == [5]


async def test_close_introduced_by_reorg_is_challenged(tmp_path, ground):
    terms = await ground.open()
    async with tower(ground, tmp_path) as watchtower:
        await watchtower.take(SIGNERS.state(terms, 5))
        for _ in range(20):
            ground.blocks.mine()
            await trio.lowlevel.checkpoint()
        await wait_for_polls(ground)
        ground.blocks.is_mining = False
        await ground.close(terms, 1)
        ground.blocks.is_mining = True
        ground.blocks.reorganise(15)
        await until(lambda: ground.answers == [5])

        assert watchtower.watcher.counts.reorganisations == 1


async def test_open_channels_are_inspected_when_reorg_drops_all_checkpoints(
    tmp_path, ground
):
    terms = await ground.open()
    async with tower(ground, tmp_path) as watchtower:
        await watchtower.take(SIGNERS.state(terms, 5))
        await wait_for_polls(ground)
        # Simulate a close in a block too old to be replayed.
        ground.tower.has_events = False
        ground.blocks.is_mining = False
        await ground.close(terms, 1)
        ground.blocks.reorganise(len(ground.blocks.chain))
        await until(lambda: ground.answers == [5])


async def test_stale_close_below_all_checkpoints_is_challenged(tmp_path, ground):
    terms = await ground.open(window_s=LONG_WINDOW_S)
    fork_number = len(ground.blocks.chain)
    mine(ground, 2 * STEP_BLOCKS)
    async with tower(ground, tmp_path) as watchtower:
        await watchtower.take(SIGNERS.state(terms, 5))
        # Each block becomes a checkpoint, so several rewinds are needed.
        for _ in range(5):
            ground.blocks.mine()
            await until(lambda: has_followed(watchtower, ground))
        await wait_for_polls(ground)

        dropped = ground.blocks.fork(fork_number)
        await ground.close(terms, 1)
        mine(ground, len(dropped))
        await until(lambda: watchtower.watcher.counts.answered)
        await until(lambda: has_followed(watchtower, ground))

        counts = watchtower.watcher.counts
        assert (ground.answers, ground.now(terms).nonce) == ([5], 5)
        assert (counts.reorganisations, counts.missed, counts.failures) == (1, 0, 0)


async def test_missed_close_is_counted_once(tmp_path, ground):
    terms = await ground.open()
    async with tower(ground, tmp_path) as watchtower:
        await watchtower.take(SIGNERS.state(terms, 5))
    await ground.close(terms, 1)
    ground.blocks.pass_time(WINDOW_S + 1)
    async with tower(ground, tmp_path) as watchtower:
        await until(lambda: watchtower.watcher.counts.missed)
        watchtower.watcher.look_at(terms.channel_id)
        await wait_for_polls(ground)

        assert (watchtower.watcher.counts.missed, ground.answers) == (1, [])


async def test_settled_channel_is_deleted_after_confirmation(tmp_path, ground):
    terms = await ground.open()
    ground.tower.confirmations = 3
    async with tower(ground, tmp_path) as watchtower:
        await watchtower.take(SIGNERS.state(terms, 5))
        await ground.close(terms, 5)
        await ground.settle(terms)
        await wait_for_polls(ground)
        assert await watchtower.store.get(terms.channel_id) is not None
        for _ in range(3):
            ground.blocks.mine()
        watchtower.watcher.look_at(terms.channel_id)
        await wait_for_polls(ground)

        assert await watchtower.store.get(terms.channel_id) is None
        assert await watchtower.refused(SIGNERS.state(terms, 6)) is Refusal.SETTLED


@pytest.mark.parametrize(
    ("limits", "refusal"),
    [
        ({"max_channels": 2}, Refusal.FULL),
        ({"max_channels_per_owner": 2}, Refusal.OWNER_FULL),
    ],
)
async def test_channel_limits_reject_new_channels_but_allow_updates(
    tmp_path, ground, limits, refusal
):
    terms = [await ground.open() for _ in range(3)]
    async with tower(ground, tmp_path, **limits) as watchtower:
        for channel_terms in terms[:2]:
            await watchtower.take(SIGNERS.state(channel_terms, 1))

        assert await watchtower.refused(SIGNERS.state(terms[2], 1)) is refusal
        await watchtower.take(SIGNERS.state(terms[0], 2))
        assert watchtower.intake.refused == {refusal: 1}


async def test_invalid_states_are_rejected_with_reason(tmp_path, ground):
    terms = await ground.open()
    newest = SIGNERS.state(terms, 5)
    elsewhere = Signers(1, CONTRACT, SIGNERS.payer, SIGNERS.payee)
    others = Signers(CHAIN_ID, CONTRACT, SIGNERS.payer, EthKey(b"\x23" * 32))
    foreign = await ground.open(others)
    async with tower(ground, tmp_path) as watchtower:
        await watchtower.take(newest)
        await watchtower.take(newest)
        refusals = [
            await watchtower.refused(data)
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
        ground.tower.is_reachable = False
        refusals.append(await watchtower.refused(SIGNERS.state(SIGNERS.terms(), 1)))

        assert refusals == [
            *[Refusal.NOT_PROVEN] * 4,
            Refusal.OTHER_CHAIN,
            Refusal.UNKNOWN_CHANNEL,
            Refusal.OTHER_PARTIES,
            *[Refusal.STALE] * 2,
            Refusal.UNAVAILABLE,
        ]
        assert watchtower.intake.kept == 1
        assert watchtower.intake.refused.total() == len(refusals)
        stored = await watchtower.store.get(terms.channel_id)
        assert (stored.nonce, stored.state) == (5, newest)
