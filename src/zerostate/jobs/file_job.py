"""The scheduling of a job whose input files are known at its start."""

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, final

from zerostate._base.failures import Failure, failure_of
from zerostate.errors import (
    InputFileError,
    NodeNotRunningError,
    OutputError,
    PriceError,
    ProcessError,
    ZeroStateError,
)
from zerostate.jobs.resumption import ResumableJob
from zerostate.jobs.runner import JobRunner
from zerostate.jobs.span import JobSpan

MAX_ACTIVE: Final = 96
"""Maximum number of inputs in progress. A node assigns at most 64 tasks concurrently."""

SETTLE_TIMEOUT_S: Final = 10.0
"""How long a stopped job waits for the prices of its tasks, while its user waits too."""

_NO_RESPONSE_CODES: Final = (NodeNotRunningError.code, ProcessError.code)


class FailedInput(NamedTuple):
    label: str
    task_id: str | None
    failure: Failure
    stderr: str
    """The last lines of the program's standard error."""


@final
class FileJob:
    """One run of a job, which stops at a failure that would affect all its inputs.

    Args:
        on_failure: Called for each input that has failed for a reason of its own.
        on_change: Called with the label of an input that was modified while it ran.

    Attributes:
        error: The failure that stopped the run early.
        redone: The inputs whose outputs were discarded as suspect, and have run again.
    """

    def __init__(
        self,
        runner: JobRunner,
        resumable: ResumableJob,
        span: JobSpan,
        *,
        on_failure: Callable[[FailedInput], None],
        on_change: Callable[[str], None],
    ) -> None:
        self._runner: Final = runner
        self._resumable: Final = resumable
        self._span: Final = span
        self._on_failure: Final = on_failure
        self._on_change: Final = on_change
        self._active: Final[set[asyncio.Task[None]]] = set()
        self.error: Failure | None = None
        self.redone: Final = set[str]()
        self._producers: Final[dict[str, str | None]] = {}
        """The executor of each completed input; None for those of earlier runs."""

    @property
    def resumed(self) -> int:
        """The number of inputs whose outputs are from earlier runs."""
        return sum(executor is None for executor in self._producers.values())

    @property
    def executors(self) -> Counter[str]:
        """The number of outputs that each executor has produced in this run."""
        return Counter(filter(None, self._producers.values()))

    async def run(self, inputs: Mapping[str, Path]) -> None:
        """Process the inputs in their order. Call `end` afterwards, even if this is cancelled."""
        # Tasks that may still be running reserve their share of the budget first.
        remaining = inputs = {**await self._settle_earlier_runs(inputs), **inputs}
        # An executor whose checks are undecided could otherwise get an input forever.
        discarded: set[tuple[str, str]] = set()
        while remaining and self.error is None:
            await self._process_all(remaining)
            await self._update_suspects()
            suspect = self._discard_suspect_outputs().items() - discarded
            discarded |= suspect
            remaining = {
                label: inputs[label] for label, _ in sorted(suspect) if label in inputs
            }

    async def _process_all(self, inputs: Mapping[str, Path]) -> None:
        slots = asyncio.Semaphore(MAX_ACTIVE)
        async with asyncio.TaskGroup() as group:
            for label, path in inputs.items():
                await slots.acquire()
                if self.error is not None:
                    break
                task = group.create_task(self._process(label, path))
                self._active.add(task)
                task.add_done_callback(self._active.discard)
                task.add_done_callback(lambda _: slots.release())

    async def settle(self) -> None:
        """Add the prices of interrupted tasks to the cost, if the node responds. Idempotent."""
        if self.error is None or self.error.code not in _NO_RESPONSE_CODES:
            with suppress(TimeoutError, ZeroStateError):  # the tasks remain unsettled
                async with asyncio.timeout(SETTLE_TIMEOUT_S):
                    await self._resumable.settle_interrupted()

    async def end(self) -> None:
        """End the job's span, with the totals of this run."""
        await self.settle()
        suspects = self._discard_suspect_outputs().values()
        error_code = self.error.code if self.error else ""
        await self._span.end(self._runner.cost, error_code, suspects)

    def stop(self, failure: Failure) -> None:
        """Cancel the inputs in progress, unless the run has already stopped."""
        if self.error is None:
            self.error = failure
            for task in self._active - {asyncio.current_task()}:
                task.cancel()

    async def _settle_earlier_runs(self, inputs: Mapping[str, Path]) -> dict[str, Path]:
        await self._update_suspects()
        try:
            return await self._resumable.settle_earlier_runs(inputs)
        except ZeroStateError as exc:
            self.stop(failure_of(exc))
            return {}

    async def _update_suspects(self) -> None:
        try:
            self._resumable.directory.record_suspects(await self._runner.suspects())
        except OutputError as exc:
            self.stop(failure_of(exc))

    def _discard_suspect_outputs(self) -> dict[str, str]:
        directory = self._resumable.directory
        try:
            # A result that was being paid may be saved after its executor was caught.
            directory.record_suspects(self._runner.mismatches)
            directory.discard_suspect_outputs()
        except OutputError as exc:
            self.stop(failure_of(exc))
        outputs = directory.suspect_outputs()
        for label in outputs.keys() & self._producers.keys():
            del self._producers[label]
            self.redone.discard(label)
            self._span.completed -= 1
        return outputs

    async def _process(self, label: str, path: Path) -> None:
        was_suspect = self._resumable.directory.is_suspect(label)
        try:
            processed = await self._resumable.process(label, path)
        except InputFileError as exc:
            self._fail(FailedInput(label, None, failure_of(exc), ""))
        except PriceError as exc:
            # The inputs in progress have reserved their prices, and may finish.
            self.error = self.error or failure_of(exc)
        except ZeroStateError as exc:
            self.stop(failure_of(exc))
        else:
            if processed is None:
                self._producers[label] = None
                self._span.count_completion()
                return
            attempt = processed.attempt
            if processed.has_changed:
                self._on_change(label)
            if attempt.failure is None:
                self._span.count_completion()
                self._producers[label] = str(attempt.task.get("executor"))
                if was_suspect:
                    self.redone.add(label)
            elif processed.is_hopeless or self.error is not None:
                self.stop(attempt.failure)
            else:
                task_id = attempt.task_id if attempt.report else None
                stderr = str(attempt.task.get("stderr_preview") or "")
                self._fail(FailedInput(label, task_id, attempt.failure, stderr))

    def _fail(self, failed: FailedInput) -> None:
        self._span.count_failure()
        self._on_failure(failed)
