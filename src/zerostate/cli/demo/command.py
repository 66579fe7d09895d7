"""Entry point, signal handling and result reporting for ``zerostate demo``."""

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

from zerostate._base.failures import Failure, failure_of
from zerostate.cli.demo.fork_server import ForkServer
from zerostate.cli.demo.incident import show_incident
from zerostate.cli.demo.inputs import prepare_task
from zerostate.cli.demo.network import (
    Network,
    connect_all,
    connect_spare,
    fork_servers,
    start_network,
)
from zerostate.cli.demo.next_steps import announce_incident, prepare_commands
from zerostate.cli.demo.plan import MAX_PEERS, MIN_PEERS, NetworkPlan, Programs
from zerostate.cli.demo.processes import Supervisor, all_or_first_error
from zerostate.cli.demo.run_dir import run_directory
from zerostate.cli.demo.scenario import Scenario
from zerostate.cli.failures import EXIT_ENVIRONMENT, EXIT_OK, exit_code_of
from zerostate.cli.output import print_json, print_lines
from zerostate.cli.progress import Progress
from zerostate.cli.report import Report, view_instructions
from zerostate.errors import (
    ConfigError,
    InternalError,
    OutputError,
    ProcessError,
    ZeroStateError,
)
from zerostate.stack.config import default_data_dir

DEMO_TIMEOUT_S: Final = 240.0
"""Overall timeout. It exceeds the sum of all step timeouts, so it only catches unforeseen hangs."""

_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@dataclass(frozen=True, slots=True, kw_only=True)
class DemoOptions:
    input: Path | None = None
    """Task input. Defaults to the project's README or a bundled sample."""

    module: Path | None = None
    """WebAssembly module. Defaults to the bundled SHA-256 example."""

    data_dir: Path | None = None
    """Data directory. None selects the default, or a temporary directory if the default is locked."""

    peers: int = MIN_PEERS
    """Number of peers, not counting the stack and the chain."""

    otlp_http: int | None = None
    otlp_grpc: int | None = None
    ui: int | None = None
    """Ports of the stack. None selects the standard port, or a free one if it is in use."""

    settle: bool = False
    """Whether to settle even without `keeps_running`; ignored with `incident`."""

    incident: bool = False
    """Whether to run a steady job and kill an executor, instead of running one task."""

    shared_stack: bool = False
    """Whether every peer exports to the stack, instead of only the requester."""

    once: bool = False
    """Exit after the result instead of serving the trace until Ctrl-C."""

    as_json: bool = False
    """Print one JSON object instead of text, then exit."""

    verbose: bool = False

    @property
    def ports(self) -> dict[str, int]:
        """The ports that the user has set, by their field in `DemoPorts`."""
        ports = {
            "otlp_http": self.otlp_http,
            "otlp_grpc": self.otlp_grpc,
            "ui": self.ui,
        }
        return {name: port for name, port in ports.items() if port is not None}

    @property
    def keeps_running(self) -> bool:
        """Whether the stack keeps serving the trace after the result is printed."""
        return not self.once and not self.as_json


def run_demo(options: DemoOptions, programs: Programs = Programs()) -> int:
    """Run the demo, stop all its processes, and return the exit code.

    The result, which may be partial after a failure, goes to stdout. Progress and
    errors go to stderr.
    """
    report = Report()
    with ExitStack() as cleanup:
        try:
            _check(options)
            # Fork before the event loop starts and before taking a lock that children
            # would inherit.
            forks = cleanup.enter_context(fork_servers(programs))
            run_dir = cleanup.enter_context(run_directory())
        except ZeroStateError as exc:
            report.failure = failure_of(exc)
            Progress().show_failure(report.failure)
            if options.as_json:
                print_json(report.as_json())
            return exit_code_of(report.failure)
        demo = _Demo(options, programs, run_dir, report, forks)
        return asyncio.run(demo.run())


@final
class StopRequest:
    """Shutdown state, triggered by a signal or a closed stdout."""

    def __init__(
        self, on_first: Callable[[], None], on_second: Callable[[], None]
    ) -> None:
        self._on_first = on_first
        self._on_second = on_second
        self.reason: Failure | None = None

    def by_signal(self, number: signal.Signals) -> None:
        """Start a graceful shutdown on the first signal; force it on the second."""
        if self.reason is not None:
            self._on_second()
            return
        if number is signal.SIGINT:
            self.reason = Failure("interrupted", "interrupted")
        else:
            self.reason = Failure("terminated", f"terminated by {number.name}")
        self._on_first()

    def by_closed_output(self) -> None:
        """Start a graceful shutdown because the reader of stdout has exited."""
        if self.reason is None:
            self.reason = Failure("terminated", "standard output was closed")
            self._on_first()


@contextmanager
def stop_requests(
    on_first: Callable[[], None], on_second: Callable[[], None]
) -> Iterator[StopRequest]:
    """Install shutdown handlers on the running event loop for the duration of the block.

    The first signal calls `on_first`; each further one calls `on_second` to force the
    shutdown.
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
    def __init__(
        self,
        options: DemoOptions,
        programs: Programs,
        run_dir: Path,
        report: Report,
        forks: Iterable[ForkServer],
    ) -> None:
        self._options = options
        self._programs = programs
        self._run_dir = run_dir
        self._report = report
        self._progress = Progress()
        echo = self._progress.line if options.verbose else None
        self._supervisor = Supervisor(*forks, echo=echo)
        self._network: Network | None = None
        self._is_printed = False

    async def run(self) -> int:
        """Run the scenario and print the report; always stop every process."""
        scenario = asyncio.create_task(self._main())
        with stop_requests(_canceller(scenario), self._supervisor.kill_now) as stop:
            try:
                failure = await _outcome(scenario, stop)
                if failure is not None:
                    await self._salvage()
                return self._conclude(failure)
            finally:
                scenario.cancel()
                await self._supervisor.stop()

    async def _main(self) -> None:
        with self._progress.shown():
            try:
                async with asyncio.timeout(DEMO_TIMEOUT_S):
                    network = await self._run_scenario()
            except TimeoutError:
                message = f"the demo timed out after {DEMO_TIMEOUT_S:g} s"
                raise ProcessError(message) from None
        self._show(keeps_running=self._options.keeps_running)
        if self._options.keeps_running:
            await self._serve_until_stopped(network)

    async def _run_scenario(self) -> Network:
        options = self._options
        self._progress.doing("checking module and input")
        submission = await prepare_task(
            self._run_dir,
            module=options.module,
            task_input=options.input,
            members=options.peers - 1,
        )
        network = self._network = await self._start()
        if options.incident:
            await show_incident(network, submission, self._report, self._progress)
        else:
            scenario = Scenario(network, self._report, self._progress)
            settles = options.settle or options.keeps_running
            await scenario.run(submission, settles=settles)
            await connect_spare(network)
        return network

    async def _start(self) -> Network:
        self._progress.doing("starting peers and the tracing stack")
        options = self._options
        plan = NetworkPlan(
            peers=options.peers,
            data_dir=(options.data_dir or default_data_dir()).absolute(),
            is_data_dir_explicit=options.data_dir is not None,
            run_dir=self._run_dir,
            shared_stack=options.shared_stack,
            all_execute=options.incident,
            has_spare=options.keeps_running and not options.incident,
            verbose=options.verbose,
            programs=self._programs,
            ports=options.ports,
        )
        network = await start_network(plan, self._supervisor, self._progress)
        self._report.processes = network.processes()
        self._report.urls = {
            "ui": network.ui,
            "task": None,
            "trace": None,
            "otlp_http": network.otlp_http,
        }
        self._progress.doing("connecting peers")
        await connect_all(network)
        self._progress.step(f"{len(network.peers)} peers connected")
        return network

    async def _salvage(self) -> None:
        """Stop the peers so that they flush their spans, then fetch the partial trace."""
        network, report = self._network, self._report
        if network is None or report.trace is not None or not report.trace_id:
            return
        await self._supervisor.stop_clients()
        if network.stack.exit_code is None:
            await Scenario(network, report, self._progress).salvage()

    async def _serve_until_stopped(self, network: Network) -> None:
        if network.spare is not None:
            pid = network.executor.process.pid
            node_dir = self._run_dir / network.requester.role.service
            self._progress.line(prepare_commands(self._run_dir, node_dir, pid))
        self._progress.line(f"\nStill running at {network.ui} (press Ctrl-C to stop)")
        async with all_or_first_error() as group:
            if network.spare is not None:
                group.create_task(announce_incident(network, self._progress))
            await network.stack.wait()
            raise ProcessError("the tracing stack exited unexpectedly")

    def _conclude(self, failure: Failure | None) -> int:
        if failure is None:
            return EXIT_OK
        if self._is_printed and failure.code == "interrupted":
            # Ctrl-C is the normal way to stop a demo that keeps running.
            self._progress.line("Stopping.")
            return EXIT_OK
        if not self._is_printed:
            self._report.failure = failure
            try:
                self._show(keeps_running=False)
            except OutputError as exc:
                self._progress.step(str(exc))
        if exit_code_of(failure) == EXIT_ENVIRONMENT and not self._options.verbose:
            self._show_logs()
        self._progress.show_failure(failure)
        return exit_code_of(failure)

    def _show(self, *, keeps_running: bool) -> None:
        self._is_printed = True
        if self._options.as_json:
            print_json(self._report.as_json())
            return
        if not keeps_running and self._network is not None:
            data_dir = self._network.data_dir if self._network.is_persistent else None
            self._report.footer = view_instructions(
                self._report.trace,
                data_dir,
                is_default=self._options.data_dir is None,
                incident=self._report.incident,
            )
        print_lines(self._report.lines())

    def _show_logs(self) -> None:
        for process in self._supervisor.failed():
            for line in process.log_tail():
                self._progress.line(f"[{process.spec.name}] {line}")


def _check(options: DemoOptions) -> None:
    if not MIN_PEERS <= options.peers <= MAX_PEERS:
        raise ConfigError(
            f"--peers: must be between {MIN_PEERS} and {MAX_PEERS}, got {options.peers}"
        )


async def _outcome(scenario: asyncio.Task[None], stop: StopRequest) -> Failure | None:
    try:
        await scenario
    except asyncio.CancelledError:
        if stop.reason is None:
            raise
        return stop.reason
    except ZeroStateError as exc:
        return failure_of(exc)
    except Exception as exc:  # noqa: BLE001  # reported as an internal error
        frame = traceback.extract_tb(exc.__traceback__)[-1]
        message = f"{type(exc).__name__}: {exc} ({frame.name}, line {frame.lineno})"
        return Failure(InternalError.code, message)
    return None


def _canceller(scenario: asyncio.Task[None]) -> Callable[[], None]:
    def cancel() -> None:
        scenario.cancel()

    return cancel


def _watch_output(loop: asyncio.AbstractEventLoop, request: StopRequest) -> int | None:
    """Request shutdown when the stdout pipe closes; return its descriptor, or None if not a pipe."""
    try:
        descriptor = sys.stdout.fileno()
        if not stat.S_ISFIFO(os.fstat(descriptor).st_mode):
            return None
    except (OSError, ValueError):
        return None

    def closed() -> None:
        loop.remove_reader(descriptor)
        request.by_closed_output()

    # The write end of a pipe polls as readable once the read end is closed.
    loop.add_reader(descriptor, closed)
    return descriptor
