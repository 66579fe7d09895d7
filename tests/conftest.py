"""Settings for all tests: Hypothesis profiles, seeds, timeouts and memory management."""

import gc
import os
import random
import signal
import sys
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, is_hypothesis_test, settings

from kit.systems import IS_WINE
from zerostate._base.platform.memory import c_function

if sys.platform == "linux":
    # Must precede any import of py-evm, which permanently raises the recursion limit.
    import zerostate.payment.devchain._evm  # noqa: F401  # for what its import does

if IS_WINE:
    import kit.wine  # noqa: F401  # for what its import does

# Other settings keep Hypothesis's defaults, including `derandomize` when CI is set.
settings.register_profile(
    "zerostate",
    deadline=None,
    # Examples vary between runs; a test that needs more sets its own number.
    max_examples=25,
    # The tests share the machine with worker and peer processes.
    suppress_health_check=[HealthCheck.too_slow],
)
# `make test-slow` sets a new seed for each run, in CI too, and a budget (`kit.time_budget`).
settings.register_profile(
    "thorough", settings.get_profile("zerostate"), max_examples=500, derandomize=False
)
settings.load_profile("zerostate")

# A shell starts background jobs with SIGINT ignored. Subprocesses would inherit that,
# and the tests could not interrupt them.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

pytest_plugins = [
    "kit.areas",
    "kit.costs",
    "kit.example_constants",
    "kit.selection",
    "kit.shared_tls_context",
    "kit.time_budget",
    "kit.tmpfs",
    "kit.workers",
]

THOROUGH_TIMEOUT_S = 1800.0
"""Timeout of a Hypothesis test under the ``thorough`` profile, which generates 20 times
as many examples as fit in the usual 120 s.
"""

_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3

_PROPERTIES = Path(__file__).parent / "property"


@pytest.fixture(scope="session")
def seed() -> int:
    """Random seed of the run: fixed, or from ``make test-slow SEED=…``."""
    return int(os.environ.get("ZEROSTATE_TEST_SEED", "7"))


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers", "threat(id): checks a mitigation in docs/internals/threat-model.md"
    )


def pytest_collection_finish() -> None:
    """Keep the stack's caches independent of what earlier tests left in this process."""
    if budget := sys.modules.get("zerostate.stack.server.memory_budget"):
        budget.MEMORY.total_bytes = 10**12


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, Any, Any]:
    """Exclude modules and test items from garbage collection; they live until exit."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        # The default threshold is 700 allocations.
        gc.set_threshold(20_000)
        gc.enable()


@pytest.fixture(autouse=True)
def _seeded_jitter(request: pytest.FixtureRequest, seed: int) -> None:
    """Give a test the same backoff delays and the same order of Trio's tasks in every run."""
    own_seed = f"{seed}/{request.node.nodeid}"
    random.seed(own_seed)
    if scheduler := sys.modules.get("trio._core._run"):
        scheduler._r.seed(own_seed)


def pytest_runtest_setup() -> None:
    """Map large blocks afresh, so that ``calloc`` does not have to clear them.

    A store allocates tables of 16 MiB, which most tests hardly touch. This is repeated for
    each test because the stack changes the thresholds.
    """
    if mallopt := c_function("mallopt"):
        mallopt(_M_MMAP_THRESHOLD, 8 * 2**20)
        mallopt(_M_TRIM_THRESHOLD, 16 * 2**20)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark property tests, and give them time for the thorough profile.

    This runs first, because `kit.selection` gives a shorter timeout to tests without one.
    """
    is_thorough = settings.default is settings.get_profile("thorough")
    for item in items:
        is_property = _PROPERTIES in item.path.parents
        if is_property:
            item.add_marker(pytest.mark.property)
        has_examples = is_property or is_hypothesis_test(getattr(item, "obj", None))
        if is_thorough and has_examples and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(THOROUGH_TIMEOUT_S))
