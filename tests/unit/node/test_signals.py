"""`cancel_on_signal`, with signals raised in this process."""

import gc
import signal

import pytest
import trio

from zerostate.node.signals import DRAIN_S, cancel_on_signal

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


async def test_handlers_are_restored_without_signal():
    before = [signal.getsignal(number) for number in SIGNALS]
    with trio.CancelScope() as scope, cancel_on_signal(scope):
        assert signal.getsignal(signal.SIGINT) != before[1]
        await trio.lowlevel.checkpoint()

    assert gc.get_freeze_count() == 0
    assert [signal.getsignal(number) for number in SIGNALS] == before
