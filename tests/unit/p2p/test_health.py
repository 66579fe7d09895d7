"""`zerostate.p2p.health`: health check results, scheduling and limits."""

from dataclasses import replace

import pytest
import trio

from zerostate.errors import PeerUnreachableError, RequestTimeoutError
from zerostate.p2p import P2PConfig, P2PTracer
from zerostate.p2p import health as health_module
from zerostate.semconv import attributes as attr
from zerostate.testing.peers import open_memory_peers

REGULAR = P2PConfig(health_interval_s=30.0)


def checks(peer):
    return [span for span in peer.recorder.spans if span.name == "p2p.health_check"]


async def test_check_measures_round_trip_and_clock_offset(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        report = await alice.node.health.check(bob.peer_id)

        assert report.round_trip_s >= 0
        # Both peers share one clock, so the true offset is zero.
        assert abs(report.clock_offset_ns) <= report.clock_error_ns
        assert report.failure is None
        assert alice.node.health.reports() == {bob.peer_id: report}
        assert sum(alice.node.health.round_trips().counts) == 1
        (span,) = checks(alice)
        assert span.attributes[attr.PEER_ID] == bob.peer_id
        assert span.attributes[attr.ROUND_TRIP_NS] >= 0
        assert span.attributes[attr.CLOCK_OFFSET_NS] == report.clock_offset_ns
        assert span.attributes[attr.CLOCK_ERROR_NS] == report.clock_error_ns
        assert attr.BACKGROUND not in span.attributes
        assert not checks(bob)


async def test_check_adopts_manually_opened_span(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        tracer = P2PTracer(alice.recorder.provider)
        with tracer.trace_health_check(bob.peer_id):
            await alice.node.health.check(bob.peer_id)

        (span,) = checks(alice)
        assert attr.ROUND_TRIP_NS in span.attributes


async def test_check_of_disconnected_peer_fails(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        await alice.node.disconnect(bob.peer_id)

        with pytest.raises(PeerUnreachableError):
            await alice.node.health.check(bob.peer_id)

        assert alice.node.health.reports()[bob.peer_id].failure == "peer_unreachable"
        (span,) = checks(alice)
        assert span.attributes[attr.ERROR_TYPE] == "peer_unreachable"
        assert alice.node.stats()["health.failed.peer_unreachable"] == 1


async def test_connected_peer_is_checked_soon_then_periodically(autojump_clock):
    async with open_memory_peers(2, config=REGULAR) as (alice, bob):
        await trio.sleep(5.5)
        assert len(checks(alice)) == len(checks(bob)) == 1
        await trio.sleep(30)
        assert len(checks(alice)) == 2
        await trio.sleep(60)

        assert len(checks(alice)) == len(checks(bob)) == 4
        assert len({span.context.trace_id for span in checks(alice)}) == 4


async def test_first_check_of_session_is_not_background(
    autojump_clock,
):
    async with open_memory_peers(2, config=REGULAR) as (alice, bob):
        await trio.sleep(60)
        with alice.recorder.provider.get_tracer("test").start_as_current_span("work"):
            await alice.node.disconnect(bob.peer_id)
            await alice.node.connect(bob.node.addresses[0])
            await trio.sleep(60)

        assert all(span.parent is None for span in checks(alice))
        marked = [attr.BACKGROUND in span.attributes for span in checks(alice)]
        assert marked[:2] == [False, True]
        assert marked.count(False) == 2
        for span in checks(alice):
            assert attr.CLOCK_OFFSET_NS in span.attributes


async def test_checks_of_simultaneous_peers_do_not_overlap(autojump_clock):
    async with open_memory_peers(8, config=REGULAR) as (hub, *_):
        await trio.sleep(5.5)
        assert len(checks(hub)) == 7
        await trio.sleep(30)

        starts = sorted(span.start_time for span in checks(hub))
        assert len(starts) == 14
        ends = sorted(span.end_time for span in checks(hub))
        assert all(end <= start for end, start in zip(ends, starts[1:], strict=False))


async def test_later_checks_are_staggered(autojump_clock):
    checked_s = {}

    async def poll_reports(hub):
        while True:
            for peer_id, report in hub.node.health.reports().items():
                checked_s.setdefault(peer_id, []).append(
                    (trio.current_time(), report.at_unix_ns)
                )
            await trio.sleep(0.25)

    async with (
        open_memory_peers(8, config=REGULAR) as (hub, *_),
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(poll_reports, hub)
        await trio.sleep(36)
        nursery.cancel_scope.cancel()

    seconds = sorted(_second_s(seen) for seen in checked_s.values())
    assert len(seconds) == 7
    assert seconds[-1] - seconds[0] > 5


def _second_s(seen):
    """Return when a peer's second report was first seen."""
    reports = {}
    for at_s, report in seen:
        reports.setdefault(report, at_s)
    return sorted(reports.values())[1]


async def test_checks_stop_on_disconnect_and_resume_on_reconnect(autojump_clock):
    async with open_memory_peers(2, config=REGULAR) as (alice, bob):
        await alice.node.disconnect(bob.peer_id)
        await trio.sleep(300)
        assert not checks(alice)

        for _ in range(3):
            await alice.node.connect(bob.node.addresses[0])
            await trio.sleep(0.1)
            await alice.node.disconnect(bob.peer_id)
        await alice.node.connect(bob.node.addresses[0])
        await trio.sleep(5.5)

        assert len(checks(alice)) == 1


async def test_zero_interval_disables_periodic_checks(autojump_clock):
    silent = replace(REGULAR, health_interval_s=0)
    async with open_memory_peers(2, config=silent) as (alice, _):
        await trio.sleep(3600)

        assert not checks(alice)


async def test_frozen_peer_fails_check_without_delaying_watchdog(
    autojump_clock, caplog
):
    often = replace(REGULAR, health_interval_s=3.0)
    async with open_memory_peers(2, config=often) as (alice, bob):
        await trio.sleep(30)
        bob.host.freeze()
        frozen_at = trio.current_time()

        await alice.node.wait_lost(bob.peer_id)
        assert trio.current_time() - frozen_at < 5

        await trio.sleep(10)
        assert alice.node.health.reports()[bob.peer_id].failure is not None
        assert "health check of" in caplog.text


async def test_disconnect_during_check_logs_no_warning(autojump_clock, caplog):
    patient = replace(REGULAR, ping_interval_s=60.0)
    async with open_memory_peers(2, config=patient) as (alice, bob):
        await trio.sleep(0.5)
        bob.host.freeze()
        # By then the first check has started but not yet timed out.
        await trio.sleep(5)
        await bob.host.vanish()
        await trio.sleep(10)
        assert alice.node.health.reports()[bob.peer_id].failure is not None
        assert "health check of" not in caplog.text


async def test_check_of_unresponsive_peer_times_out_after_five_seconds(autojump_clock):
    patient = P2PConfig(health_interval_s=0, ping_misses=100)
    async with open_memory_peers(2, config=patient) as (alice, bob):
        bob.host.freeze()
        started = trio.current_time()

        with pytest.raises(RequestTimeoutError):
            await alice.node.health.check(bob.peer_id)

        assert trio.current_time() - started == pytest.approx(5)


async def test_reports_are_limited(autojump_clock, monkeypatch):
    monkeypatch.setattr(health_module, "MAX_REPORTS", 2)
    async with open_memory_peers(4) as (alice, *others):
        for other in (others[0], others[1], others[0], others[2]):
            await alice.node.health.check(other.peer_id)

        kept = {others[0].peer_id, others[2].peer_id}
        assert alice.node.health.reports().keys() == kept


async def test_periodic_check_reports_each_minute_and_after_a_change(autojump_clock):
    async with open_memory_peers(2, config=REGULAR) as (alice, bob):
        while len(checks(alice)) < 4:  # noqa: ASYNC110  # the clock is virtual
            await trio.sleep(5)
        alice.node.health.set_duplicated(frozenset({bob.peer_id}))
        await trio.sleep(30)

        periodic = [span.attributes for span in checks(alice)[1:]]
        assert [attr.HEALTH_IS_REPORT in each for each in periodic] == [
            True,
            False,
            True,
            True,
        ]
        assert periodic[-1][attr.PEER_IS_DUPLICATED]
