"""Prices, bids and bid ranking. This module performs no I/O."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from fractions import Fraction
from typing import Final, Literal, Self, final

from zerostate.execution.manifest import GIGAFUEL, Manifest, PriceTerms
from zerostate.execution.manifest_constants import SEED_CAPABILITY
from zerostate.guild import Member
from zerostate.guild.membership import EXECUTES, MAX_CAPABILITIES
from zerostate.ids import PeerId

Fault = Literal["capability", "price", "expired"]

PRICE_FLOOR_SHARE: Final = Fraction(1, 4)
"""Price floor for ranking, as a fraction of the task's offer at its fuel limit.

Without it, a bid of zero would win however unreliable the bidder is.
"""

Reliability = Callable[[PeerId], Fraction]
"""Returns a peer's estimated completion probability, in (0, 1]."""


@final
@dataclass(frozen=True, slots=True)
class Price:
    """An executor's list price for a successful task, in minor units."""

    base: int
    per_gigafuel: int
    """Price per billion units of fuel, charged pro rata."""

    @classmethod
    def if_set(cls, base: int | None, per_gigafuel: int | None) -> Self | None:
        """Return a price if both components are set, otherwise None."""
        return None if base is None or per_gigafuel is None else cls(base, per_gigafuel)


@final
@dataclass(frozen=True, slots=True)
class BidTerms:
    """The asking price for one task, in minor units."""

    base: int
    per_gigafuel: int
    max_total: int
    """Price cap, regardless of the fuel used."""

    @classmethod
    def asking(cls, price: Price | None, manifest: Manifest) -> Self:
        """Return the asking price for a task, or the manifest's price if `price` is None."""
        if price is None:
            offered = manifest.price
            return cls(offered.base, offered.per_gigafuel, offered.max_total)
        for_fuel = -(-price.per_gigafuel * manifest.limits.fuel // GIGAFUEL)
        return cls(price.base, price.per_gigafuel, price.base + for_fuel)

    def is_within(self, terms: PriceTerms) -> bool:
        """Return whether `terms` meet this asking price at every level of fuel usage."""
        return (
            self.base <= terms.base
            and self.per_gigafuel <= terms.per_gigafuel
            and self.max_total <= terms.max_total
        )

    def cost(self, fuel: int) -> int:
        for_fuel = -(-self.per_gigafuel * fuel // GIGAFUEL)
        return min(self.base + for_fuel, self.max_total)


@final
@dataclass(frozen=True, slots=True)
class Bid:
    executor: PeerId
    terms: BidTerms
    capabilities: tuple[str, ...]
    """The capabilities that the executor signed when it joined the guild."""

    tasks_ahead: int = 0
    """Self-reported number of tasks in progress."""

    expires_ns: int | None = None
    """Expiry on the requester's monotonic clock; None if valid for the guild's lifetime."""

    @property
    def is_for_the_task(self) -> bool:
        """Whether this is a response to the task's offer rather than a standing bid."""
        return self.expires_ns is not None

    @property
    def is_outdated(self) -> bool:
        """Whether the executor lacks the capability that it adds to any list with room."""
        has_room = len(self.capabilities) < MAX_CAPABILITIES
        is_executor = EXECUTES in self.capabilities
        return is_executor and has_room and SEED_CAPABILITY not in self.capabilities

    def is_valid(self, now_ns: int) -> bool:
        return self.expires_ns is None or now_ns < self.expires_ns


@final
@dataclass(frozen=True, slots=True)
class BidRanking:
    ranked: tuple[Bid, ...]
    """Eligible bids, best first."""

    faults: Mapping[PeerId, Fault]
    """The reason for each ineligible bid, by bidder."""


def standing_bid(member: Member, manifest: Manifest) -> Bid:
    """Derive a bid from the price with which `member` joined the guild.

    A member without a price accepts the task's offer.
    """
    price = Price.if_set(member.price_base, member.price_per_gigafuel)
    terms = BidTerms.asking(price, manifest)
    return Bid(member.peer_id, terms, member.capabilities)


def choose(
    bids: Iterable[Bid],
    reliability: Reliability,
    manifest: Manifest,
    *,
    now_ns: int,
) -> BidRanking:
    """Filter and rank the bids for a task.

    A bid is ineligible if it lacks a required capability, exceeds the requester's terms
    or has expired. Eligible bids are ordered by:

    1. lowest expected cost: the price at the fuel limit, floored at `PRICE_FLOOR_SHARE` of
       the task's offer, divided by the bidder's reliability;
    2. highest reliability;
    3. lowest price at the fuel limit;
    4. lowest terms: base, then per gigafuel, then cap;
    5. fewest tasks ahead;
    6. lowest peer id.

    The order is monotonic: a higher price, lower reliability or longer queue never
    improves a bid's rank.

    Args:
        bids: At most one per executor.
        reliability: Estimated completion probability of each bidder.
        manifest: The task, with the requester's terms.
        now_ns: Current monotonic time.
    """
    faults: dict[PeerId, Fault] = {}
    eligible: list[Bid] = []
    for bid in bids:
        fault = fault_of(bid, manifest, now_ns)
        if fault is None:
            eligible.append(bid)
        else:
            faults[bid.executor] = fault
    if len(eligible) <= 1:
        return BidRanking(tuple(eligible), faults)
    fuel = manifest.limits.fuel
    price_floor = PRICE_FLOOR_SHARE * manifest.price.price(fuel)

    def preference(
        bid: Bid,
    ) -> tuple[Fraction, Fraction, int, int, int, int, int, PeerId]:
        share, terms = reliability(bid.executor), bid.terms
        cost = terms.cost(fuel)
        return (
            max(Fraction(cost), price_floor) / share,
            -share,
            cost,
            terms.base,
            terms.per_gigafuel,
            terms.max_total,
            bid.tasks_ahead,
            bid.executor,
        )

    return BidRanking(tuple(sorted(eligible, key=preference)), faults)


def agreed(bid: Bid, manifest: Manifest) -> Manifest:
    """Return `manifest` with the bid's terms, which must be within its own.

    The ``on_failure`` policy is not negotiated, and keeps the requester's value.
    """
    terms = PriceTerms(
        base=bid.terms.base,
        per_gigafuel=bid.terms.per_gigafuel,
        max_total=bid.terms.max_total,
        on_failure=manifest.price.on_failure,
    )
    return manifest.model_copy(update={"price": terms})


def fault_of(bid: Bid, manifest: Manifest, now_ns: int) -> Fault | None:
    """Return why a bid is ineligible, if it is."""
    if not set(manifest.capabilities) <= set(bid.capabilities):
        return "capability"
    if not bid.terms.is_within(manifest.price):
        return "price"
    return None if bid.is_valid(now_ns) else "expired"
