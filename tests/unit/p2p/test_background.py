"""`p2p.background`: restarting failed background tasks."""

import pytest
import trio

from zerostate.errors import InternalError
from zerostate.p2p.background import RESTART_DELAY_S, Supervisor


@pytest.mark.parametrize(
    "error",
    [InternalError("a bug"), KeyError("x"), ExceptionGroup("both", [KeyError("x")])],
    ids=lambda error: type(error).__name__,
)
async def test_failed_task_is_logged_counted_and_restarted(
    error, autojump_clock, caplog
):
    errors, starts_s = [error, error], []

    async def work():
        starts_s.append(trio.current_time())
        if errors:
            raise errors.pop()

    upkeep = Supervisor()
    await upkeep.run("counting", work)

    assert [at_s - starts_s[0] for at_s in starts_s] == [
        0,
        RESTART_DELAY_S,
        2 * RESTART_DELAY_S,
    ]
    assert upkeep.stats() == {"upkeep.failed": 2}
    assert caplog.text.count("counting failed; restarting in 5 s") == 2


async def test_cancellation_is_not_counted_as_failure(autojump_clock):
    upkeep = Supervisor()
    with trio.move_on_after(3) as scope:
        await upkeep.run("waiting", trio.sleep_forever)

    assert scope.cancelled_caught
    assert upkeep.stats() == {"upkeep.failed": 0}
