"""Tests of the requester's checks of executors, in virtual time."""

from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace

import pytest
import trio

from zerostate.errors import StoreUnavailableError
from zerostate.node.storage.history import ExecutorHistory
from zerostate.node.task import availability
from zerostate.node.task.availability import (
    ExecutorChecks,
    announce_leave,
    respond_to_checks,
)
from zerostate.node.tracing import NodeTracer
from zerostate.p2p.background import open_background
from zerostate.p2p.clock_offset import ClockMeasurer, ClockReading
from zerostate.p2p.host import PacketCounts
from zerostate.p2p.links import LossMeter
from zerostate.testing import FakeClock
from zerostate.testing.peers import open_memory_peers


class _Network:
    """A requester that has used `idle` once, and keeps `busy` at work."""

    def __init__(self, requester, idle, busy):
        self.requester, self.idle, self.busy = requester, idle, busy
        self.history, self.is_full = ExecutorHistory(), False
        tracer = NodeTracer(requester.recorder.provider)
        self.clock, self.wait_reasons = FakeClock(), []
        self.lacks_funds = False
        tracer.name_of = {idle.peer_id: "laptop"}.get
        self.checks = ExecutorChecks(requester.node, self.history, tracer, self.clock)
        self.working = AsyncExitStack()

    def require_space(self):
        if self.is_full:
            raise StoreUnavailableError("/private/path is full")

    async def on_bid(self, message):
        self.checks.on_leave(message.author)
        return b""

    async def outcomes(self, length_s, name="task.executor.check"):
        """Return the status messages of the spans about `idle` in the next period."""
        self.requester.recorder.clear()
        await trio.sleep(length_s)
        return [
            each.status.description
            for each in self.requester.recorder.spans
            if (each.name, each.attributes.get("peer.id")) == (name, self.idle.peer_id)
        ]

    async def failures(self, length_s):
        """Return the role and the error code of each failed check in the next period."""
        roles = {getattr(self, e).peer_id: e for e in ("requester", "idle", "busy")}
        await self.outcomes(length_s)
        return {
            (roles[each.attributes["peer.id"]], each.attributes["error.type"])
            for each in self.requester.recorder.spans
            if each.name.endswith(".check") and each.status.description
        }


@asynccontextmanager
async def _network(*, is_current=True, is_busy=True):
    async with (
        open_memory_peers(3, clock=FakeClock()) as peers,
        open_background() as nursery,
    ):
        network = _Network(*peers)
        network.requester.node.handle("task_bid", network.on_bid)
        nursery.start_soon(
            network.checks.run,
            lambda: network.wait_reasons,
            lambda: network.lacks_funds,
        )
        async with network.working:
            if is_current:
                respond_to_checks(network.idle.node, network.require_space)
            with network.checks.using(network.idle.peer_id):
                pass
            if is_busy:
                using = network.checks.using(network.busy.peer_id)
                network.working.enter_context(using)
            yield network


@pytest.mark.parametrize("is_current", [True, False])
async def test_healthy_executor_is_checked_every_ten_seconds(
    is_current, autojump_clock
):
    async with _network(is_current=is_current) as network:
        assert await network.outcomes(35) == [None] * 3
        names = {each.name for each in network.requester.recorder.spans}
        assert names.isdisjoint({"p2p.health_check", "p2p.message.task_offer"})
        assert network.idle.peer_id in network.requester.node.connected()


async def test_nothing_is_checked_without_tasks(autojump_clock):
    async with _network() as network:
        await network.working.aclose()
        await trio.sleep(15)
        await network.idle.host.vanish()

        assert await network.outcomes(100) == []


async def _fill_disk(network, _monkeypatch):
    network.is_full = True


async def _crash(network, _monkeypatch):
    await network.idle.host.vanish()


async def _suspend(network, _monkeypatch):
    network.idle.host.freeze()


async def _contradict(network, _monkeypatch):
    network.history.record(network.idle.peer_id, "contradicted")


async def _lose_packets_to_the_relay(network, monkeypatch):
    direct = network.idle.node.path(network.requester.peer_id)

    def path(_peer_id):
        seconds = round(trio.current_time())
        packets = PacketCounts(10 * seconds, 2 * seconds)
        return replace(direct, relay=network.busy.peer_id, packets=packets)

    monkeypatch.setattr(network.idle.node, "path", path)
    await trio.sleep(10)  # The first check only starts the measurement.


async def _set_clock_back(_network, monkeypatch):
    async def measure(*_):
        return ClockReading(-30 * 10**9, 1)

    monkeypatch.setattr(ClockMeasurer, "measure", measure)


@pytest.mark.parametrize(
    ("fault", "words"),
    [
        (_fill_disk, "it claims that its disk is full"),
        (_crash, "as in a crash"),
        (_suspend, "may be suspended"),
        (_contradict, "spot check"),
        (_lose_packets_to_the_relay, "packets to its relay"),
        (_set_clock_back, "behind"),
    ],
)
async def test_fault_fails_a_check_every_two_seconds(
    fault, words, monkeypatch, autojump_clock
):
    async with _network() as network:
        await trio.sleep(3)
        await fault(network, monkeypatch)
        await trio.sleep(15)

        outcomes = await network.outcomes(20)
        network.idle.host.thaw()

    assert len(outcomes) == 10
    assert all(words in each and "private" not in each for each in outcomes), outcomes


async def test_frequent_checks_prove_a_recovery_even_without_tasks(autojump_clock):
    async with _network() as network:
        network.is_full = True
        await trio.sleep(15)
        await network.working.aclose()
        network.is_full = False

        assert await network.outcomes(40) == [None] * 20
        await trio.sleep(30)
        assert await network.outcomes(100) == []


async def test_announced_shutdown_ends_the_checks(autojump_clock):
    async with _network() as network:
        await announce_leave(network.idle.node)
        with network.checks.using(network.idle.peer_id):
            await trio.sleep(2)
        names = [each.name for each in network.requester.recorder.spans]
        await network.idle.host.vanish()

        assert "task.executor.leave" in names
        assert await network.outcomes(60) == []


async def test_requester_blames_its_own_link_if_all_peers_fall_silent(autojump_clock):
    async with _network() as network:
        await trio.sleep(1)
        network.idle.host.freeze()
        network.busy.host.freeze()
        during = await network.failures(100)
        network.idle.host.thaw()
        network.busy.host.thaw()
        await network.requester.node.connect(network.busy.node.addresses[0])
        await trio.sleep(2)

        assert during == {("requester", "offline")}
        # The other executor has a minute to reconnect.
        assert await network.failures(50) == set()
        assert await network.failures(20) == {("idle", "request_timeout")}


async def test_executors_that_crash_together_are_all_checked(autojump_clock):
    async with _network() as network:
        await trio.sleep(3)
        await network.idle.host.vanish()
        await network.busy.host.vanish()

        assert await network.failures(20) == {
            ("idle", "peer_lost"),
            ("busy", "peer_lost"),
        }


async def test_unused_executor_is_forgotten(autojump_clock, monkeypatch):
    monkeypatch.setattr(availability, "WATCH_S", 100)
    async with _network() as network:
        await network.idle.host.vanish()
        await trio.sleep(90)

        assert await network.outcomes(5)
        await trio.sleep(10)
        assert await network.outcomes(30) == []


async def test_last_executor_is_checked_if_the_other_was_lost_earlier(autojump_clock):
    async with _network() as network:
        await network.busy.host.vanish()
        await trio.sleep(60)
        await network.idle.host.vanish()

        assert len(await network.outcomes(20)) >= 9


async def test_requester_that_has_slept_does_not_blame_its_executor(autojump_clock):
    async with _network(is_busy=False) as network:
        with network.checks.using(network.idle.peer_id):
            await trio.sleep(5)
            network.clock.advance(600)
            await network.requester.host.vanish()

            assert await network.outcomes(60) == []


async def test_suspension_between_tasks_is_no_crash(autojump_clock):
    async with _network() as network:
        await network.working.aclose()
        await trio.sleep(20)
        network.idle.host.freeze()
        await trio.sleep(60)
        with network.checks.using(network.busy.peer_id):
            outcomes = await network.outcomes(10)
        network.idle.host.thaw()

    assert outcomes
    assert all("may be suspended" in each for each in outcomes), outcomes


async def test_banned_executor_has_not_crashed(autojump_clock):
    async with _network() as network:
        network.requester.node.access.ban(network.idle.peer_id, 3600, "too expensive")

        assert await network.outcomes(60) == []


async def test_lost_connection_is_checked_at_once(autojump_clock):
    async with _network() as network:
        await network.idle.host.vanish()

        assert await network.outcomes(1.5)


async def test_executor_of_a_long_task_is_not_forgotten(autojump_clock, monkeypatch):
    monkeypatch.setattr(availability, "WATCH_S", 20)
    async with _network() as network:
        with network.checks.using(network.idle.peer_id):
            await trio.sleep(35)

            assert await network.outcomes(10) == [None]


@pytest.mark.parametrize(
    ("is_lost", "failure"),
    [(False, ("idle", "peer_lost")), (True, ("busy", "peer_unreachable"))],
)
async def test_lost_relay_is_checked_instead_of_its_executor(
    is_lost, failure, autojump_clock, monkeypatch
):
    async with _network(is_busy=False) as network:
        node, relay = network.requester.node, network.busy.peer_id
        paths = {network.idle.peer_id: replace(node.path(relay), relay=relay)}
        monkeypatch.setattr(node, "path", paths.get)
        await trio.sleep(3)
        await network.idle.host.vanish()
        if is_lost:
            await network.busy.host.vanish()

        assert await network.failures(100) == {failure}


@pytest.mark.parametrize(
    ("idle_percent", "busy_percent", "blamed"),
    [(2, 2, []), (20, 0, ["idle"]), (20, 20, ["requester"])],
)
async def test_packet_loss_on_all_links_is_the_requesters(
    idle_percent, busy_percent, blamed, autojump_clock, monkeypatch
):
    async with _network() as network:
        direct = network.requester.node.path(network.idle.peer_id)

        def path(peer_id):
            percent = idle_percent if peer_id == network.idle.peer_id else busy_percent
            seconds = round(trio.current_time())
            return replace(
                direct, packets=PacketCounts(100 * seconds, percent * seconds)
            )

        monkeypatch.setattr(network.requester.node, "path", path)

        assert await network.failures(30) == {(each, "packet_loss") for each in blamed}


@pytest.mark.parametrize(("has_left", "patience_s"), [(True, 10), (False, 300)])
async def test_queue_check_fails_while_tasks_wait_and_none_runs(
    has_left, patience_s, autojump_clock
):
    async with _network(is_busy=False) as network:
        network.history.record(network.idle.peer_id, "declined")
        if has_left:
            await announce_leave(network.idle.node)
            await network.idle.host.vanish()
        network.wait_reasons = ["no executor is free"]

        assert await network.failures(patience_s - 2) == set()
        assert await network.failures(5.5) == {("requester", "no_executor")}
        with network.checks.using(network.busy.peer_id):
            assert await network.failures(patience_s + 10) == set()


async def test_queue_check_fails_while_tasks_wait_for_funds(autojump_clock):
    async with _network(is_busy=False) as network:
        network.wait_reasons, network.lacks_funds = ["out of funds"], True

        assert await network.failures(8) == set()
        assert await network.failures(5.5) == {("requester", "insufficient_balance")}


async def test_check_records_the_name_in_the_roster(autojump_clock):
    async with _network() as network:
        await trio.sleep(15)

    spans = network.requester.recorder.spans
    assert "laptop" in {each.attributes.get("peer.name") for each in spans}


async def test_wrong_result_is_reported_after_its_job_has_ended(autojump_clock):
    async with _network(is_busy=False) as network:
        await trio.sleep(30)
        network.history.record(network.idle.peer_id, "contradicted")

        assert await network.failures(5) == {("idle", "spot_check")}


async def test_executor_that_reconnects_at_once_has_not_crashed(autojump_clock):
    async with _network() as network:
        await trio.sleep(3.5)
        await network.idle.node.disconnect(network.requester.peer_id)
        outcomes = await network.outcomes(2)
        await network.idle.node.connect(network.requester.node.addresses[0])
        outcomes += await network.outcomes(10)

    assert set(outcomes) == {"it closed its connection", None}


@pytest.mark.parametrize(
    ("counts", "ratio"),
    [
        (PacketCounts(100, 20), 0.2),
        (PacketCounts(100, 10, spurious=10, received=100), 0),
        (PacketCounts(100, 3, spurious=3, received=100, out_of_order=9), 0.12),
        (PacketCounts(100, 1, spurious=1, received=700, out_of_order=200), 0),
    ],
    ids=["outbound", "starved peer", "inbound", "download"],
)
@pytest.mark.parametrize("interval_s", [1, 20])
async def test_loss_meter_counts_only_lost_packets(
    counts, ratio, interval_s, autojump_clock
):
    meter = LossMeter()
    meter.record(PacketCounts())
    await trio.sleep(interval_s)
    meter.record(counts)

    assert meter.ratio == ratio


async def test_own_loss_is_not_blamed_on_the_last_link_to_show_it(
    autojump_clock, monkeypatch
):
    async with _network() as network:
        direct = network.requester.node.path(network.idle.peer_id)

        def path(peer_id):
            seconds = round(trio.current_time())
            lossy_s = seconds if peer_id == network.idle.peer_id else min(seconds, 10)
            return replace(direct, packets=PacketCounts(100 * seconds, 20 * lossy_s))

        monkeypatch.setattr(network.requester.node, "path", path)

        assert await network.failures(33) == {("requester", "packet_loss")}
        assert ("idle", "packet_loss") in await network.failures(10)


async def test_clock_is_not_read_while_an_executor_claims_loss(
    autojump_clock, monkeypatch
):
    async with _network() as network:
        with monkeypatch.context() as lossy:
            await _lose_packets_to_the_relay(network, lossy)
            await trio.sleep(15)
            await _set_clock_back(network, monkeypatch)

            assert ("idle", "message_refused") not in await network.failures(10)
        assert ("idle", "message_refused") in await network.failures(10)


async def test_retransmissions_of_an_outage_are_no_loss(autojump_clock, monkeypatch):
    async with _network() as network:
        node, idle = network.requester.node, network.idle.peer_id
        paths = {idle: node.path(idle)}
        monkeypatch.setattr(node, "path", paths.get)
        await trio.sleep(2)
        before = paths.pop(idle)
        await trio.sleep(7)
        paths[idle] = replace(before, packets=PacketCounts(20, 10))

        assert await network.failures(10) == set()
