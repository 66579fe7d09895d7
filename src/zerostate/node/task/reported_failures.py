"""Failures that no spot check has judged, until another executor runs the same work.

A job retries an input under a new task id, so the work is identified by its contents.
"""

import hashlib
from typing import Final, NamedTuple, final

from cachetools import FIFOCache

from zerostate.errors import (
    ExecutorBusyError,
    ManifestError,
    OutOfFuelError,
    SpotCheckError,
    StoreError,
    TaskDeadlineError,
    ZeroStateError,
)
from zerostate.ids import PeerId
from zerostate.node.storage.history import ExecutorHistory
from zerostate.node.submission import TaskFiles
from zerostate.node.task.report import Mismatch, is_disconnect, is_disk_refusal

MAX_FAILURES: Final = 4_096
"""Number of failed inputs that are remembered (about 2 MB); the oldest is evicted first."""

MAX_EXECUTORS: Final = 8
"""Number of executors that are remembered for one input, well above the default retries."""

_IGNORED: Final = (
    ExecutorBusyError,  # its load
    ManifestError,  # its limits
    OutOfFuelError,  # a budget raises the fuel limit of each attempt
    SpotCheckError,  # already reported
    StoreError,  # the requester's disk
)


class Work(NamedTuple):
    files: TaskFiles
    deadline_s: float


@final
class ReportedFailures:
    def __init__(self, history: ExecutorHistory) -> None:
        self._history: Final = history
        self._codes: Final = FIFOCache[bytes, dict[PeerId, str]](MAX_FAILURES)

    def add(self, work: Work, executor: PeerId, failure: ZeroStateError) -> None:
        """Remember a failure, unless it has a known cause outside the module."""
        if (
            is_disconnect(failure)
            or is_disk_refusal(failure)
            or isinstance(failure, _IGNORED)
        ):
            return
        key = _key(work)
        codes = self._codes[key] = self._codes.get(key, {})
        if len(codes) < MAX_EXECUTORS:
            codes[executor] = getattr(failure, "remote_code", failure.code)

    def refute(self, work: Work, executor: PeerId) -> list[Mismatch]:
        """Return the failures of others for work that `executor` has completed, and count them.

        A failure that two executors have reported is reproducible, and is omitted.
        """
        # Without failures, a job must not pay for the key.
        codes = self._codes.pop(_key(work), {}) if self._codes else {}
        reported, refuted = list(codes.values()), []
        for other, code in codes.items():
            if other != executor and reported.count(code) == 1:
                reason = f"it failed with {code}, and another executor succeeded"
                refuted.append(Mismatch(other, reason))
                if code != TaskDeadlineError.code:  # silence has its own incident
                    self._history.record_unreproduced(other)
        return refuted


def _key(work: Work) -> bytes:
    manifest = work.files.manifest.model_dump_json(
        exclude={"price": True, "capabilities": True, "limits": {"fuel"}}
    )
    text = f"{work.files.input_sha256.hex()} {work.deadline_s} {manifest}"
    return hashlib.sha256(text.encode()).digest()
