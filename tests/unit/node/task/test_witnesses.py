"""Receipt witnessing, on an in-memory network."""

from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace

import pytest
import trio
import trio.testing

from zerostate.errors import RemoteError
from zerostate.evidence.receipt import Receipt, open_receipt, seal_receipt
from zerostate.evidence.witness import open_witness, seal_witness
from zerostate.guild import GuildConfig, GuildTracer, open_guilds
from zerostate.ids import new_guild_id, new_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.task.proof import WITNESS_TIMEOUT_S, Witness, request_witness
from zerostate.testing import FakeClock
from zerostate.testing.peers import open_memory_peers

OFFERS = ((), ("wasm",), ("witness",), ("witness",))
NOW_NS = 1_800_000_000_000_000_000


class Case:
    """A requester, an executor and two witnesses in one guild."""

    def __init__(self, peers, guilds, guild):
        self.requester, self.executor, *self.witnesses = peers
        self.guild = guild
        self.own = [
            Witness(peer.node, guild_service, peer.identity, FakeClock(), max_seen=2)
            for peer, guild_service in zip(self.witnesses, guilds[2:], strict=True)
        ]

    def receipt(self, **fields):
        receipt = Receipt(
            task_id=new_task_id(),
            trace_id="a" * 32,
            guild_id=self.guild.guild_id,
            requester=self.requester.peer_id,
            executor=self.executor.peer_id,
            manifest_sha256="1" * 64,
            module_sha256="2" * 64,
            input_sha256="3" * 64,
            output_sha256="4" * 64,
            outcome="ok",
            exit_code=0,
            fuel_used=1,
            memory_peak_bytes=2,
            cpu_time_ns=3,
            wall_time_ns=4,
            started_unix_ns=5,
            ended_unix_ns=6,
            engine_version="an engine",
            engine_config_sha256="5" * 64,
            price=7,
        )
        return seal_receipt(self.executor.identity, replace(receipt, **fields))

    async def show(self, receipt, *, author=None, witness=None):
        """Present a receipt to a witness; return the error code, or None if it signs."""
        node = (author or self.requester).node
        body = pb.ReceiptShown(receipt=receipt).SerializeToString()
        try:
            reply = await node.request(
                (witness or self.witnesses[0]).peer_id, "receipt_witness", body
            )
        except RemoteError as exc:
            return exc.remote_code
        open_witness(pb.ReceiptSeen.FromString(reply).statement, receipt=receipt)
        return None

    async def request_statement(self, receipt):
        return await request_witness(
            self.requester.node, self.guild, receipt, open_receipt(receipt)
        )


@asynccontextmanager
async def open_case():
    async with AsyncExitStack() as stack:
        peers = await stack.enter_async_context(
            open_memory_peers(len(OFFERS), clock=FakeClock())
        )
        guilds = [
            await stack.enter_async_context(
                open_guilds(
                    peer.node,
                    GuildConfig(heartbeat_interval_s=1000, capabilities=offers),
                    identity=peer.identity,
                    tracer=GuildTracer(peer.recorder.provider),
                    clock=FakeClock(),
                )
            )
            for peer, offers in zip(peers, OFFERS, strict=True)
        ]
        guild = await guilds[0].create(wanted=("wasm", "witness"), members=3)
        # Wait until the first member has learned about the others.
        await trio.testing.wait_all_tasks_blocked()
        yield Case(peers, guilds, guild)


@pytest.fixture
async def case():
    async with open_case() as case:
        yield case


async def test_witness_signs_receipt(case, autojump_clock):
    receipt = case.receipt()
    statement, parsed = await case.request_statement(receipt)

    assert open_witness(statement, receipt=receipt) == parsed
    assert parsed.witness in {peer.peer_id for peer in case.witnesses}
    assert parsed.seen_unix_ns == FakeClock().wall_ns()


async def test_same_receipt_is_signed_again(case, autojump_clock):
    receipt = case.receipt()

    assert [await case.show(receipt) for _ in range(2)] == [None, None]


async def test_conflicting_receipt_is_rejected(case, autojump_clock):
    task_id = new_task_id()

    assert await case.show(case.receipt(task_id=task_id)) is None
    assert await case.show(case.receipt(task_id=task_id, price=8)) == "evidence"
    assert await case.show(case.receipt()) is None


async def test_oldest_seen_receipt_is_evicted(case, autojump_clock):
    task_id = new_task_id()
    for receipt in (case.receipt(task_id=task_id), case.receipt(), case.receipt()):
        assert await case.show(receipt) is None

    assert await case.show(case.receipt(task_id=task_id, price=8)) is None
    assert len(case.own[0]._seen) == 2


async def test_only_requester_may_present_receipt(case, autojump_clock):
    assert await case.show(case.receipt(), author=case.executor) == "evidence"


async def test_receipt_from_other_guild_is_rejected(case, autojump_clock):
    receipt = case.receipt(guild_id=new_guild_id())

    assert await case.show(receipt) == "not_a_member"


@pytest.mark.parametrize("receipt", [b"", b"\xff" * 100])
async def test_malformed_receipt_is_rejected(case, autojump_clock, receipt):
    assert await case.show(receipt) in {"envelope", "evidence"}


async def test_next_witness_is_tried_after_timeout(case, autojump_clock):
    first, second = [m.peer_id for m in case.guild.offering("witness")]
    by_id = {peer.peer_id: peer for peer in case.witnesses}
    by_id[first].host.freeze()
    started_s = trio.current_time()
    _, parsed = await case.request_statement(case.receipt())

    assert parsed.witness == second
    assert trio.current_time() - started_s == pytest.approx(WITNESS_TIMEOUT_S, abs=0.5)


async def test_statement_signed_by_other_peer_is_rejected(case, autojump_clock):
    stranger, receipt = case.executor.identity.generate(), case.receipt()

    async def sign_as_stranger(message):
        shown = pb.ReceiptShown.FromString(message.body).receipt
        statement = seal_witness(stranger, shown, seen_unix_ns=NOW_NS)
        return pb.ReceiptSeen(statement=statement).SerializeToString()

    for witness in case.witnesses:
        witness.node.handle("receipt_witness", sign_as_stranger)

    assert await case.request_statement(receipt) is None


async def test_guild_without_witness_yields_no_statement(case, autojump_clock):
    parties = tuple(m for m in case.guild.members if "witness" not in m.capabilities)
    guild = replace(case.guild, members=parties)

    receipt = case.receipt()
    opened = open_receipt(receipt)
    assert await request_witness(case.requester.node, guild, receipt, opened) is None
