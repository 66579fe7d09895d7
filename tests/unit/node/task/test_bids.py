"""Executor pricing and bid ranking."""

from fractions import Fraction

import pytest

from zerostate.errors import ManifestError, PriceError
from zerostate.execution.manifest import GIGAFUEL, Limits, Manifest, PriceTerms
from zerostate.guild import Member
from zerostate.ids import PeerId
from zerostate.node.storage.history import Record
from zerostate.node.task.admission import ExecutorTerms
from zerostate.node.task.bids import (
    Bid,
    BidRanking,
    BidTerms,
    Price,
    agreed,
    choose,
    standing_bid,
)

MANIFEST = Manifest(
    name="task",
    version="1",
    module_sha256="0" * 64,
    price=PriceTerms(base=100, per_gigafuel=1000, max_total=10_100),
    limits=Limits(fuel=10 * GIGAFUEL),
)
ANN, BEN, CAT = PeerId("ann"), PeerId("ben"), PeerId("cat")
TERMS = ExecutorTerms(
    capabilities=("wasm",),
    price=Price(100, 1000),
    max_module_bytes=8,
    max_input_bytes=4,
    max_wall_s=30.0,
    max_memory_bytes=64 << 20,
    workers=1,
    max_unpaid_tasks=1,
)


def bid(executor, base=100, per_gigafuel=1000, max_total=10_100, **fields):
    fields.setdefault("capabilities", ("wasm",))
    return Bid(executor, BidTerms(base, per_gigafuel, max_total), **fields)


def ranked(*bids, reliability=None, manifest=MANIFEST, now_ns=0):
    """Return the bidders in rank order; reliability defaults to 1/2."""
    shares = reliability or {}
    choice = choose(
        bids,
        lambda peer: shares.get(peer, Fraction(1, 2)),
        manifest,
        now_ns=now_ns,
    )
    return [ranked_bid.executor for ranked_bid in choice.ranked]


def member(**fields):
    return Member(ANN, "executor", ("wasm",), **fields)


def test_cheaper_bid_ranks_first():
    assert ranked(bid(ANN, base=90), bid(BEN, base=80)) == [BEN, ANN]
    assert ranked(bid(ANN, per_gigafuel=9), bid(BEN, per_gigafuel=8)) == [BEN, ANN]


def test_bids_are_compared_at_fuel_limit():
    high_base = bid(ANN, base=100, per_gigafuel=500)
    high_rate = bid(BEN, base=0, per_gigafuel=1000)

    assert ranked(high_base, high_rate) == [ANN, BEN]
    little = MANIFEST.model_copy(update={"limits": Limits(fuel=GIGAFUEL // 10)})
    assert ranked(high_base, high_rate, manifest=little) == [BEN, ANN]


def test_ranking_applies_price_cap():
    # Both are capped at 100 or less, regardless of their rates.
    capped = bid(ANN, base=90, per_gigafuel=900, max_total=100)
    cheap = bid(BEN, base=95, per_gigafuel=0, max_total=95)

    assert ranked(capped, cheap) == [BEN, ANN]


def test_half_reliability_requires_half_price():
    shares = {ANN: Fraction(9, 10), BEN: Fraction(45, 100)}
    half = bid(BEN, base=50, per_gigafuel=500, max_total=5050)

    assert ranked(bid(ANN), half, reliability=shares) == [ANN, BEN]
    less = bid(BEN, base=49, per_gigafuel=500, max_total=5049)
    assert ranked(bid(ANN), less, reliability=shares) == [BEN, ANN]


def test_more_reliable_free_bidder_ranks_first():
    free = {"base": 0, "per_gigafuel": 0, "max_total": 0}
    shares = {ANN: Fraction(1, 3), BEN: Fraction(2, 3)}

    assert ranked(bid(ANN, **free), bid(BEN, **free), reliability=shares) == [BEN, ANN]


def test_unreliable_free_bidder_does_not_rank_first():
    free = bid(ANN, base=0, per_gigafuel=0, max_total=0)
    poor = Record()
    for _ in range(10):
        poor = poor.plus("declined")

    assert ranked(free, bid(BEN)) == [ANN, BEN]
    assert ranked(free, bid(BEN), reliability={ANN: poor.reliability}) == [BEN, ANN]


def test_reliability_decides_below_price_floor():
    quarter = bid(ANN, base=25, per_gigafuel=250, max_total=2525)
    cheaper = bid(BEN, base=1, per_gigafuel=1, max_total=11)
    shares = {ANN: Fraction(3, 5)}

    assert ranked(quarter, cheaper) == [BEN, ANN]
    assert ranked(quarter, cheaper, reliability=shares) == [ANN, BEN]


def test_ties_are_broken_by_load_then_peer_id():
    assert ranked(bid(ANN, tasks_ahead=2), bid(BEN), bid(CAT)) == [BEN, CAT, ANN]


@pytest.mark.parametrize(
    ("fields", "fault"),
    [
        ({"capabilities": ("witness",)}, "capability"),
        ({"base": 101}, "price"),
        ({"per_gigafuel": 1001}, "price"),
        ({"max_total": 10_101}, "price"),
        ({"expires_ns": 7}, "expired"),
    ],
)
def test_ineligible_bid_is_excluded_with_reason(fields, fault):
    bids = [bid(ANN, **fields), bid(BEN)]
    choice = choose(bids, lambda _peer: Fraction(1, 2), MANIFEST, now_ns=7)

    assert choice == BidRanking((bid(BEN),), {ANN: fault})


def test_bid_must_offer_all_capabilities():
    wanted = MANIFEST.model_copy(update={"capabilities": ("wasm", "gpu")})
    both = bid(BEN, capabilities=("gpu", "wasm", "more"))

    assert ranked(bid(ANN), both, manifest=wanted) == [BEN]


def test_standing_bid_uses_join_price():
    terms = standing_bid(member(price_base=5, price_per_gigafuel=7), MANIFEST).terms

    assert terms == BidTerms(5, 7, 5 + 70)


def test_standing_bid_without_price_accepts_offer():
    assert standing_bid(member(), MANIFEST).terms == BidTerms(100, 1000, 10_100)


def test_fuel_price_is_prorated_and_rounded_up():
    little = MANIFEST.model_copy(update={"limits": Limits(fuel=1)})

    assert BidTerms.asking(Price(5, 7), little) == BidTerms(5, 7, 6)
    assert (
        MANIFEST.price.model_copy(update={"base": 5, "per_gigafuel": 7}).price(1) == 6
    )


def test_agreed_manifest_changes_only_price():
    cheap = bid(ANN, base=5, per_gigafuel=7, max_total=75)
    manifest = agreed(cheap, MANIFEST)

    assert manifest.price == PriceTerms(base=5, per_gigafuel=7, max_total=75)
    assert manifest.model_copy(update={"price": MANIFEST.price}) == MANIFEST


def test_check_returns_executor_price():
    assert TERMS.check(MANIFEST, module_bytes=8, input_bytes=4) == (
        BidTerms(100, 1000, 10_100)
    )


@pytest.mark.parametrize(
    "offered",
    [
        {"base": 99},
        {"per_gigafuel": 999},
        # The fuel that the task may use would cost one more.
        {"max_total": 10_099},
    ],
)
def test_check_price_rejects_offer_below_price(offered):
    price = MANIFEST.price.model_copy(update=offered)

    with pytest.raises(
        PriceError, match="charges 100 plus 1000 per gigafuel, up to 10100"
    ):
        TERMS.check_price(MANIFEST.model_copy(update={"price": price}))


def test_check_lists_all_problems():
    limits = Limits(wall_s=30.5, memory_bytes=65 << 20)
    wanted = MANIFEST.model_copy(
        update={"capabilities": ("wasm", "gpu", "tpu"), "limits": limits}
    )

    with pytest.raises(ManifestError) as failure:
        TERMS.check(wanted, module_bytes=9, input_bytes=5)
    assert failure.value.problems == (
        "capabilities: this executor does not offer 'gpu'",
        "capabilities: this executor does not offer 'tpu'",
        "module: 9 bytes; this executor's max_module_bytes is 8",
        "input: 5 bytes; this executor's max_input_bytes is 4",
        "limits.wall_s: 30.5; this executor's max_task_wall_s is 30.0",
        "limits.memory_bytes: 68,157,440; this executor's max_task_memory_bytes is 67,108,864",
    )
