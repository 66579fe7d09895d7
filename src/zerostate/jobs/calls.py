"""Single tasks, whose attempts the node records under one ``task.call`` span."""

import asyncio
from contextlib import suppress
from typing import Final, final

from zerostate.errors import ZeroStateError
from zerostate.jobs.control import ControlClient
from zerostate.jobs.file_job import MAX_ACTIVE
from zerostate.jobs.runner import CANCEL_TIMEOUT_S, Attempt, JobRunner, Part


@final
class Calls:
    """Runs the parts that belong to no job's span."""

    def __init__(self, node: ControlClient, runner: JobRunner) -> None:
        self._node: Final = node
        self._runner: Final = runner
        # Without a limit, a retry would wait behind all later calls with its span open.
        self._slots: Final = asyncio.Semaphore(MAX_ACTIVE)

    async def run(self, part: Part) -> Attempt:
        """Run a part as `JobRunner.run` does, and report its outcome to the node."""
        part.params = {**part.params, "call_id": part.key}
        async with self._slots:
            try:
                attempt = await self._runner.run(part)
            except ZeroStateError as exc:
                await self._end(part, exc.code)
                raise
            except asyncio.CancelledError:
                await self._end(part, "cancelled")
                raise
        await self._end(part, attempt.failure.code if attempt.failure else "")
        return attempt

    async def _end(self, part: Part, error_code: str) -> None:
        if not part.is_submitted:
            return
        params = {"call_id": part.key, "error": error_code}
        request = asyncio.create_task(self._send(params))
        # The outcome is final, and may be paid: a late cancellation must not discard it.
        with suppress(asyncio.CancelledError):
            await asyncio.shield(request)

    async def _send(self, params: dict[str, str]) -> None:
        with suppress(ZeroStateError):  # the node then ends the span itself
            await self._node.call("call_end", params, timeout_s=CANCEL_TIMEOUT_S)
