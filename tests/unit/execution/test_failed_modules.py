"""execution.modules: a module that cannot be compiled is not tried each time."""

import pytest
import trio

from zerostate.errors import DeadlineError, ModuleError
from zerostate.execution.modules import (
    MAX_FAILED_MODULES,
    TIMEOUT_TTL_S,
    FailedModules,
)


async def test_an_invalid_module_stays_invalid(autojump_clock):
    failed = FailedModules()
    failure = ModuleError("cut off", receipt=b"of another task")
    failed.add("bad", failure)

    await trio.sleep(2 * TIMEOUT_TTL_S)

    with pytest.raises(ModuleError, match="cut off") as caught:
        failed.check("bad")
    assert caught.value.receipt is None
    failed.check("another")


async def test_a_slow_module_is_tried_again_later(autojump_clock):
    failed = FailedModules()
    failed.add("slow", DeadlineError("still compiling"))

    await trio.sleep(TIMEOUT_TTL_S - 30)
    with pytest.raises(
        DeadlineError, match="still compiling; it is tried again in 30 s"
    ):
        failed.check("slow")

    await trio.sleep(30)
    failed.check("slow")


async def test_the_oldest_failures_are_forgotten():
    failed = FailedModules()
    for number in range(MAX_FAILED_MODULES + 1):
        failed.add(str(number), ModuleError("bad"))

    failed.check("0")
    with pytest.raises(ModuleError):
        failed.check("1")
