"""The exit of a forked child while the receiver is down."""

import os

import pytest

from kit.export.bench import DOWN, Bench
from kit.export.fakes import FakeTarget, FakeTransport
from kit.systems import needs_fork
from zerostate.telemetry.export.outage import UNRESPONSIVE_FOR_S, Outage
from zerostate.units import NS_PER_S

EXIT_NS = 5 * NS_PER_S


def exit_job(bench, *, is_forked=True):
    """Drain one span, and return the seconds that this takes."""
    if is_forked:
        bench.delivery.after_fork()
    started_s = bench.now_s()
    bench.offer(1)
    bench.delivery.drain(bench.clock.monotonic_ns() + EXIT_NS)
    while not bench.delivery.is_stopped:
        bench.clock.advance(bench.work() or 0)
    return bench.now_s() - started_s


def test_only_the_first_child_of_an_outage_retries():
    target = FakeTarget.returning(*[DOWN] * 4)
    bench = Bench(target)

    assert [exit_job(bench) for _ in range(3)] == [1, 0, 0]
    assert target.received == [1]

    target.outcomes.append(DOWN)
    assert exit_job(bench) == 0.5
    assert target.received == [1, 1]


def test_process_that_is_not_forked_retries_after_a_failure():
    bench = Bench(FakeTarget.returning(*[DOWN] * 9))
    bench.offer(1)
    bench.work()

    assert exit_job(bench, is_forked=False) == 1


def test_children_wait_for_an_unresponsive_receiver_once_a_minute(monkeypatch):
    def time_out(_transport, _body, timeout_s):
        bench.clock.advance(timeout_s)
        return DOWN

    monkeypatch.setattr(FakeTransport, "send", time_out)
    bench = Bench(FakeTarget())

    assert [exit_job(bench) for _ in range(3)] == pytest.approx([5, 0.05, 0.05])
    bench.clock.advance(UNRESPONSIVE_FOR_S)
    assert [exit_job(bench) for _ in range(2)] == pytest.approx([5, 0.05])


def test_children_wait_in_full_once_an_unresponsive_receiver_has_recovered():
    outage = Outage()
    outage.after_fork()
    outage.start_attempt(0)
    outage.end_attempt(NS_PER_S, is_failed=True)
    assert outage.limit_deadline_ns(EXIT_NS, NS_PER_S) < EXIT_NS

    outage.start_attempt(NS_PER_S)
    outage.end_attempt(2 * NS_PER_S, is_failed=False)

    assert outage.limit_deadline_ns(EXIT_NS, 2 * NS_PER_S) == EXIT_NS


@needs_fork
@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_failure_in_one_child_is_known_to_the_next():
    outage = Outage()
    if not (pid := os.fork()):
        outage.start_attempt(0)
        outage.end_attempt(1, is_failed=True)
        os._exit(0)
    os.waitpid(pid, 0)

    outage.after_fork()

    assert outage.is_known
