"""Contract checks against malicious parties, on the development chain and on anvil."""

from dataclasses import replace

import pytest

from kit.payment.chain_world import PAYEE_PEER, WINDOW_S, assert_reverts
from kit.payment.hostile_contract import call, deploy, open_as, send
from zerostate.evidence.channel import state_digest
from zerostate.evidence.channel_update import ChannelUpdate, payment_hash
from zerostate.evidence.ethereum import ZERO_ADDRESS, EthKey
from zerostate.payment.contract import (
    CosignedState,
    FinalState,
    close_digest,
    peer_hash,
)
from zerostate.units import Minor

ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141
"""The order of the secp256k1 group."""


async def test_state_for_other_channel_contract_or_chain_reverts(world):
    terms = await world.open()
    start = world.payer.chain.start_close
    others = (
        world.terms(1000),
        replace(terms, contract=world.tower.address),
        replace(terms, chain_id=terms.chain_id + 1),
    )
    for other in others:
        # Validly signed by both parties, but for different terms.
        update = ChannelUpdate(1, Minor(5))
        digest = state_digest(other, update)
        foreign = CosignedState(
            1, Minor(5), payment_hash(update), **world.signatures(digest)
        )
        await assert_reverts(start(terms.channel_id, foreign), "payer signature")


async def test_signing_domain_separates_contracts_and_chains(world):
    terms = await world.open()
    final = FinalState(1, Minor(5))
    for chain_id, contract in (
        (terms.chain_id + 1, terms.contract),
        (terms.chain_id, world.tower.address),
    ):
        digest = close_digest(chain_id, contract, terms.channel_id, final)
        closing = world.payer.chain.close(
            terms.channel_id, final, **world.signatures(digest)
        )
        await assert_reverts(closing, "payer signature")


async def test_state_requires_valid_signatures_of_both_parties(world):
    terms = await world.open()
    state = world.state(terms, 1, 5)
    start = world.payer.chain.start_close
    update = ChannelUpdate(1, Minor(5))
    stranger = EthKey.generate().sign(state_digest(terms, update)).signature

    for changes, reason in (
        ({"payee_signature": state.payer_signature}, "payee signature"),
        ({"payee_signature": stranger}, "payee signature"),
        ({"payer_signature": b""}, "signature length"),
        ({"payer_signature": bytes(65)}, "signature"),
        ({"nonce": 2}, "payer signature"),
        ({"net": Minor(6)}, "payer signature"),
        ({"payment_hash": bytes(32)}, "payer signature"),
    ):
        forged = replace(state, **changes)
        await assert_reverts(start(terms.channel_id, forged), reason)
    # An overlong signature fails ABI decoding, so there is no revert reason.
    long = replace(state, payee_signature=state.payee_signature + b"\0")
    await assert_reverts(start(terms.channel_id, long), "")


async def test_malleable_signature_reverts(world):
    terms = await world.open()
    state = world.state(terms, 1, 5)
    signature = state.payer_signature
    high_s = ORDER - int.from_bytes(signature[32:64])
    other = signature[:32] + high_s.to_bytes(32) + bytes((55 - signature[64],))

    await assert_reverts(
        world.payer.chain.start_close(
            terms.channel_id, replace(state, payer_signature=other)
        ),
        "malleable",
    )


@pytest.mark.parametrize("net", [1001, -101, 2**200, -(2**255)])
async def test_net_above_deposits_reverts(world, net):
    terms = await world.open(deposit=1000, payees=100)

    await assert_reverts(
        world.payer.chain.start_close(terms.channel_id, world.state(terms, 1, net)),
        "overspend",
    )
    await assert_reverts(world.close(world.payer, terms, 1, net), "overspend")


async def test_withdrawal_totals_must_be_covered_and_monotonic(world):
    terms = await world.open(deposit=1000, payees=100)

    await assert_reverts(
        world.withdraw(world.payer, terms, (1, 0), 1001, 0), "overspend"
    )
    await assert_reverts(
        world.withdraw(world.payer, terms, (1, 0), 0, 101), "overspend"
    )
    await assert_reverts(
        world.withdraw(world.payer, terms, (1, 0), 2**255, 0), "overspend"
    )
    await world.payer.done(world.withdraw(world.payer, terms, (1, 0), 500, 0))
    await assert_reverts(world.withdraw(world.payer, terms, (2, 0), 400, 0), "total")
    await assert_reverts(world.withdraw(world.payer, terms, (1, 0), 500, 0), "stale")
    # A state that depends on the 500 already withdrawn is invalid.
    await assert_reverts(
        world.payer.chain.start_close(terms.channel_id, world.state(terms, 2, 501)),
        "overspend",
    )


async def test_payment_and_final_state_signatures_are_not_interchangeable(world):
    terms = await world.open()
    state = world.state(terms, 1, 300)
    final = FinalState(1, Minor(300))
    digest = close_digest(terms.chain_id, terms.contract, terms.channel_id, final)

    as_final = world.payer.chain.close(
        terms.channel_id,
        final,
        payer_signature=state.payer_signature,
        payee_signature=state.payee_signature,
    )
    await assert_reverts(as_final, "payer signature")
    as_running = CosignedState(1, Minor(300), bytes(32), **world.signatures(digest))
    await assert_reverts(
        world.payer.chain.start_close(terms.channel_id, as_running), "payer signature"
    )


async def test_stale_state_cannot_replace_newer_one(world):
    terms = await world.open()
    cid = terms.channel_id
    await world.payer.done(
        world.payer.chain.start_close(cid, world.state(terms, 6, 210))
    )

    challenge = world.tower.chain.challenge
    await assert_reverts(challenge(cid, world.state(terms, 6, 0)), "stale")
    await assert_reverts(challenge(cid, world.state(terms, 5, 0)), "stale")
    await assert_reverts(world.close(world.payer, terms, 6, 0), "stale")


async def test_challenge_window_is_enforced_for_challenge_and_settle(world):
    terms = await world.open()
    cid = terms.channel_id
    tower = world.tower.chain
    await assert_reverts(tower.settle(cid), "status")
    await assert_reverts(tower.challenge(cid, world.state(terms, 1, 0)), "status")
    await world.payer.done(
        world.payer.chain.start_close(cid, world.state(terms, 1, 10))
    )
    await assert_reverts(tower.settle(cid), "window open")

    await world.travel(WINDOW_S + 1)

    await assert_reverts(tower.challenge(cid, world.state(terms, 2, 0)), "window over")
    await world.tower.done(tower.settle(cid))
    await assert_reverts(tower.settle(cid), "status")
    await assert_reverts(world.close(world.payer, terms, 9, 0), "status")
    await assert_reverts(
        world.payer.chain.start_close(cid, world.state(terms, 9, 0)), "status"
    )
    await assert_reverts(
        world.payer.chain.deposit(cid, Minor(1), total=Minor(1001)), "status"
    )
    assert await world.shares() == (990, 110)


async def test_third_party_cannot_close_or_deposit(world):
    terms = await world.open()
    stranger = world.tower.chain

    await assert_reverts(
        stranger.start_close(terms.channel_id, world.state(terms, 1, 5)), "party"
    )
    await assert_reverts(
        stranger.start_close(terms.channel_id, CosignedState.known(0)), "party"
    )
    await assert_reverts(
        stranger.deposit(terms.channel_id, Minor(1), total=Minor(1)), "party"
    )


async def test_claim_without_balance_reverts(world):
    terms = await world.open(deposit=1000, payees=100)
    await world.payer.done(world.close(world.payer, terms, 1, 300))

    await assert_reverts(world.tower.chain.claim(), "nothing")
    await world.payer.done(world.payer.chain.claim())
    await assert_reverts(world.payer.chain.claim(), "nothing")
    assert await world.shares() == (0, 400)


async def test_open_validates_channel_id_payee_and_window(world):
    terms = world.terms(1000)
    chain = world.payer.chain
    good = {
        "payee": world.payee.address,
        "payee_peer_hash": peer_hash(PAYEE_PEER),
        "deposit": terms.deposit,
        "salt": terms.salt,
        "window_s": WINDOW_S,
    }

    for changes, reason in (
        ({"deposit": Minor(999)}, "channel id"),
        ({"salt": bytes(32)}, "channel id"),
        ({"payee_peer_hash": bytes(32)}, "channel id"),
        ({"payee": world.payer.address}, "payee"),
        ({"payee": ZERO_ADDRESS}, "payee"),
        ({"window_s": 9}, "window"),
        ({"window_s": 30 * 86_400 + 1}, "window"),
    ):
        await assert_reverts(
            chain.open_channel(terms.channel_id, **good | changes), reason
        )
    # The id commits to the sender, which prevents front-running.
    await assert_reverts(
        world.tower.chain.open_channel(terms.channel_id, **good), "channel id"
    )


async def test_party_rejecting_ether_does_not_block_other_claims(world):
    rejecter = await deploy(world.payer)
    terms = await open_as(world, rejecter, deposit=5)
    cid = terms.channel_id
    await world.payee.done(world.payee.chain.deposit(cid, Minor(500), total=Minor(500)))

    await world.close_and_settle(terms)

    assert await world.payee.chain.claimable(world.payee.address) == 500
    before = await world.payee.chain.balance(world.tower.address)
    await world.payee.done(world.payee.chain.claim(world.tower.address))
    assert await world.payee.chain.balance(world.tower.address) == before + 500
    assert await world.payee.chain.claimable(rejecter) == 5


async def test_claim_to_rejecting_contract_preserves_balance(world):
    rejecter = await deploy(world.payer)
    terms = await world.open(deposit=1000, payees=100)
    await world.payer.done(world.close(world.payer, terms, 1, 300))

    await assert_reverts(world.payer.chain.claim(rejecter), "")

    assert await world.shares() == (700, 400)


async def test_reentrant_claim_is_paid_once(world):
    greedy = await deploy(world.payer)
    terms = await open_as(world, greedy, deposit=5)
    await world.open(deposit=1000, payees=100)  # funds that reentrancy could drain
    await world.close_and_settle(terms)

    await send(world.payer, greedy, call("claim"))

    assert await world.payer.chain.balance(greedy) == 5
    assert await world.payer.chain.claimable(greedy) == 0
