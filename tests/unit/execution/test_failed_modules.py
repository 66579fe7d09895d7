"""The negative cache of compilation failures."""

import pytest
import trio

from zerostate.errors import DeadlineError, ModuleError
from zerostate.execution.modules import (
    MAX_FAILED_MODULES,
    TIMEOUT_TTL_S,
    FailedModules,
)


async def test_invalid_module_failure_never_expires(autojump_clock):
    failed = FailedModules()
    failure = ModuleError("cut off", receipt=b"of another task")
    failed.add("bad", failure)

    await trio.sleep(2 * TIMEOUT_TTL_S)

    with pytest.raises(ModuleError, match="cut off") as caught:
        failed.check("bad")
    assert caught.value.receipt is None
    failed.check("another")


async def test_compile_timeout_failure_expires(autojump_clock):
    failed = FailedModules()
    failed.add("slow", DeadlineError("still compiling"))

    await trio.sleep(TIMEOUT_TTL_S - 30)
    with pytest.raises(
        DeadlineError, match="still compiling; it can be retried in 30 s"
    ):
        failed.check("slow")

    await trio.sleep(30)
    failed.check("slow")


async def test_oldest_failure_is_evicted():
    failed = FailedModules()
    for number in range(MAX_FAILED_MODULES + 1):
        failed.add(str(number), ModuleError("bad"))

    failed.check("0")
    with pytest.raises(ModuleError):
        failed.check("1")
