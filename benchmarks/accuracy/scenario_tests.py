"""The tests that lead from telemetry to incidents, holds or notifications, as cases of an ablation."""

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from unittest.mock import patch

import pytest

from benchmarks.accuracy.ablation import Case, Figures
from zerostate.stack.incidents.evaluator import Evaluator

_TESTS = Path(__file__).parents[2] / "tests" / "unit"
_PATHS = (
    "trace_analysis/incidents",
    "trace_analysis/reading/test_outages.py",
    "stack/incidents",
    "stack/alerts/test_held_notifications.py",
    "stack/alerts/test_transitions.py",
    "../property/test_incident_invariants.py::test_fault_is_reported_despite_another",
)
_LOG_TESTS = "trace_analysis/incidents/shared/test_decisions.py"
"""These expect particular rules to decide, which does not show that users need them."""


class _Runner:
    """A pytest plugin that passes the collected tests to a function, instead of running them."""

    def __init__(self, use: Callable[[Sequence[Case]], None]) -> None:
        self._use = use
        self._has_failed = False

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            pytest.exit("cannot collect the scenarios; run pytest to see why")
        self._use([Case(e.nodeid, partial(self._run, e)) for e in session.items])
        return True

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._has_failed |= report.failed

    def _run(self, item: pytest.Item) -> Figures:
        """Run a test. It counts only if it runs the evaluator, unlike a test of one rule."""
        self._has_failed = False
        _clear_caches(item)
        with patch.object(
            Evaluator, "__init__", autospec=True, side_effect=Evaluator.__init__
        ) as constructor:
            item.ihook.pytest_runtest_protocol(item=item, nextitem=None)
        if self._has_failed:
            return [0]
        return [1] if constructor.called else []


def _clear_caches(item: pytest.Item) -> None:
    """Discard the results that a test's module has cached, because other rules computed them."""
    if isinstance(item, pytest.Function):
        for each in vars(item.module).values():
            if hasattr(each, "cache_clear"):
                each.cache_clear()


def with_scenarios(use: Callable[[Sequence[Case]], None]) -> None:
    """Call `use` with the scenarios. They can be run any number of times until it returns."""
    status = pytest.main(
        [
            *(str(_TESTS / path) for path in _PATHS),
            f"--ignore={_TESTS / _LOG_TESTS}",
            *("-m", "not slow", "-p", "no:terminal"),
        ],
        plugins=[_Runner(use)],
    )
    if status not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        raise SystemExit(f"error: pytest cannot run the scenarios: {status!r}")
