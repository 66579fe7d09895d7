"""`cancel_on_signal`, with signals raised in this process."""

import gc
import signal

import pytest
import trio

from zerostate.node.signals import DRAIN_S, Drain, cancel_on_signal

SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGALRM)


@pytest.fixture(autouse=True)
def restore_signals():
    before = {number: signal.getsignal(number) for number in SIGNALS}
    yield
    gc.unfreeze()
    signal.setitimer(signal.ITIMER_REAL, 0)
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.mark.parametrize("second", [signal.SIGTERM, signal.SIGINT])
async def test_first_signal_cancels_and_later_signals_are_ignored(second, caplog):
    drained = False
    with trio.CancelScope() as scope, cancel_on_signal(scope):
        signal.raise_signal(signal.SIGINT)
        try:
            await trio.sleep_forever()
        finally:
            signal.raise_signal(second)
            with trio.CancelScope(shield=True), trio.fail_after(5):
                while not caplog.messages:
                    await trio.lowlevel.checkpoint()
            drained = True
    signal.raise_signal(second)

    assert scope.cancelled_caught
    assert drained
    assert caplog.messages == ["already shutting down; exiting within 5 s"]
    assert 0 < signal.getitimer(signal.ITIMER_REAL)[0] <= DRAIN_S
    assert gc.get_freeze_count() > 0


@pytest.mark.parametrize(
    ("work_s", "signals_again", "stopped_s"),
    [(20, False, 20), (900, False, 600), (20, True, 0)],
)
async def test_drain_ends_with_its_tasks_its_timeout_or_a_second_signal(
    autojump_clock, work_s, signals_again, stopped_s
):
    async def finish_tasks():
        assert signal.getitimer(signal.ITIMER_REAL)[0] > DRAIN_S
        if signals_again:
            signal.raise_signal(signal.SIGINT)
        await trio.sleep(work_s)

    drain = Drain(600)
    with trio.CancelScope() as scope, cancel_on_signal(scope, drain):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(drain.run, finish_tasks)
            await trio.testing.wait_all_tasks_blocked()
            signal.raise_signal(signal.SIGTERM)
            await trio.sleep_forever()

    assert trio.current_time() == stopped_s
    assert 0 < signal.getitimer(signal.ITIMER_REAL)[0] <= DRAIN_S


async def test_signal_cancels_at_once_if_nothing_can_be_drained():
    with trio.CancelScope() as scope, cancel_on_signal(scope, Drain(600)):
        signal.raise_signal(signal.SIGTERM)
        await trio.sleep_forever()

    assert scope.cancelled_caught


async def test_handlers_are_restored_without_signal():
    before = [signal.getsignal(number) for number in SIGNALS]
    with trio.CancelScope() as scope, cancel_on_signal(scope):
        assert signal.getsignal(signal.SIGINT) != before[1]
        await trio.lowlevel.checkpoint()

    assert gc.get_freeze_count() == 0
    assert [signal.getsignal(number) for number in SIGNALS] == before
