"""``zerostate demo``: one task across real processes, and its trace."""

import asyncio
import os
import signal
import stat
import sys
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

from zerostate.cli.demo.fork_server import Nursery
from zerostate.cli.demo.inputs import prepare_task
from zerostate.cli.demo.network import Network, connect_all, nurseries, start_network
from zerostate.cli.demo.plan import MAX_PEERS, MIN_PEERS, NetworkPlan, Programs
from zerostate.cli.demo.processes import Supervisor
from zerostate.cli.demo.run_dir import run_directory
from zerostate.cli.demo.scenario import Story
from zerostate.cli.failures import (
    EXIT_ENVIRONMENT,
    EXIT_OK,
    Failure,
    failure_of,
    require_linux,
)
from zerostate.cli.output import print_json, print_lines
from zerostate.cli.progress import Progress
from zerostate.cli.report import Report, how_to_see_again
from zerostate.errors import (
    ConfigError,
    InternalError,
    OutputError,
    ProcessError,
    ZeroStateError,
)
from zerostate.stack import default_data_dir

STORY_LIMIT_S: Final = 240.0
"""Longest time from the start to the result, in seconds: above the sum of all limits
within, so that it ends only what hangs for a reason nobody thought of."""

_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@dataclass(frozen=True, slots=True, kw_only=True)
class DemoOptions:
    """What the user asked for."""

    input: Path | None = None
    """The task's input; None takes our README or a text that we ship."""

    module: Path | None = None
    """The WebAssembly module; None takes SHA-256 of the input."""

    data_dir: Path | None = None
    """Where the traces are kept; None takes the default, or a temporary directory when
    another process holds that."""

    peers: int = MIN_PEERS
    """How many peers; the stack is not counted."""

    settle: bool = False
    """Close the channel after the task, and settle it on the chain."""

    once: bool = False
    """End after the result. Otherwise, if all went well, the stack runs on to show the
    trace until Ctrl-C."""

    as_json: bool = False
    """Print one JSON object in place of text, and end after it."""

    verbose: bool = False
    """Show the logs of all processes."""

    @property
    def runs_on(self) -> bool:
        """Whether people may look at the trace before the stack ends."""
        return not self.once and not self.as_json


def run_demo(options: DemoOptions, programs: Programs = Programs()) -> int:
    """Run the demo and return the exit code. All of its processes have ended then.

    A result, or what there is of it on a failure, goes to standard output, progress
    and errors to standard error.

    Args:
        options: What the user asked for.
        programs: What peers and chain run.
    """
    report = Report()
    with ExitStack() as cleanup:
        try:
            require_linux()
            _check(options)
            # Before the event loop, and before there is a lock that they would hold too.
            forks = cleanup.enter_context(nurseries(programs))
            run_dir = cleanup.enter_context(run_directory())
        except ZeroStateError as exc:
            report.failure = failure_of(exc)
            Progress().show_failure(report.failure)
            if options.as_json:
                print_json(report.as_json())
            return report.failure.exit_code
        demo = _Demo(options, programs, run_dir, report, forks)
        return asyncio.run(demo.run())


@final
class StopRequest:
    """Whether we were asked to stop, and by what."""

    def __init__(
        self, on_first: Callable[[], None], on_second: Callable[[], None]
    ) -> None:
        self._on_first = on_first
        self._on_second = on_second
        self.reason: Failure | None = None

    def by_signal(self, number: signal.Signals) -> None:
        """Note a signal: the first begins the end, a second one forces it."""
        if self.reason is not None:
            self._on_second()
            return
        if number is signal.SIGINT:
            self.reason = Failure("interrupted", "interrupted")
        else:
            self.reason = Failure("terminated", f"ended by {number.name}")
        self._on_first()

    def by_closed_output(self) -> None:
        """Note that nobody reads our standard output any more."""
        if self.reason is None:
            self.reason = Failure("terminated", "standard output was closed")
            self._on_first()


@contextmanager
def stop_requests(
    on_first: Callable[[], None], on_second: Callable[[], None]
) -> Iterator[StopRequest]:
    """Call back on signals while the block runs; needs the running event loop.

    Args:
        on_first: Begins an orderly end.
        on_second: Called for each further signal; ends everything immediately.
    """
    loop = asyncio.get_running_loop()
    request = StopRequest(on_first, on_second)
    for number in _SIGNALS:
        loop.add_signal_handler(number, request.by_signal, number)
    watched = _watch_output(loop, request)
    try:
        yield request
    finally:
        if watched is not None:
            loop.remove_reader(watched)
        for number in _SIGNALS:
            loop.remove_signal_handler(number)


@final
class _Demo:
    """One run of the demo."""

    def __init__(
        self,
        options: DemoOptions,
        programs: Programs,
        run_dir: Path,
        report: Report,
        forks: Iterable[Nursery],
    ) -> None:
        self._options = options
        self._programs = programs
        self._run_dir = run_dir
        self._report = report
        self._progress = Progress()
        echo = self._progress.line if options.verbose else None
        self._supervisor = Supervisor(*forks, echo=echo)
        self._network: Network | None = None
        self._shown = False

    async def run(self) -> int:
        """Run the story, show it, and end every process in any case."""
        story = asyncio.create_task(self._live())
        with stop_requests(_canceller(story), self._supervisor.kill_now) as stop:
            try:
                failure = await _outcome(story, stop)
                if failure is not None:
                    await self._salvage()
                return self._conclude(failure)
            finally:
                story.cancel()
                await self._supervisor.stop()

    async def _live(self) -> None:
        with self._progress.shown():
            try:
                async with asyncio.timeout(STORY_LIMIT_S):
                    network = await self._run_story()
            except TimeoutError:
                message = f"the demo did not end within {STORY_LIMIT_S:g} s"
                raise ProcessError(message) from None
        self._show(runs_on=self._options.runs_on)
        if self._options.runs_on:
            await self._run_on(network)

    async def _run_story(self) -> Network:
        options = self._options
        self._progress.doing("checking module and input")
        submission = await prepare_task(
            self._run_dir,
            module=options.module,
            task_input=options.input,
            members=options.peers - 1,
        )
        network = self._network = await self._start()
        await Story(network, self._report, self._progress).run(
            submission, settles=options.settle
        )
        return network

    async def _start(self) -> Network:
        self._progress.doing("starting peers and tracing stack")
        options = self._options
        plan = NetworkPlan(
            peers=options.peers,
            data_dir=(options.data_dir or default_data_dir()).absolute(),
            data_dir_is_named=options.data_dir is not None,
            run_dir=self._run_dir,
            verbose=options.verbose,
            programs=self._programs,
        )
        network = await start_network(plan, self._supervisor, self._progress)
        self._report.processes = network.processes()
        self._report.urls = {
            "ui": network.ui,
            "trace": None,
            "otlp_http": network.otlp_http,
        }
        self._progress.doing("connecting the peers")
        await connect_all(network)
        self._progress.step(f"{len(network.peers)} peers are connected")
        return network

    async def _salvage(self) -> None:
        """Get what there is of a task that was given up, from the peers as they end."""
        network, report = self._network, self._report
        if network is None or report.trace is not None or not report.trace_id:
            return
        await self._supervisor.stop_clients()
        if network.stack.exit_code is None:
            await Story(network, report, self._progress).salvage()

    async def _run_on(self, network: Network) -> None:
        self._progress.line(f"\nStill running at {network.ui}; Ctrl-C ends it.")
        await network.stack.wait_ended()
        raise ProcessError("the tracing stack has ended")

    def _conclude(self, failure: Failure | None) -> int:
        """Show what has not been shown, and return the exit code."""
        if failure is None:
            return EXIT_OK
        if self._shown and failure.code == "interrupted":
            # The intended end of a demo that runs on.
            self._progress.line("Stopping.")
            return EXIT_OK
        if not self._shown:
            self._report.failure = failure
            try:
                self._show(runs_on=False)
            except OutputError as exc:
                self._progress.step(str(exc))
        if failure.exit_code == EXIT_ENVIRONMENT and not self._options.verbose:
            self._show_logs()
        self._progress.show_failure(failure)
        return failure.exit_code

    def _show(self, *, runs_on: bool) -> None:
        self._shown = True
        if self._options.as_json:
            print_json(self._report.as_json())
            return
        if not runs_on and self._network is not None:
            kept_in = self._network.data_dir if self._network.keeps_traces else None
            self._report.how_to_see = how_to_see_again(
                self._report.trace,
                kept_in,
                is_default=self._options.data_dir is None,
            )
        print_lines(self._report.lines())

    def _show_logs(self) -> None:
        for process in self._supervisor.failed():
            for line in process.log_tail():
                self._progress.line(f"[{process.spec.name}] {line}")


def _check(options: DemoOptions) -> None:
    if not MIN_PEERS <= options.peers <= MAX_PEERS:
        raise ConfigError(
            f"--peers: {options.peers} is not from {MIN_PEERS} to {MAX_PEERS}"
        )


async def _outcome(story: asyncio.Task[None], stop: StopRequest) -> Failure | None:
    try:
        await story
    except asyncio.CancelledError:
        if stop.reason is None:
            raise
        return stop.reason
    except ZeroStateError as exc:
        return failure_of(exc)
    except Exception as exc:  # noqa: BLE001  # the top of the story; reported as our bug
        where = traceback.extract_tb(exc.__traceback__)[-1]
        message = f"{type(exc).__name__}: {exc} ({where.name}, line {where.lineno})"
        return Failure(InternalError.code, message)
    return None


def _canceller(story: asyncio.Task[None]) -> Callable[[], None]:
    def cancel() -> None:
        story.cancel()

    return cancel


def _watch_output(loop: asyncio.AbstractEventLoop, request: StopRequest) -> int | None:
    """Learn of it when the reader of our output goes away; None if it is no pipe."""
    try:
        descriptor = sys.stdout.fileno()
        if not stat.S_ISFIFO(os.fstat(descriptor).st_mode):
            return None
    except (OSError, ValueError):
        return None

    def closed() -> None:
        loop.remove_reader(descriptor)
        request.by_closed_output()

    # The writing end of a pipe polls as readable when its reader has gone.
    loop.add_reader(descriptor, closed)
    return descriptor
