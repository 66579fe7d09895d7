"""The tasks that an executor runs and has run for other peers, for its operator."""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate.clock import Clock
from zerostate.errors import ManifestError, ZeroStateError
from zerostate.execution.runner import TaskRunner
from zerostate.execution.signed_manifest import open_manifest
from zerostate.ids import PeerId, TaskId
from zerostate.semconv import spans
from zerostate.semconv.task_phases import PHASES
from zerostate.telemetry.export.snapshot import Histogram
from zerostate.units import NS_PER_S

MAX_FINISHED: Final = 1_000
"""Number of finished tasks that are listed, about 250 bytes each."""

DURATION_BOUNDS_S: Final = (0.01, 0.1, 0.5, 1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 3600.0)

_EMPTY: Final = Histogram(DURATION_BOUNDS_S, (0,) * (len(DURATION_BOUNDS_S) + 1), 0.0)


@final
@dataclass(slots=True)
class _Task:
    task_id: TaskId
    requester: PeerId
    manifest: bytes
    since_s: float
    outcome: str | None = None
    """``ok`` or an error code; None while the task runs, and if it is cancelled."""

    def summary(self) -> dict[str, object]:
        program = None
        with suppress(ManifestError):
            program = open_manifest(self.manifest, requester=self.requester).name
        return {
            "task_id": self.task_id,
            "program": program,
            "requester": self.requester,
            "elapsed_ns": round((trio.current_time() - self.since_s) * NS_PER_S),
        }


@final
class ExecutingTasks:
    def __init__(self, runner: TaskRunner, clock: Clock) -> None:
        self._runner: Final = runner
        self._tasks: Final[dict[TaskId, _Task]] = {}
        self._clock: Final = clock
        self.finished: Final = deque[object](maxlen=MAX_FINISHED)
        """Summaries for the control API, newest first."""
        self.durations: Final[dict[str, Histogram]] = {}
        """Durations in seconds by outcome, since the node started."""

    @contextmanager
    def track(
        self, task_id: TaskId, requester: PeerId, manifest: bytes
    ) -> Iterator[_Task]:
        """List an accepted task during the block, which sets its outcome; then record it."""
        task = _Task(task_id, requester, manifest, trio.current_time())
        self._tasks[task_id] = task
        try:
            yield task
        except ZeroStateError as exc:
            task.outcome = exc.code
            raise
        finally:
            del self._tasks[task_id]
            self._record(task, task.outcome or "cancelled")

    def _record(self, task: _Task, outcome: str) -> None:
        ending = {"outcome": outcome, "ended_unix_ns": self._clock.wall_ns()}
        self.finished.appendleft(task.summary() | ending)
        duration_s = trio.current_time() - task.since_s
        earlier = self.durations.get(outcome, _EMPTY)
        counts, sum_s = list(earlier.counts), earlier.sum + duration_s
        counts[bisect_left(DURATION_BOUNDS_S, duration_s)] += 1
        self.durations[outcome] = Histogram(DURATION_BOUNDS_S, tuple(counts), sum_s)

    def summaries(self) -> Iterator[dict[str, object]]:
        """Yield the running tasks for the control API, longest running first."""
        for task_id, task in self._tasks.items():
            if task.outcome is None:
                name = self._runner.current_span(task_id)
                phase = PHASES[name or spans.TASK_TRANSFER_INPUT.name]
                yield {**task.summary(), "phase": phase}
