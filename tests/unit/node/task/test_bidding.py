"""The requester's auction in virtual time: offers, bids and the bidding window."""

import json
from contextlib import asynccontextmanager

import pytest
import trio

from kit.guild.world import id_of, identity_of, open_guild_world
from kit.node.assignments import parts_of
from zerostate.errors import (
    ExecutorBusyError,
    NoExecutorError,
    RemoteError,
    UnpaidTasksError,
)
from zerostate.execution.manifest import Manifest, PriceTerms
from zerostate.execution.signed_manifest import seal_manifest
from zerostate.ids import new_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.history import ExecutorHistory
from zerostate.node.submission import TaskFiles
from zerostate.node.task.bidding import (
    BID_WINDOW_S,
    FIRST_BID_TIMEOUT_S,
    RESEND_S,
    Auction,
)
from zerostate.node.task.bids import BidTerms

OFFERS = 3
EXECUTORS = {
    "a": {},
    "b": {"capabilities": ("wasm",), "price_base": 5, "price_per_gigafuel": 7},
    "c": {"capabilities": ("wasm",)},
    "d": {"capabilities": ("wasm", "gpu")},
    "w": {"capabilities": ("witness",)},
}
MANIFEST = Manifest(
    name="task",
    version="1",
    module_sha256="0" * 64,
    price=PriceTerms(base=100, per_gigafuel=1000, max_total=10_100),
)
FILES = TaskFiles(b"module", b"input", MANIFEST)


class AuctionHarness:
    """A requester's auction with scripted bidders."""

    def __init__(self, world, guild):
        self.world = world
        self.guild = guild
        self.history = ExecutorHistory()
        self.task_id = new_task_id()
        self.offers = {}
        self.called = []
        self.auction = Auction(
            parts_of(world, history=self.history),
            has_room=self.called.append,
            limit=OFFERS,
        )

    def responds(self, name, after_s=0.0, **fields):
        """Make a peer respond to offers, by default with a flat price of 10."""
        bid_fields = {
            "price_base": 10,
            "price_max_total": 10,
            "valid_ms": 9000,
            **fields,
        }
        if "refusal" in fields:
            bid_fields = fields
        received = self.offers[name] = []

        async def on_offer(_guild_id, message):
            offer = pb.TaskOffer.FromString(message.body)
            received.append((trio.current_time(), offer))
            await trio.sleep(after_s)
            await self.bid(name, **{"task_id": offer.task_id, **bid_fields})

        self.world.guilds[name].on_message("task_offer", on_offer)

    def bid(self, name, **fields):
        body = pb.TaskBid(**fields).SerializeToString()
        return self.world.peers[name].request(id_of("a"), "task_bid", body)

    async def choose(self, *names, files=FILES):
        """Return the ranked bidder names and the elapsed seconds."""
        candidates = tuple(self.guild.find(id_of(name)) for name in names)
        started_s = trio.current_time()
        self.choice = await self.auction.choose(
            self.guild, candidates, files, task_id=self.task_id
        )
        names = {id_of(name): name for name in self.world.offers}
        took_s = trio.current_time() - started_s
        return [names[bid.executor] for bid in self.choice.ranked], took_s


@asynccontextmanager
async def open_auction():
    async with open_guild_world(EXECUTORS, heartbeat_interval_s=1000) as world:
        guild_id = await world.form()
        world.recorder.clear()
        yield AuctionHarness(world, world.guilds["a"].membership(guild_id))


async def test_sole_candidate_uses_standing_bid_without_offer(
    autojump_clock,
):
    async with open_auction() as auction:
        assert await auction.choose("b") == (["b"], 0)
        (bid,) = auction.choice.ranked
        assert bid.terms == BidTerms(5, 7, 75)
        assert auction.world.recorder.spans == ()


async def test_offer_describes_task_without_its_input(autojump_clock):
    async with open_auction() as auction:
        auction.responds("b")
        auction.responds("c")
        await auction.choose("b", "c")

        ((_, offer),) = auction.offers["b"]
        assert offer == pb.TaskOffer(
            task_id=auction.task_id,
            guild_id=auction.guild.guild_id,
            manifest=seal_manifest(identity_of("a"), MANIFEST),
            input_sha256=FILES.input_sha256,
            module_bytes=6,
            input_bytes=5,
            asks_again=True,
        )


async def test_bidding_closes_when_all_candidates_respond(autojump_clock):
    async with open_auction() as auction:
        auction.responds("b", after_s=0.25)
        auction.responds("c", price_base=9)
        auction.responds("d", refusal="executor_busy")

        assert await auction.choose("b", "c", "d") == (["c", "b"], 0.25)


async def test_unresponsive_candidate_delays_until_window_closes(autojump_clock):
    async with open_auction() as auction:
        auction.responds("b", after_s=1)

        assert await auction.choose("b", "c") == (["b"], 1 + BID_WINDOW_S)


async def test_bidding_times_out_without_responses(autojump_clock):
    async with open_auction() as auction:
        started_s = trio.current_time()

        with pytest.raises(NoExecutorError, match=r"none of 2 .* no response \(2\)"):
            await auction.choose("b", "c")
        assert trio.current_time() - started_s == FIRST_BID_TIMEOUT_S


async def test_error_summarises_rejection_reasons(autojump_clock):
    async with open_auction() as auction:
        auction.responds("b", refusal="manifest")
        auction.responds("c", refusal="of my own making")
        auction.responds("d", price_max_total=10_101)

        with pytest.raises(NoExecutorError) as failure:
            await auction.choose("b", "c", "d")
        summary = "manifest (1), price (1), remote (1)"
        assert f"the task's terms: {summary};" in str(failure.value)


@pytest.mark.parametrize(
    ("responses", "lowest"),
    [
        ({"b": {}}, BidTerms(5, 7, 75)),
        (
            {"b": {"refusal": "price"}, "c": {"price_max_total": 90}},
            BidTerms(10, 0, 90),
        ),
        ({"b": {"refusal": "price"}, "c": {"refusal": "price"}}, BidTerms(5, 7, 75)),
        ({"b": {"refusal": "manifest"}, "c": {"refusal": "price"}}, None),
    ],
)
async def test_error_suggests_lowest_sufficient_price(
    autojump_clock, responses, lowest
):
    too_little = PriceTerms(base=4, per_gigafuel=0, max_total=4)
    files = TaskFiles(b"", b"", MANIFEST.model_copy(update={"price": too_little}))
    async with open_auction() as auction:
        for name, fields in responses.items():
            auction.responds(name, **fields)

        with pytest.raises(NoExecutorError) as failure:
            await auction.choose(*responses, files=files)

    _, _, summary = str(failure.value).partition("; the cheapest requires ")
    assert (BidTerms(**json.loads(summary)["price"]) if summary else None) == lowest


async def test_most_recoverable_rejection_determines_error_type(autojump_clock):
    async with open_auction() as auction:
        auction.responds("b", refusal="manifest")
        auction.responds("c", refusal="unpaid_tasks")
        with pytest.raises(
            UnpaidTasksError, match=r"manifest \(1\), unpaid_tasks \(1\)"
        ):
            await auction.choose("b", "c")

        auction.responds("d", refusal="executor_busy")
        with pytest.raises(ExecutorBusyError, match=r"executor_busy \(1\), manifest"):
            await auction.choose("b", "c", "d")


async def test_has_room_notification_invokes_callback(autojump_clock):
    async with open_auction() as auction:
        await auction.bid("b", task_id=auction.task_id, has_room=True)
        assert auction.called == [auction.task_id]


async def test_error_names_missing_capabilities_without_candidates(autojump_clock):
    async with open_auction() as auction:
        with pytest.raises(NoExecutorError, match="offers wasm; add a peer that does"):
            await auction.choose()


async def test_lost_offer_is_resent_directly(autojump_clock):
    async with open_auction() as auction:
        auction.world.lose_gossip("c")
        auction.responds("b")
        auction.responds("c", price_base=9)

        assert await auction.choose("b", "c") == (["c", "b"], RESEND_S)
        assert [len(auction.offers[name]) for name in "bc"] == [1, 1]
        direct = auction.world.spans("p2p.message.task_offer", peer_id=id_of("c"))
        assert [span.kind.name for span in direct] == ["CLIENT"]


async def test_disconnected_candidate_is_not_awaited(autojump_clock):
    async with open_auction() as auction:
        auction.responds("b", after_s=1)
        await auction.world.host("c").vanish()

        assert await auction.choose("b", "c") == (["b"], 1)


async def test_late_bid_is_acknowledged_and_ignored(autojump_clock):
    async with open_auction() as auction:
        auction.responds("b")
        auction.responds("c", after_s=BID_WINDOW_S + 1, price_base=0)
        assert (await auction.choose("b", "c"))[0] == ["b"]
        await trio.sleep(10)

        assert len(auction.offers["c"]) == 1
        assert [bid.executor for bid in auction.choice.ranked] == [id_of("b")]
        bids = auction.world.spans("p2p.message.task_bid")
        assert len(bids) == 4
        assert not [span for span in bids if "error.type" in span.attributes]


async def test_second_bid_is_a_duplicate(autojump_clock):
    async with open_auction() as auction:
        auction.responds("b", after_s=1)

        async def bids_twice(_guild_id, message):
            task_id = pb.TaskOffer.FromString(message.body).task_id
            for price in (50, 1):
                terms = {"price_base": price, "price_max_total": price}
                reply = await auction.bid("c", task_id=task_id, valid_ms=9000, **terms)
                replies.append(pb.Ack.FromString(reply).duplicate)

        replies = []
        auction.world.guilds["c"].on_message("task_offer", bids_twice)

        assert (await auction.choose("b", "c"))[0] == ["b", "c"]
        assert auction.choice.ranked[1].terms.base == 50
        assert replies == [False, True]


async def test_expired_bid_is_ineligible(autojump_clock):
    async with open_auction() as auction:
        auction.responds("b", after_s=1)
        auction.responds("c", valid_ms=999)

        assert (await auction.choose("b", "c"))[0] == ["b"]
        assert auction.choice.faults == {id_of("c"): "expired"}


async def test_bid_from_non_candidate_is_rejected(autojump_clock):
    async with open_auction() as auction:
        auction.responds("b")
        auction.responds("c")
        await auction.choose("b", "c")

        for name, task_id in (("d", auction.task_id), ("b", new_task_id())):
            with pytest.raises(RemoteError, match="not_a_member"):
                await auction.bid(name, task_id=task_id)


@pytest.mark.parametrize(
    "fields",
    [
        {"price_base": 2, "price_max_total": 1},
        {"price_max_total": 2**63},
    ],
)
async def test_bid_with_invalid_terms_is_rejected(autojump_clock, fields):
    async with open_auction() as auction:
        with pytest.raises(RemoteError, match="wire: invalid bid: expected price_base"):
            await auction.bid("b", task_id=auction.task_id, **fields)


async def test_oldest_offer_is_evicted(autojump_clock):
    async with open_auction() as auction:
        auction.responds("b")
        auction.responds("c")
        first = auction.task_id
        for _ in range(OFFERS):
            auction.task_id = new_task_id()
            await auction.choose("b", "c")

        with pytest.raises(RemoteError, match="not_a_member"):
            await auction.bid("b", task_id=first)
        await auction.bid("b", task_id=auction.task_id)


async def test_history_breaks_ties_between_equal_bids(autojump_clock):
    async with open_auction() as auction:
        for name in "bcd":
            auction.responds(name)
        auction.history.record(id_of("d"), "completed")
        auction.history.record(id_of("b"), "lost")

        assert (await auction.choose("b", "c", "d"))[0] == ["d", "c", "b"]
