"""Execution of ``task map``: one task per input, with progress and a summary."""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, final

from zerostate._base.failures import Failure
from zerostate.cli.failures import (
    EXIT_OK,
    EXIT_TASK,
    exit_code_of,
    failure_lines,
    one_line,
)
from zerostate.cli.output import (
    Response,
    json_errors,
    print_json,
    print_notes,
    print_text,
)
from zerostate.cli.responses import parse_optional
from zerostate.cli.task.job_failures import (
    FIRST_INPUTS,
    JobFailures,
    move_lines,
    suspect_output_lines,
)
from zerostate.cli.task.termination import run_until_stopped
from zerostate.errors import ZeroStateError
from zerostate.jobs.control import ControlClient
from zerostate.jobs.file_job import FailedInput, FileJob
from zerostate.jobs.job_directory import (
    JobDirectory,
    fingerprint_of_outputs,
    label_inputs,
    open_job_directory,
)
from zerostate.jobs.node_lookup import RESPONSE_TIMEOUT_S
from zerostate.jobs.options import TaskOptions
from zerostate.jobs.program import Program
from zerostate.jobs.reports import object_field
from zerostate.jobs.resumption import ResumableJob, confirm_payments
from zerostate.jobs.runner import JobRunner, connect
from zerostate.jobs.span import JobSpan
from zerostate.telemetry.environment import carrier_from_environment

REFRESH_S: Final = 0.25
"""Refresh interval of the progress bar."""

LOG_INTERVAL_S: Final = 10.0
"""Interval between progress lines if standard error is not a terminal."""

WARNING_INTERVAL_S: Final = 5.0
"""Interval at which the node is asked for new warnings, such as a low balance."""


def run_map(
    options: TaskOptions,
    paths: Sequence[Path],
    output_dir: Path,
    *,
    node: Path | None,
    retries: int,
    budget: int | None,
    as_json: bool,
    keep_going: bool = False,
) -> int:
    """Run or resume a job, print its summary and return the exit code.

    Raises:
        ZeroStateError: The job could not be started.
    """
    started_s = time.monotonic()
    hidden: list[Path] = []
    with json_errors(as_json=as_json):
        inputs = label_inputs(paths, output_dir, hidden)
        program = Program.load(options)
        program = program.resuming(fingerprint_of_outputs(output_dir))
        client = connect(node)
        info = asyncio.run(client.call("info", {}, timeout_s=RESPONSE_TIMEOUT_S))
        warnings = _NodeWarnings(client)
        warnings.print_new(info)
        with (
            program.snapshot() as program,
            open_job_directory(output_dir, program.fingerprint) as directory,
        ):
            inputs = directory.bind(inputs, has_files=program.manifest.files)
            runner = JobRunner(
                client,
                retries=retries,
                budget=budget,
                cost=sum(directory.prices.values()),
                inputs=len(inputs),
            )
            runner.spot_check_by = info.get("spot_check_by")
            limits = {"inputs": len(inputs), "budget": budget}
            span_params = {"name": options.module.name, **limits}
            job = _Job(client, runner, program, directory, span_params)
            if not keep_going and len(inputs) > FIRST_INPUTS:
                job.first_labels = list(inputs)[:FIRST_INPUTS]
            error = (
                run_until_stopped(warnings.during(job.run(inputs))) or job.files.error
            )
            if directory.unsettled:  # a repeated Ctrl-C aborts the job's own clean-up
                run_until_stopped(job.files.settle())
            asyncio.run(confirm_payments(client, directory))
    if as_json:
        stopped = {} if error is None else {"error": error.as_json()}
        print_json(job.summary(len(inputs)) | stopped)
    else:
        names = _peer_names(client)
        elapsed_s = time.monotonic() - started_s
        print_text(job.lines(len(inputs), output_dir, names, elapsed_s))
    print_notes(_hidden_input_notes(hidden))
    asyncio.run(warnings.refresh())
    if runner.warning:
        print_notes([one_line(f"warning: {runner.warning}")])
    if error is not None:
        print_notes(failure_lines(error))
    if job.completed == len(inputs):
        return EXIT_OK
    remedy = "fix the cause, then run the command again"
    if error is not None and error.code in {"interrupted", "terminated"}:
        remedy = "run the same command again"
    print_notes([f"note: {remedy} to process the remaining inputs"])
    return EXIT_TASK if error is None else exit_code_of(error)


def _hidden_input_notes(hidden: Sequence[Path]) -> list[str]:
    if not hidden:
        return []
    others = f" and {len(hidden) - 1:,} more" if hidden[1:] else ""
    return [f"note: skipped the hidden {hidden[0]}{others}; to process one, name it"]


def _peer_names(client: ControlClient) -> Response:
    with suppress(ZeroStateError):
        params = {"wait_for_names": True}
        info = asyncio.run(client.call("info", params, timeout_s=RESPONSE_TIMEOUT_S))
        return object_field(info, "peer_names") or {}
    return {}


def _warn_of_change(label: str) -> None:
    print_notes([f"warning: {label} changed while it was being processed"])


@final
class _NodeWarnings:
    """Printer of the node's warnings, each once."""

    def __init__(self, client: ControlClient) -> None:
        self._client: Final = client
        self._subjects: Final = set[str]()

    def print_new(self, info: Response) -> None:
        for text in parse_optional(list[str], info.get("warnings")) or ():
            # The details after the colon, such as the balance, keep changing.
            if (subject := text.partition(": ")[0]) not in self._subjects:
                self._subjects.add(subject)
                print_notes([one_line(f"warning: {text}")])

    async def refresh(self) -> None:
        # The node may be restarting, and the terminal may be closed.
        with suppress(ZeroStateError, OSError):
            self.print_new(
                await self._client.call("info", {}, timeout_s=RESPONSE_TIMEOUT_S)
            )

    async def during(self, work: Awaitable[None]) -> None:
        follower = asyncio.create_task(self._follow())
        try:
            await work
        finally:
            follower.cancel()

    async def _follow(self) -> None:
        while True:
            await asyncio.sleep(WARNING_INTERVAL_S)
            await self.refresh()


@final
class _Job:
    """The progress and the summary of one run of a job.

    Attributes:
        first_labels: The inputs that stop a job without outputs if they all fail alike.
    """

    def __init__(
        self,
        client: ControlClient,
        runner: JobRunner,
        program: Program,
        directory: JobDirectory,
        span_params: Response,
    ) -> None:
        self._runner: Final = runner
        self._directory: Final = directory
        parent = directory.trace_headers or carrier_from_environment().headers()
        ids = {"job_id": directory.job_id, "trace_headers": parent}
        self._span: Final = JobSpan(client, {**span_params, **ids}, self._on_start)
        self.resumable: Final = ResumableJob(runner, program, directory, self._span)
        self.files: Final = FileJob(
            runner,
            self.resumable,
            self._span,
            on_failure=self._on_failure,
            on_change=_warn_of_change,
        )
        self._failures: Final = JobFailures()
        self._trace: Response = {}
        self._is_recorded = True
        self.first_labels: Sequence[str] = ()

    @property
    def completed(self) -> int:
        return self._span.completed

    async def run(self, inputs: Mapping[str, Path]) -> None:
        reporter = asyncio.create_task(self._report_progress(len(inputs)))
        try:
            await self.files.run(inputs)
        finally:
            reporter.cancel()
            await self.files.end()

    def _on_failure(self, failed: FailedInput) -> None:
        print_notes(self._failures.add(failed))
        if self.completed or not self.first_labels:
            return
        if common := self._failures.common_failure(self.first_labels):
            message = f"stopped, because the first {FIRST_INPUTS} inputs failed alike"
            hint = "fix the cause, or add --keep-going to process the other inputs"
            self.files.stop(Failure(common.code, message, hint))

    def _on_start(self, started: Response) -> None:
        self._directory.record_trace(object_field(started, "trace_headers"))
        self._is_recorded = started.get("is_recorded") is not False
        if started.get("trace_url") and not self._trace:
            print_notes([f"Follow it at {started['trace_url']}"])
        self._trace = {name: started.get(name) for name in ("trace_id", "trace_url")}
        if trace_url := started.get("trace_url"):
            # Jaeger ignores the parameter; the stack's web UI opens the job instead.
            job_url = f"{trace_url}?job={self._directory.job_id}"
            self._trace = {**self._trace, "job_url": job_url}

    async def _report_progress(self, total: int) -> None:
        # The terminal may be closed at any time.
        with suppress(OSError), _progress_display(total) as (show, interval_s):
            while True:
                await asyncio.sleep(interval_s)
                failed, compiling = self._span.failed, len(self._runner.compiling)
                reason = next(iter(self._runner.waiting.values()), "")
                status = (
                    f"{self._runner.running - compiling} running, {failed} failed,"
                    f" cost {self._runner.cost:,}"
                )
                if compiling:
                    status = f"{compiling} compiling, {status}"
                if reason:
                    status += one_line(f"; waiting: {reason}")
                show(self.completed + failed, status)

    def summary(self, total: int) -> dict[str, object]:
        return {
            "job_id": self._directory.job_id,
            "trace_id": None,
            "trace_url": None,
            "job_url": None,
            **self._trace,
            "inputs": total,
            "completed": self.completed,
            "completed_earlier": self.files.resumed,
            "failed": self._failures.as_json(),
            "retries": self._runner.retried,
            "moves": [
                {"input": label, "from": source, "to": target}
                for label, (source, target) in self._runner.moves
            ],
            "cost": self._runner.cost,
            "unpaid": sum(self._directory.unpaid.values()),
            "unsettled_tasks": len(self._directory.unsettled),
            "executors": dict(self.files.executors),
            "spot_checks": dict(self._runner.spot_checks),
            "spot_check_cost": self._runner.check_cost,
            "mismatches": dict(self._runner.mismatches),
            "unreproduced": dict(self._runner.unreproduced),
            "unchecked_executors": _unchecked(self._runner),
            "redone": sorted(self.files.redone),
            "suspect_outputs": list(self._directory.suspect_outputs()),
        }

    def lines(
        self, total: int, output_dir: Path, names: Response, elapsed_s: float
    ) -> Iterator[str]:
        def named(peer_id: str) -> str:
            name = names.get(peer_id)
            return one_line(f"{name} ({peer_id})") if name else peer_id

        yield from self._failures.lines()
        counts = {
            "from earlier runs": self.files.resumed,
            "failed": self._span.failed,
            "retried": self._runner.retried,
            "redone after a failed check": len(self.files.redone),
            "moved": len({label for label, _ in self._runner.moves}),
        }
        total_cost = _cost_text(self._runner.cost, sum(self._directory.unpaid.values()))
        notes = ", ".join(f"{count} {name}" for name, count in counts.items() if count)
        yield (
            f"{self.completed} of {total} outputs in {output_dir}"
            f"{f' ({notes})' if notes else ''};"
            f" {elapsed_s:.1f} s, {total_cost}"
        )
        for executor, tasks in self.files.executors.most_common():
            yield f"{tasks:>6}  {named(executor)}"
        yield from move_lines(self._runner.moves, named)
        yield _check_line(self._runner, is_resumed=bool(self.files.resumed))
        for executor, why in _unchecked(self._runner).items():
            yield one_line(
                f"warning: no result of {named(executor)} was checked: {why}"
            )
        if reason := self._runner.undecided_reason:
            yield one_line(
                f"warning: results with an undecided check were paid: {reason}"
            )
        yield from _executor_warnings(self._runner, named)
        if tasks := len(self._directory.unsettled):
            yield (
                f"warning: the cost omits {tasks} interrupted"
                f" {'task' if tasks == 1 else 'tasks'} that the node may have paid; the"
                " next run counts them"
            )
        yield from suspect_output_lines(self._directory.suspect_outputs(), named)
        if url := self._trace.get("job_url"):
            yield one_line(f"View it at {url}")
        elif not self._is_recorded:
            yield "The job has no trace, because the node does not sample any."
        elif trace_id := self._trace.get("trace_id"):
            yield one_line(f"Trace {trace_id}")


def _check_line(runner: JobRunner, *, is_resumed: bool) -> str:
    # The total cost includes earlier runs, whereas the checks do not.
    scope = " in this run" if is_resumed else ""
    checks, cost = runner.spot_checks, runner.check_cost
    verdicts = ", ".join(f"{n} {name}" for name, n in checks.most_common()) or "none"
    return f"spot checks{scope}: {verdicts}{f'; {cost:,} of the cost' if cost else ''}"


def _unchecked(runner: JobRunner) -> dict[str, str]:
    return {peer: why for peer, why in runner.unchecked_reasons.items() if why}


def _executor_warnings(runner: JobRunner, named: Callable[[str], str]) -> Iterator[str]:
    for counts, finding in (
        (runner.mismatches, "rejected and did not pay"),
        (runner.unreproduced, "other runs did not reproduce"),
    ):
        for executor, results in counts.most_common():
            noun = "result" if results == 1 else "results"
            yield f"warning: {finding} {results} {noun} of {named(executor)}"
            yield f"  last: {one_line(runner.reasons[executor])}"


@contextmanager
def _progress_display(total: int) -> Iterator[tuple[Callable[[int, str], None], float]]:
    """Yield a function that shows the number of finished inputs, and its call interval."""
    if not sys.stderr.isatty():
        yield (
            lambda done, text: print_notes([f"{done}/{total}  {text}"]),
            LOG_INTERVAL_S,
        )
        return
    from rich import console, progress  # noqa: PLC0415  # only for a terminal

    with progress.Progress(
        progress.BarColumn(),
        progress.MofNCompleteColumn(),
        progress.TimeRemainingColumn(),
        progress.TextColumn("{task.description}", markup=False),
        console=console.Console(stderr=True),
        auto_refresh=False,
        transient=True,
    ) as bar:
        row = bar.add_task("", total=total)

        def show(done: int, text: str) -> None:
            bar.update(row, completed=done, description=text, refresh=True)

        yield show, REFRESH_S


def _cost_text(cost: int, unpaid: int) -> str:
    paid = f"total cost {cost - unpaid:,}"
    if not unpaid:
        return paid
    return (
        f"{paid}, and {unpaid:,} more is owed until its executor confirms the payment"
    )
