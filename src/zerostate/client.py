"""Synchronous client for running tasks through a node, in the style of `concurrent.futures`.

Requires the ``cli`` and ``node`` extras, and a running node on this machine.
"""

import asyncio
import concurrent.futures
import logging
import os
import sys
import threading
import time
from collections import Counter
from collections.abc import (
    Callable,
    Coroutine,
    Generator,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
    Sized,
)
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final, Literal, Self, TypedDict, TypeVar, Unpack, final, overload

from typing_extensions import override

from zerostate._base.platform.peers import require_linux
from zerostate.errors import SpotCheckError, TaskFailedError, ZeroStateError
from zerostate.execution.bundle import unpack
from zerostate.jobs.calls import Calls
from zerostate.jobs.directories import expand_directories
from zerostate.jobs.job_directory import SavedOutput
from zerostate.jobs.node_lookup import RESPONSE_TIMEOUT_S
from zerostate.jobs.options import TaskOptions
from zerostate.jobs.program import Program
from zerostate.jobs.read_ahead import Input, ReadAhead, first_inputs
from zerostate.jobs.reports import archived_output
from zerostate.jobs.runner import Attempt, JobRunner, Part, connect, new_job_id
from zerostate.jobs.streamed_job import Outcome, StreamedJob, input_of, part_of
from zerostate.telemetry import TraceCarrier

__all__ = ["Client", "Options", "TaskFuture", "TaskResult"]

_WARN_INTERVAL_S: Final = 10.0
"""Interval for checking whether tasks wait while none is running."""

_logger: Final = logging.getLogger("zerostate.client")

_Path = str | os.PathLike[str]
_Result = TypeVar("_Result")


class Options(TypedDict, total=False):
    """Keyword arguments of `Client.submit` and `Client.map`."""

    args: Sequence[str]
    """The module's command-line arguments."""
    env: Mapping[str, str]
    """The module's environment variables."""
    files: Mapping[str, _Path]
    """Paths of input files or directories, by the names under which the module sees them."""
    manifest: Mapping[str, object]
    """Manifest fields, such as ``limits`` or ``price``."""
    requirements: _Path
    """Requirements file with a script's pure-Python dependencies."""
    deadline_s: float
    """Timeout of one attempt, from its acceptance; the default is that of ``task submit``."""
    queue_s: float
    """How long to wait for an executor; the default is that of ``task submit``."""
    spot_check: float
    """Probability, from 0 to 1, that a result is re-executed before payment."""
    spot_check_by: Literal["local", "executor"]
    """Where it is re-executed; the default is the node's setting."""


@final
@dataclass(frozen=True, slots=True)
class TaskResult:
    """The result of a successful task."""

    output: bytes
    """The module's standard output."""
    files: Mapping[str, bytes] = field(repr=False)
    """The files that the module wrote, by name."""
    task_id: str
    trace_id: str
    executor: str
    """The executor's peer id."""
    price: int
    """The amount paid in minor units, including `spot_check_cost`."""
    spot_check: str | None = None
    """``confirmed`` or ``undecided``; None if the result was not checked."""
    spot_check_cost: int = 0
    """The amount paid to other executors for checking the result."""


@final
class TaskFuture(concurrent.futures.Future[TaskResult]):
    """A future that can also be cancelled while its task is running.

    If the task fails, its exception is a `zerostate.errors.TaskFailedError`.
    """

    def __init__(
        self,
        stop: Callable[["TaskFuture"], bool],
        wait_reason: Callable[["TaskFuture"], str | None] = lambda _future: None,
    ) -> None:
        super().__init__()
        self._stop = stop
        self._wait_reason = wait_reason
        self._cancelling = threading.RLock()

    @property
    def waiting(self) -> str | None:
        """Why the task is not executing yet, or None."""
        return self._wait_reason(self)

    @override
    def cancel(self) -> bool:
        """Cancel the task at no cost, and wait for the node's confirmation.

        Returns:
            False if the result has already arrived; the future then completes normally.
        """
        with self._cancelling:
            if not self.done() and self._stop(self):
                super().cancel()
                self.set_running_or_notify_cancel()
        return self.cancelled()


@final
class Client:
    """Runs tasks on all executors that a node can reach. Thread-safe.

    As a context manager, it waits for all tasks on exit, or cancels them if the block
    raised an exception.

    Args:
        node: The node's data directory, control socket or settings file. Defaults to
            ``$ZEROSTATE_NODE``.
        retries: Additional attempts after a failure that the module did not cause.
        budget: Limit on the total price of the client's tasks, in minor units. A task
            that the remainder does not cover fails with `PriceError`.

    Raises:
        ConfigError: `node` does not identify a node.
        NodeNotRunningError: The node is not running.
    """

    def __init__(
        self, node: _Path | None = None, *, retries: int = 2, budget: int | None = None
    ) -> None:
        require_linux()
        if retries < 0:
            raise ValueError(f"retries must be >= 0, got {retries}")
        self._node: Final = connect(None if node is None else Path(node))
        self._runner: Final = JobRunner(self._node, retries=retries, budget=budget)
        self._calls: Final = Calls(self._node, self._runner)
        self._job_id: Final = new_job_id()
        self._lock: Final = threading.Lock()
        self._is_shut_down = False
        self._parts: Final[dict[TaskFuture, Part]] = {}
        self._earlier_suspects: Final = set[str]()
        # Both are changed only on the event loop.
        self._tasks: Final[dict[TaskFuture, asyncio.Task[Outcome]]] = {}
        self._jobs: Final[dict[asyncio.Task[None], ReadAhead[TaskResult]]] = {}
        # Done callbacks run here, so that they cannot block the event loop.
        self._resolver: Final = concurrent.futures.ThreadPoolExecutor(1)
        self._loop: Final = asyncio.new_event_loop()
        self._closing: Final = asyncio.Event()
        self._thread: Final = threading.Thread(
            target=self._serve, name="zerostate-client", daemon=True
        )
        self._thread.start()
        try:
            info = self._call(self._node.call("info", {}, timeout_s=RESPONSE_TIMEOUT_S))
        except BaseException:
            self.shutdown()
            raise
        self._runner.spot_check_by = info.get("spot_check_by")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_details: object) -> None:
        self.shutdown(cancel_futures=kind is not None)

    @property
    def cost(self) -> int:
        """The total price of the finished tasks, in minor units."""
        return self._runner.cost

    @property
    def suspects(self) -> frozenset[str]:
        """The executors that failed a spot check. Their unconfirmed results may be wrong."""
        return frozenset({*self._runner.mismatches, *self._earlier_suspects})

    def submit(
        self,
        module: _Path,
        task_input: bytes | _Path = b"",
        /,
        **options: Unpack[Options],
    ) -> TaskFuture:
        """Schedule one task, whose attempts share one span below the current span.

        Args:
            module: Path of a WebAssembly module or a Python script.
            task_input: Standard input, or the path of a file that contains it. Files
                must not change until the task has finished.
            options: See `Options`.

        Raises:
            ZeroStateError: The module, a file or the manifest is invalid.
            RuntimeError: The client has been shut down.
        """
        program = _load(module, options)
        ids = {"job_id": self._job_id, "trace_headers": TraceCarrier.inject().headers()}
        part = part_of(program, ids, input_of(task_input, ""))

        async def start() -> TaskFuture:
            future = self._future_of(asyncio.create_task(self._calls.run(part)))
            self._parts[future] = part
            return future

        return self._call_unless_shut_down(start)

    @overload
    def map(
        self,
        module: _Path,
        inputs: Iterable[bytes | _Path],
        /,
        *,
        timeout: float | None = None,
        output_dir: _Path | None = None,
        return_exceptions: Literal[False] = False,
        **options: Unpack[Options],
    ) -> Iterator[TaskResult]: ...

    @overload
    def map(
        self,
        module: _Path,
        inputs: Iterable[bytes | _Path],
        /,
        *,
        timeout: float | None = None,
        output_dir: _Path | None = None,
        return_exceptions: bool,
        **options: Unpack[Options],
    ) -> Iterator[TaskResult | ZeroStateError]: ...

    def map(
        self,
        module: _Path,
        inputs: Iterable[bytes | _Path],
        /,
        *,
        timeout: float | None = None,
        output_dir: _Path | None = None,
        return_exceptions: bool = False,
        **options: Unpack[Options],
    ) -> Iterator[TaskResult | ZeroStateError]:
        """Schedule one task per input, and return an iterator over the results in order.

        The tasks form one job, whose span is a child of the current span. The iterator
        raises the first failure, or `TimeoutError` once `timeout` seconds have passed
        since the call, and then cancels the remaining tasks. See `submit` for the
        other arguments.

        With `return_exceptions`, the iterator yields an input's error in place of its
        result, and continues. It still raises an error that affects the whole job.

        After the last result, it raises `SpotCheckError` if an executor has been caught
        whose unchecked results it has already yielded; see `suspects`.

        A large generator is read as the results are consumed. With
        `output_dir`, the outputs are saved there, and the job resumes as ``task map`` does.
        """
        until_s = None if timeout is None else time.monotonic() + timeout
        params = {
            "name": Path(module).name,
            "inputs": len(inputs) if isinstance(inputs, Sized) else None,
            "trace_headers": TraceCarrier.inject().headers(),
        }
        job = StreamedJob(self._node, self._runner, _load(module, options), params)
        job.returns_errors = return_exceptions
        unread: Iterator[Input] = (
            input_of(source, str(number)) for number, source in enumerate(inputs)
        )
        try:
            if output_dir is not None:
                unread = job.resume(unread, Path(output_dir).absolute())
            is_in_memory = isinstance(inputs, list | tuple)
            first, is_whole = (
                (list(unread), True) if is_in_memory else first_inputs(unread)
            )
            if output_dir is not None or not is_whole:
                # An exhausted iterator frees its list, which `chain` would keep.
                first, unread = [], chain(iter(first), unread)
            stream = self._call_unless_shut_down(
                partial(self._start_job, job, first, unread, until_s)
            )
        except BaseException:
            job.close()
            raise
        stream.fill()
        results = self._unless_suspect(stream.results(), job)
        return results if output_dir is None else _until_closed(results, job)

    def _unless_suspect(
        self,
        results: Generator[TaskResult | ZeroStateError, None, None],
        job: StreamedJob,
    ) -> Iterator[TaskResult | ZeroStateError]:
        """Yield `results`, and then raise if some of them have turned out to be suspect."""
        unchecked = Counter[str]()
        with closing(results):
            for result in results:
                if isinstance(result, TaskResult) and result.spot_check != "confirmed":
                    unchecked[result.executor] += 1
                yield result
        job.is_closed.wait()
        self._earlier_suspects.update(job.suspects)
        if caught := sorted(unchecked.keys() & job.suspects):
            count = sum(unchecked[executor] for executor in caught)
            raise SpotCheckError(
                f"{', '.join(caught)} failed a spot check, and had returned {count} of"
                " these results unchecked"
            ).with_hint(
                "submit those inputs again; with output_dir, the same call repeats only them"
            )

    def cancel(self, *futures: TaskFuture) -> bool:
        """Cancel `futures`, or all unfinished tasks; return whether all were cancelled."""
        if not futures:
            for stream in tuple(self._jobs.values()):
                stream.end(concurrent.futures.CancelledError())
        # Newest first, so that a queued task does not take the worker of a cancelled one.
        selected = reversed(futures or tuple(self._tasks))
        return all([future.cancel() for future in selected])  # noqa: C419  # no short circuit

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: FBT001, FBT002  # as in concurrent.futures
        """Reject further tasks, and release the client's threads when all have finished.

        Unless they are cancelled, the jobs of `map` first read their remaining inputs.

        Args:
            wait: Block until then.
            cancel_futures: Cancel all unfinished tasks first.
        """
        with self._lock:
            was_shut_down, self._is_shut_down = self._is_shut_down, True
        if cancel_futures:
            self.cancel()
        if not was_shut_down:
            self._loop.call_soon_threadsafe(self._closing.set)
        try:
            errors = [each.drain(waits=wait) for each in tuple(self._jobs.values())]
        except BaseException:
            self.cancel()
            raise
        if wait:
            self._thread.join()
        # Nobody may read the results, which would raise it too.
        if error := next(filter(None, errors), None):
            raise error

    def _serve(self) -> None:
        async def drain() -> None:
            await self._closing.wait()
            await asyncio.sleep(0)  # start the calls that other threads have scheduled
            while others := asyncio.all_tasks() - {asyncio.current_task()}:
                await asyncio.wait(others)

        self._warn_if_stuck(None)
        self._loop.run_until_complete(drain())
        # `_stop` may have scheduled a call while the last task was finishing.
        with self._lock:
            self._loop.run_until_complete(drain())
        self._resolver.shutdown()
        self._loop.close()

    def _wait_reason(self, future: TaskFuture) -> str | None:
        part = self._parts.get(future)
        return None if part is None else self._runner.wait_reason(part)

    def _warn_if_stuck(self, earlier: str | None) -> None:
        reasons = () if self._runner.running else self._runner.waiting.values()
        if (reason := next(iter(reasons), None)) and earlier is None:
            _logger.warning("tasks are waiting, and none is running: %s", reason)
        self._loop.call_later(_WARN_INTERVAL_S, self._warn_if_stuck, reason)

    def _call(self, work: Coroutine[object, object, _Result]) -> _Result:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def _call_unless_shut_down(
        self, work: Callable[[], Coroutine[object, object, _Result]]
    ) -> _Result:
        with self._lock:
            if self._is_shut_down:
                raise RuntimeError("cannot schedule new tasks after shutdown")
            return self._call(work())

    async def _start_job(
        self,
        job: StreamedJob,
        first: Iterable[Input],
        inputs: Iterator[Input],
        until_s: float | None,
    ) -> ReadAhead[TaskResult]:
        async def start(task_input: Input) -> TaskFuture:
            return self._future_of(job.start(task_input))

        await job.settle_earlier_runs()
        self._earlier_suspects.update(job.earlier_suspects)
        # This task keeps the event loop running until the last input has been read.
        running = asyncio.create_task(job.run())
        running.add_done_callback(self._jobs.pop)
        self._jobs[running] = ReadAhead(
            [await start(each) for each in first],
            inputs,
            lambda task_input: self._call(start(task_input)),
            lambda: self._loop.call_soon_threadsafe(job.has_all_inputs.set),
            until_s,
            returned_error=job.returned_error,
        )
        return self._jobs[running]

    def _future_of(self, task: asyncio.Task[Outcome]) -> TaskFuture:
        future = TaskFuture(self._stop, self._wait_reason)
        self._tasks[future] = task
        task.add_done_callback(partial(self._on_done, future))
        return future

    def _on_done(self, future: TaskFuture, task: asyncio.Task[Outcome]) -> None:
        del self._tasks[future]
        self._parts.pop(future, None)
        if not task.cancelled():
            self._resolver.submit(_resolve, future, task.result)

    def _stop(self, future: TaskFuture) -> bool:
        async def stop(task: asyncio.Task[Outcome]) -> bool:
            task.cancel()
            await asyncio.wait([task])
            return task.cancelled()

        with self._lock:
            task = self._tasks.get(future)
            if task is None:
                return False
            stopped = asyncio.run_coroutine_threadsafe(stop(task), self._loop)
        return stopped.result()


def _load(module: _Path, options: Options) -> Program:
    if unknown := options.keys() - Options.__annotations__.keys():
        raise TypeError(f"unexpected keyword argument {min(unknown)!r}")
    if isinstance(options.get("args"), str):
        raise TypeError("args must be a sequence of strings, not a string")
    if not 0 <= ((ratio := options.get("spot_check")) or 0) <= 1:
        raise ValueError(f"spot_check must be between 0 and 1, got {ratio}")
    if (by := options.get("spot_check_by")) not in (None, "local", "executor"):
        raise ValueError(f"spot_check_by must be 'local' or 'executor', got {by!r}")
    task = TaskOptions(
        module=Path(module),
        args=options.get("args", ()),
        input=None,
        files=expand_directories(
            (name, Path(path)) for name, path in options.get("files", {}).items()
        ),
        env={name: str(value) for name, value in options.get("env", {}).items()},
        manifest=None,
        requirements=Path(file) if (file := options.get("requirements")) else None,
        deadline_s=options.get("deadline_s"),
        queue_s=options.get("queue_s"),
        spot_check_ratio=ratio,
        spot_check_by=by,
    )
    return Program.load(task, options.get("manifest"))


def _resolve(future: TaskFuture, outcome_of: Callable[[], Outcome]) -> None:
    try:
        outcome = outcome_of()
        result = (
            _result_of(outcome)
            if isinstance(outcome, Attempt)
            else _saved_result(outcome)
        )
    except Exception as exc:  # noqa: BLE001  # raised again by Future.result
        future.set_exception(exc)
    else:
        future.set_result(result)


def _result_of(attempt: Attempt) -> TaskResult:
    task, failure = attempt.task, attempt.failure
    if failure is not None:
        error = TaskFailedError(failure.message)
        error.reason, error.hint = failure.code, failure.hint
        error.task_id, error.stderr = (
            attempt.task_id,
            str(task.get("stderr_preview") or ""),
        )
        raise error
    output, files = archived_output(task), {}
    if task.get("files") is not None:
        bundle = unpack(output)
        output = bytes(bundle.stream)
        files = {name: bytes(data) for name, data in bundle.files.items()}
    trace_id, executor = str(attempt.report["trace_id"]), str(task["executor"])
    result = TaskResult(
        output, files, attempt.task_id, trace_id, executor, attempt.price
    )
    if check := attempt.spot_check:
        return replace(result, spot_check=check.verdict, spot_check_cost=check.cost)
    return result


def _saved_result(saved: SavedOutput) -> TaskResult:
    headers = {name: str(value) for name, value in saved.trace_headers.items()}
    return TaskResult(
        *saved.read(),
        task_id=saved.task_id,
        trace_id=TraceCarrier.from_headers(headers).trace_id,
        executor=saved.executor,
        price=saved.price,
        spot_check=saved.spot_check,
        spot_check_cost=saved.spot_check_cost,
    )


def _until_closed(results: Iterator[_Result], job: StreamedJob) -> Iterator[_Result]:
    """Yield results, and then wait until another run can open the job's directory."""
    try:
        yield from results
    finally:
        # Ctrl-C may leave a task running until the client cancels it.
        if not (sys.is_finalizing() or isinstance(sys.exception(), KeyboardInterrupt)):
            job.is_closed.wait()
