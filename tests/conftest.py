"""What holds for every test: Hypothesis's examples, and CI's one retry."""

import gc
import os
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, settings

# Before anything else loads py-evm, which would raise the recursion limit for good.
import zerostate.payment.devchain._evm  # noqa: F401  # for what its import does

# What is not named here is Hypothesis's own choice for where it runs: where the
# environment variable CI is set, the same examples each time (`derandomize`).
settings.register_profile(
    "zerostate",
    deadline=None,
    # Each run looks at others; where something depends on many, its test says so.
    max_examples=25,
    # The tests share the machine with worker and peer processes.
    suppress_health_check=[HealthCheck.too_slow],
)
settings.register_profile(
    "thorough", settings.get_profile("zerostate"), max_examples=500
)
settings.load_profile("zerostate")

pytest_plugins = ["kit.workers"]

THOROUGH_TIMEOUT_S = 900.0
"""Longest that a property may take with the profile ``thorough``, in seconds: it tries 20
times as many examples as in the 120 s that each test has."""

_PROPERTIES = Path(__file__).parent / "property"
_OFTEN_REAL = {Path(__file__).parent / name for name in ("integration", "contract")}


@pytest.fixture(scope="session")
def seed() -> int:
    """Give slow tests that leave much to chance what ``make test-slow SEED=…`` was given."""
    return int(os.environ.get("ZEROSTATE_TEST_SEED", "7"))


def pytest_configure(config: pytest.Config) -> None:
    if "CI" in os.environ:
        config.option.rerun_show_tracebacks = True


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, Any, Any]:
    """Look for garbage among neither the modules nor the tests: they stay to the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        # By default, Python looks for garbage after every 700 new objects.
        gc.set_threshold(20_000)
        gc.enable()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark properties, and let CI retry a test that starts real processes.

    Such a test may fail because the machine did. That is still a bug of the test.
    So may those that use real sockets with real time limits; many integration and
    contract tests do either.
    """
    is_thorough = settings.default is settings.get_profile("thorough")
    for item in items:
        if _PROPERTIES in item.path.parents:
            item.add_marker(pytest.mark.property)
            if is_thorough and item.get_closest_marker("timeout") is None:
                item.add_marker(pytest.mark.timeout(THOROUGH_TIMEOUT_S))
    if "CI" not in os.environ:
        return
    for item in items:
        is_marked = item.get_closest_marker("e2e") is not None
        if is_marked or not _OFTEN_REAL.isdisjoint(item.path.parents):
            item.add_marker(pytest.mark.flaky(reruns=1))


@pytest.hookimpl(trylast=True)
def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Name the tests that were retried, below what made them fail."""
    reports = terminalreporter.stats.get("rerun", [])
    names = dict.fromkeys(report.nodeid for report in reports)
    if names:
        terminalreporter.section("retried tests, each a bug to fix", yellow=True)
    for name in names:
        terminalreporter.line(name)
