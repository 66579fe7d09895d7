"""pytest plugin that runs tests in forks of the collecting process: ``--workers NUMBER``.

Collection takes 10 s of CPU, so it is done once and additional workers cost almost nothing.

There are two queues of test files: those that mostly wait for other processes, and those
that compute. Half of the workers prefer each, which keeps the cores busy. Both queues start
with the directories whose files take longest, so no long file is left for the end. A file is
the unit of work, so tests that share an expensive fixture belong in one file. Tests marked
``alone`` run first, one at a time.
"""

import os
import sys
import warnings
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from importlib import import_module
from itertools import groupby
from multiprocessing import get_context
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from pathlib import Path
from time import monotonic
from typing import Any, Final

import pytest

SHUTDOWN_TIMEOUT_S: Final = 30
"""Time that workers get to finish their current test, in seconds."""

WAITING: Final = ("processes", "e2e", "interop", "integration")
"""Directories whose tests wait for other processes, in order."""

COMPUTING: Final = ("contract", "architecture", "property")
"""Directories at the front of the other queue, in order."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--workers", type=int, default=1, help="number of worker processes"
    )


def pytest_itemcollected(item: pytest.Item) -> None:
    """Start the fork server once a test needs it, so that it loads during collection."""
    forked = sys.modules.get("kit.processes.forked")
    if forked and item.config.option.workers > 1:
        forked.start_loading()


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    option = session.config.option
    # Live output and debuggers need a single process.
    is_interactive = option.capture == "no" or option.trace or option.usepdb
    if (
        option.workers < 2
        or option.collectonly
        or session.testsfailed
        or is_interactive
    ):
        return None
    _Run(session).finish()
    return True


File = list[int]
"""Indexes into the session's items that one worker runs in sequence."""


@dataclass
class _Worker:
    process: BaseProcess
    prefers_computing: bool

    assigned: deque[int] = field(default_factory=deque)
    """The worker's remaining tests, starting with the current one."""


class _Run:
    """Scheduler that distributes a session's tests among workers."""

    def __init__(self, session: pytest.Session) -> None:
        self._session = session
        self._config = session.config
        self._waiting: deque[File] = deque()
        self._computing: deque[File] = deque()
        self._workers: dict[Connection, _Worker] = {}

    def finish(self) -> None:
        """Run all tests and report their results through this process's hooks.

        Raises:
            pytest.Session.Failed: ``--maxfail`` was reached.
        """
        # File names in the progress output would be interleaved and misleading.
        self._config.pluginmanager.get_plugin("terminalreporter").showfspath = False
        if "zerostate.execution.runner" in sys.modules:
            shared = import_module("kit.processes.shared_fork_server")
            self._config.add_cleanup(shared.close)
        # The first call clears the directory, so make it before the workers can race.
        self._config._tmp_path_factory.getbasetemp()
        tests = self._session.items
        try:
            self._run(_files(tests, alone=True), workers=1)
            self._run(_files(tests, alone=False), workers=self._config.option.workers)
        finally:
            # Closing the connection makes a worker stop after its current test and tear
            # down.
            for connection in self._workers:
                connection.close()
            deadline_s = monotonic() + SHUTDOWN_TIMEOUT_S
            for worker in self._workers.values():
                worker.process.join(max(0, deadline_s - monotonic()))
                worker.process.kill()

    def _run(self, files: list[File], *, workers: int) -> None:
        for file in files:
            is_waiting = _folder_of(self._session.items[file[0]]) in WAITING
            (self._waiting if is_waiting else self._computing).append(file)
        for number in range(min(workers, len(files))):
            self._start(prefers_computing=number % 2 == 1)
        while self._workers:
            for connection in wait(self._workers):
                self._receive(connection)
                if self._session.shouldfail:
                    raise self._session.Failed(self._session.shouldfail)

    def _start(self, *, prefers_computing: bool) -> None:
        context = get_context("fork")
        parent_end, child_end = context.Pipe()
        inherited = [parent_end, *self._workers]
        sys.stdout.flush()
        with warnings.catch_warnings():
            # About forking with threads; the libraries restart theirs in the child.
            warnings.simplefilter("ignore", DeprecationWarning)
            process = context.Process(
                target=_work, args=(self._session, child_end, inherited)
            )
            process.start()
        child_end.close()
        self._workers[parent_end] = _Worker(process, prefers_computing)

    def _receive(self, connection: Connection) -> None:
        worker = self._workers[connection]
        try:
            event, arguments = connection.recv()
        except (EOFError, ConnectionResetError):
            del self._workers[connection]
            connection.close()
            self._handle_exit(worker)
            return
        if event == "next":
            file = self._next(worker)
            worker.assigned += file
            # If the worker has died, the next read reports it.
            with suppress(ConnectionError):
                connection.send(file)
            return
        if event == "exit":
            pytest.exit(**arguments)
        if event == "end":
            worker.assigned.clear()
            return
        if event == "pytest_runtest_logstart":
            while self._session.items[worker.assigned[0]].nodeid != arguments["nodeid"]:
                worker.assigned.popleft()
        elif event == "pytest_runtest_logreport":
            arguments["report"] = self._config.hook.pytest_report_from_serializable(
                config=self._config, data=arguments["report"]
            )
        getattr(self._config.hook, event)(**arguments)

    def _next(self, worker: _Worker) -> File:
        queues = self._waiting, self._computing
        for queue in reversed(queues) if worker.prefers_computing else queues:
            if queue:
                return queue.popleft()
        return []

    def _handle_exit(self, worker: _Worker) -> None:
        """Fail the test that a worker died in, and requeue its remaining tests."""
        worker.process.join()
        code = worker.process.exitcode
        if worker.assigned:
            test = self._session.items[worker.assigned.popleft()]
            report = pytest.TestReport(
                nodeid=test.nodeid,
                location=test.location,
                keywords={},
                outcome="failed",
                longrepr=f"worker exited with code {code}",
                when="call",
            )
            self._config.hook.pytest_runtest_logreport(report=report)
            if worker.assigned:
                self._computing.appendleft(list(worker.assigned))
            self._start(prefers_computing=worker.prefers_computing)
        elif code:
            raise RuntimeError(f"idle worker exited with code {code}")


class _EventForwarder:
    """Plugin that forwards a worker's pytest events to the parent process."""

    def __init__(self, config: pytest.Config, connection: Connection) -> None:
        self._config = config
        self._connection = connection

    def pytest_runtest_logstart(self, nodeid: str, location: object) -> None:
        self._forward("pytest_runtest_logstart", nodeid=nodeid, location=location)

    def pytest_runtest_logfinish(self, nodeid: str, location: object) -> None:
        self._forward("pytest_runtest_logfinish", nodeid=nodeid, location=location)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        data = self._config.hook.pytest_report_to_serializable(
            config=self._config, report=report
        )
        self._forward("pytest_runtest_logreport", report=data)

    def pytest_warning_recorded(
        self,
        warning_message: warnings.WarningMessage,
        when: str,
        nodeid: str,
        location: object,
    ) -> None:
        # The original may not be picklable.
        plain = warnings.WarningMessage(
            str(warning_message.message),
            warning_message.category,
            warning_message.filename,
            warning_message.lineno,
        )
        self._forward(
            "pytest_warning_recorded",
            warning_message=plain,
            when=when,
            nodeid=nodeid,
            location=location,
        )

    def _forward(self, event: str, **arguments: Any) -> None:
        # The parent may have closed the connection.
        with suppress(ConnectionError):
            self._connection.send((event, arguments))


def _files(tests: list[pytest.Item], *, alone: bool) -> list[File]:
    def rank(file: File) -> int:
        folders, folder = WAITING + COMPUTING, _folder_of(tests[file[0]])
        return folders.index(folder) if folder in folders else len(folders)

    chosen = (
        index
        for index, test in enumerate(tests)
        if (test.get_closest_marker("alone") is not None) == alone
    )
    by_file = groupby(chosen, lambda index: _file_of(tests[index]))
    return sorted((list(indexes) for _, indexes in by_file), key=rank)


def _folder_of(test: pytest.Item) -> str:
    return test.nodeid.removeprefix("tests/").partition("/")[0]


def _file_of(test: pytest.Item) -> Path:
    # Browser tests share one browser, which takes longer to start than a file takes to
    # run.
    return test.path.parent if test.get_closest_marker("browser") else test.path


def _work(
    session: pytest.Session, connection: Connection, inherited: list[Connection]
) -> None:
    for other in inherited:
        other.close()
    # The parent notices the death of a worker only once no process holds its connection.
    os.register_at_fork(after_in_child=connection.close)
    config = session.config
    _isolate_output(config)
    config.pluginmanager.register(_EventForwarder(config, connection))
    with suppress(KeyboardInterrupt, ConnectionError):
        try:
            _run_tests(session, connection)
        except pytest.exit.Exception as exc:
            connection.send(("exit", {"reason": exc.msg, "returncode": exc.returncode}))
        else:
            connection.send(("end", {}))
    config.hook.pytest_sessionfinish(session=session, exitstatus=0)


def _run_tests(session: pytest.Session, connection: Connection) -> None:
    tests = _tests(session, connection)
    test = next(tests, None)
    # The parent only sends on request, so a readable connection means shutdown.
    while test is not None and not connection.poll():
        following = next(tests, None)
        session.config.hook.pytest_runtest_protocol(item=test, nextitem=following)
        test = following


def _tests(session: pytest.Session, connection: Connection) -> Iterator[pytest.Item]:
    while True:
        connection.send(("next", {}))
        if not (file := connection.recv()):
            return
        yield from (session.items[index] for index in file)


def _isolate_output(config: pytest.Config) -> None:
    """Give this worker its own output capture and temporary directory."""
    capturing = config.pluginmanager.get_plugin("capturemanager")
    capturing.stop_global_capturing()
    devnull = os.open(os.devnull, os.O_WRONLY)
    os.dup2(devnull, sys.stdout.fileno())
    os.close(devnull)
    capturing.start_global_capturing()
    capturing.suspend_global_capture()
    factory = config._tmp_path_factory
    # The name is short because the path of a Unix socket is limited to 107 bytes.
    factory._basetemp = factory.mktemp(f"w{os.getpid()}", numbered=False)
