"""The inputs of a job whose outputs and attempts are recorded in a directory."""

import hashlib
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, final

from zerostate.errors import InputFileError, ZeroStateError
from zerostate.jobs.control import ControlClient
from zerostate.jobs.job_directory import JobDirectory
from zerostate.jobs.node_lookup import RESPONSE_TIMEOUT_S
from zerostate.jobs.program import Program
from zerostate.jobs.runner import Attempt, JobRunner, Part
from zerostate.jobs.span import JobSpan


class Processed(NamedTuple):
    """The last attempt for an input.

    Attributes:
        is_hopeless: Whether its failure is likely to affect all other inputs too.
        has_changed: Whether the input file was modified while it was being processed.
    """

    attempt: Attempt
    is_hopeless: bool
    has_changed: bool


@final
class ResumableJob:
    """One run of a job, which skips the inputs that earlier runs have completed.

    An unchecked output of an executor that has failed a spot check does not count.
    """

    def __init__(
        self,
        runner: JobRunner,
        program: Program,
        directory: JobDirectory,
        span: JobSpan,
    ) -> None:
        self._runner: Final = runner
        self._program: Final = program
        self._span: Final = span
        self.directory: Final = directory

    async def settle_earlier_runs(self, inputs: Mapping[str, Path]) -> dict[str, Path]:
        """Settle the tasks that a killed run left behind, except those for `inputs`.

        An input that has changed, or is no longer selected, may still have been paid for.

        Returns:
            The inputs whose tasks this run continues.

        Raises:
            ZeroStateError: The node did not respond, or the journal is not writable.
        """
        continued: dict[str, Path] = {}
        for task_id, (label, _) in list(self.directory.unsettled.items()):
            part = None
            if path := inputs.get(label):
                with suppress(InputFileError):
                    part = self._part(label, path, _sha256(path))
            if part is not None and part.task_id == task_id:
                continued[label] = inputs[label]
            else:
                price = await self._runner.settle(task_id)
                self.directory.record_settlement(task_id, price)
        return continued

    async def settle_interrupted(self) -> None:
        """Stop the tasks without a recorded outcome, and take the cost from the journal.

        An interruption can lose a response after the node has paid for it. The next run
        still collects that output, and does not count its price again.

        Raises:
            ZeroStateError: The node did not respond, or the journal is not writable.
        """
        try:
            for task_id in list(self.directory.unsettled):
                attempt = await self._runner.stop(task_id)
                self.directory.record_settlement(task_id, attempt.price)
                self.directory.record_debts(attempt)
        finally:
            self._runner.cost = sum(self.directory.prices.values())

    async def process(self, label: str, source: Path | bytes) -> Processed | None:
        """Run an input and save its output, or return None if that is up to date.

        Raises:
            ZeroStateError: A file is unreadable or not writable, or see `JobRunner.run`.
        """
        input_sha256 = _sha256(source)
        part = self._part(label, source, input_sha256)
        if part is None:
            return None
        part.on_retry = partial(self.directory.record, label, input_sha256)
        attempt = await self._runner.run(part)
        has_changed = isinstance(source, Path) and _has_changed(source, input_sha256)
        # The node may have read either version, so the next run must repeat the input.
        self.directory.record(label, "" if has_changed else input_sha256, attempt)
        return Processed(attempt, part.is_hopeless, has_changed)

    def _part(self, label: str, source: Path | bytes, input_sha256: str) -> Part | None:
        """Return the work for an input, or None if its output is up to date."""
        directory, number = self.directory, 1
        latest, is_suspect = directory.latest(label), directory.is_suspect(label)
        if latest is not None:
            is_done = latest.output_bytes is not None and not is_suspect
            is_current = is_done and latest.input_sha256 == input_sha256
            if is_current and directory.has_output(latest):
                return None
            # A deleted output is copied from the node again, if it still has it.
            number = latest.attempt + (not is_current)
        part = Part(
            key=f"{directory.job_id} {input_sha256} {label!a}",
            params={**self._program.params_for(label), "job_id": directory.job_id},
            input=source,
            manifest=self._program.manifest,
            span=self._span,
            number=number,
            counted=directory.prices,
            # Not for all inputs: retries also avoid an executor until it completes a task.
            failed_on=sorted(directory.suspects) if is_suspect else [],
            on_reserve=partial(directory.record_reservation, label),
        )
        _, part.committed = directory.unsettled.get(part.task_id, (label, 0))
        return part


async def confirm_payments(node: ControlClient, directory: JobDirectory) -> None:
    """Record the deferred payments that the node has made since. Errors are ignored."""
    with suppress(ZeroStateError):
        for task_id in list(directory.unpaid):
            params = {"task_id": task_id}
            status = await node.call(
                "task_is_paid", params, timeout_s=RESPONSE_TIMEOUT_S
            )
            if status.get("is_paid"):
                directory.record_payment(task_id)


def _has_changed(path: Path, sha256: str) -> bool:
    try:
        return _sha256(path) != sha256
    except InputFileError:
        return False  # deleted after it was read


def _sha256(source: Path | bytes) -> str:
    if isinstance(source, bytes):
        return hashlib.sha256(source).hexdigest()
    try:
        with source.open("rb") as file:
            return hashlib.file_digest(file, "sha256").hexdigest()
    except OSError as exc:
        raise InputFileError(f"input {source}: {exc.strerror}") from exc
