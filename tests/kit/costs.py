"""pytest plugin that records the CPU time of each test in ``build/test-costs.json``.

Slow tests, and all that run with another Hypothesis profile, go to ``build/slow-test-costs.json``.

A run replaces the entries of the tests that passed or failed as expected, and retains the others. The time includes
the subprocesses that have been waited for, and the processes passed to `watch`. It omits the
workers of task runners, whose fork server all tests share.

The summary of a run lists the tests that used over half of their timeout. They do not fail.
"""

import json
import os
import sys
from collections import Counter
from collections.abc import Generator
from pathlib import Path
from time import process_time
from typing import TYPE_CHECKING, Final, NamedTuple

import pytest

if TYPE_CHECKING:
    from pytest_timeout import Settings

RECORD: Final = Path("build/test-costs.json")
"""The record's path, relative to pytest's root directory."""

SLOW_RECORD: Final = Path("build/slow-test-costs.json")
"""The record of `make test-slow`, whose times must not affect the list of expensive tests."""

REPORTED_TIMEOUT_RATIO: Final = 0.5
"""A test that uses more of its timeout would exceed it on a machine of half the speed."""

_TIMEOUT_S: Final = pytest.StashKey[float]()

_STAT_CPU_FIELDS: Final = slice(11, 15)
"""The user and system times of a process and its children, after the name in ``/proc/PID/stat``."""


class Cost(NamedTuple):
    """The times of a test.

    Attributes:
        call_s: CPU time of the test function.
        fixtures_s: CPU time of setup and teardown, including that of shared fixtures.
        wall_s: Elapsed time of all three phases.
    """

    call_s: float = 0
    fixtures_s: float = 0
    wall_s: float = 0


def read_record(path: Path) -> dict[str, Cost]:
    entries = json.loads(path.read_text(encoding="utf-8"))
    return {node_id: Cost(*times) for node_id, times in entries.items()}


class _CpuMeter:
    """A counter of the CPU time of this process, its children and the watched processes."""

    def __init__(self) -> None:
        self.watched_s: dict[int, float] = {}
        self._uncharged_s = 0.0
        self._own_s = 0.0

    def sample_watched(self) -> None:
        for pid, earlier_s in list(self.watched_s.items()):
            try:
                stat = Path(f"/proc/{pid}/stat").read_bytes()
            except OSError:
                self.watched_s.pop(pid, None)
                continue
            ticks = stat.rpartition(b")")[2].split()[_STAT_CPU_FIELDS]
            self.watched_s[pid] = sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")
            self._uncharged_s += self.watched_s[pid] - earlier_s

    def lap_s(self) -> float:
        """Return the CPU time since the previous call."""
        self.sample_watched()
        times = os.times()
        own_s = process_time() + times.children_user + times.children_system
        lap_s = own_s - self._own_s + self._uncharged_s
        self._own_s, self._uncharged_s = own_s, 0.0
        return lap_s


_METER: Final = _CpuMeter()


def watch(pid: int) -> None:
    """Charge the current test for a process that is not a child of this one.

    Its time is read after each phase of a test and by `sample_watched`. The time between the
    last reading and its exit is lost.
    """
    _METER.watched_s[pid] = 0.0


def sample_watched() -> None:
    _METER.sample_watched()


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(_TimeoutReporter())
    # Other systems would distort the record.
    if sys.platform == "linux":
        has_profile = bool(config.getoption("hypothesis_profile", None))
        config.pluginmanager.register(
            _Recorder(config.rootpath, has_profile=has_profile)
        )


class _TimeoutReporter:
    """Plugin that lists the tests that came close to their timeout, which covers all three phases."""

    def __init__(self) -> None:
        self._used_s = Counter[str]()
        self._timeouts_s: dict[str, float] = {}

    @pytest.hookimpl(optionalhook=True, tryfirst=True)
    def pytest_timeout_set_timer(self, item: pytest.Item, settings: "Settings") -> None:
        item.stash[_TIMEOUT_S] = settings.timeout

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        report.timeout_s = item.stash.get(_TIMEOUT_S, 0)
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        # The report of a worker's crash has no timeout.
        if timeout_s := getattr(report, "timeout_s", 0):
            self._timeouts_s[report.nodeid] = timeout_s
            self._used_s[report.nodeid] += report.duration

    def pytest_terminal_summary(
        self, terminalreporter: pytest.TerminalReporter
    ) -> None:
        lines = [
            f"{used_s:.0f} of {self._timeouts_s[node_id]:g} s  {node_id}"
            for node_id, used_s in self._used_s.most_common()
            if used_s > self._timeouts_s[node_id] * REPORTED_TIMEOUT_RATIO
        ]
        if lines:
            terminalreporter.section("tests that used over half of their timeout")
            terminalreporter.line("\n".join(lines))


class _Recorder:
    """Plugin that passes the times in reports, which `kit.workers` forwards to the parent."""

    def __init__(self, root: Path, *, has_profile: bool) -> None:
        self._root = root
        self._has_profile = has_profile
        self._costs: dict[Path, dict[str, Cost]] = {RECORD: {}, SLOW_RECORD: {}}
        self._incomplete: set[str] = set()
        self._pid = os.getpid()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self) -> Generator[None, object, object]:
        _METER.lap_s()
        return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self,
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        report.cpu_s = _METER.lap_s()
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        has_completed = report.passed or hasattr(report, "wasxfail")
        if not has_completed:
            self._incomplete.add(report.nodeid)
            return
        is_slow = self._has_profile or "slow" in report.keywords
        costs = self._costs[SLOW_RECORD if is_slow else RECORD]
        call_s, fixtures_s, wall_s = costs.get(report.nodeid, Cost())
        if report.when == "call":
            call_s += report.cpu_s
        else:
            fixtures_s += report.cpu_s
        costs[report.nodeid] = Cost(call_s, fixtures_s, wall_s + report.duration)

    def pytest_sessionfinish(self) -> None:
        for record, costs in self._costs.items():
            if costs and os.getpid() == self._pid:
                self._update(self._root / record, costs)

    def _update(self, path: Path, measured: dict[str, Cost]) -> None:
        try:
            costs = read_record(path)
        except (FileNotFoundError, ValueError, TypeError, AttributeError):
            costs = {}  # A damaged record must not hide the results of the run.
        for node_id in measured.keys() - self._incomplete:
            costs[node_id] = Cost(*(round(each, 3) for each in measured[node_id]))
        path.parent.mkdir(exist_ok=True)
        # A concurrent run must not read a partial file.
        temporary = path.with_suffix(f".{self._pid}")
        temporary.write_text(json.dumps(costs), encoding="utf-8")
        temporary.replace(path)
