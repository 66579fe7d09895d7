"""Runs tests in forks of the process that has collected them: ``--workers NUMBER``.

Collecting takes 10 s of a core: it loads our code with all that this uses, and makes some
thousand tests. So it is done once, and one worker more costs next to nothing.

The files wait in one queue, from those that mostly wait for processes to those that only
compute. One worker takes from its end and the others from its front, so the cores stay busy,
and no long wait is left for last. Tests that share what takes long to make are in one file.
Tests with the mark ``alone`` run before all others, one at a time.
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

END_S: Final = 30
"""Longest wait for workers that are to end what they do, in seconds."""

FOLDERS: Final = (
    "e2e",
    "processes",
    "interop",
    "integration",
    "architecture",
    "contract",
)
"""The folders whose files are first in the queue, in this order."""

_FORKING: Final = get_context("fork")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--workers", type=int, default=1, help="how many processes run the tests"
    )


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    option = session.config.option
    # Somebody wants to see a test's output as it comes, or has a debugger.
    is_watched = option.capture == "no" or option.trace or option.usepdb
    if option.workers < 2 or option.collectonly or session.testsfailed or is_watched:
        return None
    _Run(session).finish()
    return True


File = list[int]
"""Tests that one worker runs one after another: their places in the session."""


@dataclass
class _Worker:
    process: BaseProcess
    takes_from_end: bool

    left: deque[int] = field(default_factory=deque)
    """What it was given, from the test on that it began last."""


class _Run:
    """All tests of a session, and who runs them."""

    def __init__(self, session: pytest.Session) -> None:
        self._session = session
        self._config = session.config
        self._queue: deque[File] = deque()
        self._workers: dict[Connection, _Worker] = {}

    def finish(self) -> None:
        """Run all tests, and tell pytest of them as if they had run here.

        Raises:
            pytest.Session.Failed: As many have failed as the user allows.
        """
        # Each line would name whichever file somebody has just begun.
        self._config.pluginmanager.get_plugin("terminalreporter").showfspath = False
        if used := sys.modules.get("kit.processes.forked"):
            used.start_loading()
        if "zerostate.execution.runner" in sys.modules:
            shared = import_module("kit.processes.shared_nursery")
            self._config.add_cleanup(shared.close)
        # Whoever needs it first clears it away if it is there: not one after another.
        self._config._tmp_path_factory.getbasetemp()
        tests = self._session.items
        try:
            self._run(_queue(tests, alone=True), workers=1)
            self._run(_queue(tests, alone=False), workers=self._config.option.workers)
        finally:
            # Who is still at work stops after its test, and clears up behind it.
            for connection in self._workers:
                connection.close()
            until_s = monotonic() + END_S
            for worker in self._workers.values():
                worker.process.join(max(0, until_s - monotonic()))
                worker.process.kill()

    def _run(self, queue: deque[File], *, workers: int) -> None:
        self._queue = queue
        for number in range(min(workers, len(queue))):
            self._start(takes_from_end=number == 1)
        while self._workers:
            for connection in wait(self._workers):
                self._hear(connection)
                if self._session.shouldfail:
                    raise self._session.Failed(self._session.shouldfail)

    def _start(self, *, takes_from_end: bool) -> None:
        ours, theirs = _FORKING.Pipe()
        of_others = [ours, *self._workers]
        sys.stdout.flush()
        with warnings.catch_warnings():
            # Of threads that libraries have begun, and begin again in a fork.
            warnings.simplefilter("ignore", DeprecationWarning)
            process = _FORKING.Process(
                target=_work, args=(self._session, theirs, of_others)
            )
            process.start()
        theirs.close()
        self._workers[ours] = _Worker(process, takes_from_end)

    def _hear(self, connection: Connection) -> None:
        worker = self._workers[connection]
        try:
            event, facts = connection.recv()
        except (EOFError, ConnectionResetError):
            del self._workers[connection]
            connection.close()
            self._bury(worker)
            return
        if event == "next":
            file = self._next(worker)
            worker.left += file
            # If it died as it asked, the end of the connection tells.
            with suppress(ConnectionError):
                connection.send(file)
            return
        if event == "end":
            worker.left.clear()
            return
        if event == "pytest_runtest_logstart":
            while self._session.items[worker.left[0]].nodeid != facts["nodeid"]:
                worker.left.popleft()
        elif event == "pytest_runtest_logreport":
            facts["report"] = self._config.hook.pytest_report_from_serializable(
                config=self._config, data=facts["report"]
            )
        getattr(self._config.hook, event)(**facts)

    def _next(self, worker: _Worker) -> File:
        if not self._queue:
            return []
        return self._queue.pop() if worker.takes_from_end else self._queue.popleft()

    def _bury(self, worker: _Worker) -> None:
        """Blame the test that a worker died in; somebody else does the rest."""
        worker.process.join()
        code = worker.process.exitcode
        if worker.left:
            test = self._session.items[worker.left.popleft()]
            report = pytest.TestReport(
                nodeid=test.nodeid,
                location=test.location,
                keywords={},
                outcome="failed",
                longrepr=f"the process that ran it ended with exit code {code}",
                when="call",
            )
            self._config.hook.pytest_runtest_logreport(report=report)
            if worker.left:
                self._queue.appendleft(list(worker.left))
            self._start(takes_from_end=worker.takes_from_end)
        elif code:
            raise RuntimeError(f"a worker without a test ended with exit code {code}")


class _Telling:
    """Tells the first process what pytest tells us."""

    def __init__(self, config: pytest.Config, connection: Connection) -> None:
        self._config = config
        self._connection = connection

    def pytest_runtest_logstart(self, nodeid: str, location: object) -> None:
        self._tell("pytest_runtest_logstart", nodeid=nodeid, location=location)

    def pytest_runtest_logfinish(self, nodeid: str, location: object) -> None:
        self._tell("pytest_runtest_logfinish", nodeid=nodeid, location=location)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        data = self._config.hook.pytest_report_to_serializable(
            config=self._config, report=report
        )
        self._tell("pytest_runtest_logreport", report=data)

    def pytest_warning_recorded(
        self,
        warning_message: warnings.WarningMessage,
        when: str,
        nodeid: str,
        location: object,
    ) -> None:
        # It may hold what cannot be sent.
        plain = warnings.WarningMessage(
            str(warning_message.message),
            warning_message.category,
            warning_message.filename,
            warning_message.lineno,
        )
        self._tell(
            "pytest_warning_recorded",
            warning_message=plain,
            when=when,
            nodeid=nodeid,
            location=location,
        )

    def _tell(self, event: str, **facts: Any) -> None:
        # The first process may want no more.
        with suppress(ConnectionError):
            self._connection.send((event, facts))


def _queue(tests: list[pytest.Item], *, alone: bool) -> deque[File]:
    def rank(file: File) -> int:
        folder = tests[file[0]].nodeid.removeprefix("tests/").partition("/")[0]
        return FOLDERS.index(folder) if folder in FOLDERS else len(FOLDERS)

    chosen = (
        place
        for place, test in enumerate(tests)
        if (test.get_closest_marker("alone") is not None) == alone
    )
    by_file = groupby(chosen, lambda place: _file_of(tests[place]))
    return deque(sorted((list(places) for _, places in by_file), key=rank))


def _file_of(test: pytest.Item) -> Path:
    # The views of the page share a browser, which takes longer to start than a view.
    return test.path.parent if test.get_closest_marker("browser") else test.path


def _work(
    session: pytest.Session, connection: Connection, of_others: list[Connection]
) -> None:
    for each in of_others:
        each.close()
    config = session.config
    _take_own_places(config)
    config.pluginmanager.register(_Telling(config, connection))
    with suppress(KeyboardInterrupt, ConnectionError):
        tests = _tests(session, connection)
        test = next(tests, None)
        # Nothing is sent that we do not ask for: there is only an end to be seen.
        while test is not None and not connection.poll():
            following = next(tests, None)
            config.hook.pytest_runtest_protocol(item=test, nextitem=following)
            test = following
        connection.send(("end", {}))
    config.hook.pytest_sessionfinish(session=session, exitstatus=0)


def _tests(session: pytest.Session, connection: Connection) -> Iterator[pytest.Item]:
    while True:
        connection.send(("next", {}))
        if not (file := connection.recv()):
            return
        yield from (session.items[place] for place in file)


def _take_own_places(config: pytest.Config) -> None:
    """Write nothing where the other processes do."""
    capturing = config.pluginmanager.get_plugin("capturemanager")
    capturing.stop_global_capturing()
    nothing = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nothing, sys.stdout.fileno())
    os.close(nothing)
    capturing.start_global_capturing()
    capturing.suspend_global_capture()
    places = config._tmp_path_factory
    places._basetemp = places.mktemp(f"worker-{os.getpid()}", numbered=False)
