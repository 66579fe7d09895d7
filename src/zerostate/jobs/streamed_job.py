"""The job of `Client.map`, whose inputs arrive while it runs."""

import asyncio
import logging
import os
import threading
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, suppress
from itertools import chain, islice
from pathlib import Path
from typing import Final, TypeAlias, final

from zerostate.errors import (
    InputFileError,
    OutputError,
    PriceError,
    TaskFailedError,
    ZeroStateError,
)
from zerostate.jobs.control import ControlClient
from zerostate.jobs.job_directory import (
    SavedOutput,
    fingerprint_of_outputs,
    label_inputs,
    open_job_directory,
)
from zerostate.jobs.program import Program
from zerostate.jobs.read_ahead import Input
from zerostate.jobs.reports import object_field
from zerostate.jobs.resumption import ResumableJob
from zerostate.jobs.runner import Attempt, JobRunner, Part, new_job_id
from zerostate.jobs.span import JobSpan

Source: TypeAlias = bytes | str | os.PathLike[str]
Outcome: TypeAlias = Attempt | SavedOutput

_logger: Final = logging.getLogger("zerostate.client")


def input_of(source: Source, label: str) -> Input:
    """Return a file under its name, or a copy of bytes under `label`."""
    if isinstance(source, bytes | bytearray | memoryview):
        return Input(label, bytes(source))
    path = Path(source).absolute()
    return Input(path.name, path)


def part_of(program: Program, ids: Mapping[str, object], task_input: Input) -> Part:
    """Return the work for an input that no later run resumes."""
    label, source = task_input
    params = {**program.params, "label": label}
    if isinstance(source, Path):
        params = program.params_for(label)
    return Part(
        key=new_job_id(),
        params={**params, **ids},
        input=source,
        manifest=program.manifest,
    )


@final
class StreamedJob:
    """The tasks and the span of a job. `run` and `start` need the event loop.

    Attributes:
        returns_errors: Whether the caller receives an input's error as its result.
        has_all_inputs: Set it when no more inputs will be started.
        is_closed: Set when the job has released its output directory.
        suspects: From then on, the executors whose unchecked results in this job may be wrong.
    """

    def __init__(
        self,
        node: ControlClient,
        runner: JobRunner,
        program: Program,
        span_params: Mapping[str, object],
    ) -> None:
        self._node: Final = node
        self._runner: Final = runner
        self._program: Final = program
        self._params: Final = {**span_params, "job_id": new_job_id()}
        self._span = JobSpan(node, self._params)
        self._resumable: ResumableJob | None = None
        self._resources: Final = ExitStack()
        self._active: Final = set[asyncio.Task[Outcome]]()
        self._inputs = self._cost = 0
        self._unchecked: Final = Counter[str]()
        self._error_code = ""
        self._hopeless_ids: Final = set[str]()
        self._earlier_mismatches: Final = Counter[str]()
        self.suspects: Final = set[str]()
        self.returns_errors = False
        self.has_all_inputs: Final = asyncio.Event()
        self.is_closed: Final = threading.Event()

    def resume(self, inputs: Iterator[Input], output_dir: Path) -> Iterator[Input]:
        """Lock an output directory, and return the inputs with the names of their outputs.

        Raises:
            ZeroStateError: An input file or the directory is unusable.
            TypeError: The inputs mix bytes and paths.
        """
        first = list(islice(inputs, 1))
        are_files = any(isinstance(each.source, Path) for each in first)
        inputs = _of_one_kind(chain(first, inputs), are_files=are_files)
        files = _labelled_files(inputs, output_dir) if are_files else {}
        program = self._program.resuming(fingerprint_of_outputs(output_dir))
        program = self._resources.enter_context(program.snapshot())
        directory = self._resources.enter_context(
            open_job_directory(output_dir, program.fingerprint)
        )
        files = directory.bind(files, has_files=program.manifest.files)
        self._params["job_id"] = directory.job_id
        if directory.trace_headers:
            self._params["trace_headers"] = directory.trace_headers
        if are_files:
            self._params["inputs"] = len(files)
        self._span = JobSpan(
            self._node,
            self._params,
            lambda started: directory.record_trace(
                object_field(started, "trace_headers")
            ),
        )
        self._resumable = ResumableJob(self._runner, program, directory, self._span)
        return map(Input._make, files.items()) if are_files else inputs

    @property
    def earlier_suspects(self) -> set[str]:
        """The executors that have failed a spot check in earlier runs."""
        return self._resumable.directory.suspects if self._resumable else set()

    def returned_error(self, error: BaseException | None) -> ZeroStateError | None:
        """Return `error` if it is an input's result, or None if it stops the job."""
        if not self.returns_errors:
            return None
        if isinstance(error, TaskFailedError):
            return None if error.task_id in self._hopeless_ids else error
        # Later inputs may have reserved their price, so their results must not be lost.
        return error if isinstance(error, InputFileError | PriceError) else None

    async def settle_earlier_runs(self) -> None:
        """Stop the tasks of a killed run, because this run may never reach their inputs."""
        self._earlier_mismatches.update(self._runner.mismatches)
        if self._resumable:
            self._resumable.directory.record_suspects(await self._runner.suspects())
            await self._resumable.settle_earlier_runs({})

    def start(self, task_input: Input) -> asyncio.Task[Outcome]:
        self._inputs += 1
        task = asyncio.create_task(self._process(task_input))
        self._active.add(task)
        task.add_done_callback(self._active.discard)
        return task

    async def run(self) -> None:
        """Wait for all tasks, and then end the span and release the directory."""
        try:
            await self.has_all_inputs.wait()
            if self._active:
                await asyncio.wait(self._active)
            await self._end_span()
        finally:
            self.close()

    def close(self) -> None:
        try:
            self._resources.close()
        finally:
            self.is_closed.set()

    async def _process(self, task_input: Input) -> Outcome:
        try:
            outcome = await self._outcome(task_input)
        except InputFileError:
            self._span.count_failure()
            raise
        except ZeroStateError as exc:
            self._error_code = self._error_code or exc.code
            raise
        if isinstance(outcome, Attempt) and outcome.failure is not None:
            self._span.count_failure()
        else:
            self._span.count_completion()
        return outcome

    async def _outcome(self, task_input: Input) -> Outcome:
        if self._resumable is None:
            part = part_of(
                self._program, {"job_id": self._params["job_id"]}, task_input
            )
            part.span = self._span
            attempt = await self._runner.run(part)
            if part.is_hopeless:
                self._hopeless_ids.add(attempt.task_id)
            self._cost += attempt.price
            self._unchecked[attempt.unchecked_executor or ""] += 1
            return attempt
        processed = await self._resumable.process(*task_input)
        if processed is None:
            return self._resumable.directory.saved_output(task_input.label)
        if processed.is_hopeless:
            self._hopeless_ids.add(processed.attempt.task_id)
        if processed.has_changed:
            _logger.warning("%s changed while it was being processed", task_input.label)
        return processed.attempt

    async def _end_span(self) -> None:
        # A client outlives the node's distrust, so its earlier mismatches do not count.
        caught = self._runner.mismatches - self._earlier_mismatches
        self.suspects.update(caught, await self._runner.suspects())
        if self._resumable:
            directory = self._resumable.directory
            cost = sum(directory.prices.values())
            # The journal also marks them, so a failure only postpones this to the next run.
            with suppress(OutputError):
                directory.record_suspects(self.suspects)
                directory.discard_suspect_outputs()
            suspects = list(directory.suspect_outputs().values())
        else:
            cost = self._cost
            suspects = [
                each for each in self._unchecked.elements() if each in self.suspects
            ]
        # A known total remains, because a cancelled job has not read all its inputs.
        inputs = self._inputs if self._params.get("inputs") is None else None
        await self._span.end(cost, self._error_code, suspects, inputs=inputs)


def _of_one_kind(inputs: Iterable[Input], *, are_files: bool) -> Iterator[Input]:
    for each in inputs:
        if isinstance(each.source, Path) != are_files:
            raise TypeError(
                "with output_dir, the inputs must be all bytes or all paths"
            )
        yield each


def _labelled_files(inputs: Iterable[Input], output_dir: Path) -> dict[str, Path]:
    """Label files as ``task map`` does, given that each input must have its own result."""
    paths = [source for _, source in inputs if isinstance(source, Path)]
    files = label_inputs(paths, output_dir)
    if len(files) != len(paths) or any(path.is_dir() for path in paths):
        raise ValueError("with output_dir, the inputs must be distinct files")
    return files
