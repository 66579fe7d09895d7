"""pytest plugin that limits the time in which a Hypothesis test generates examples: ``--budget-s 20``.

The budget only cuts short the sequence of examples that the seed determines, so a run without a
budget finds the same failure on any machine. Explicit examples and shrinking are not limited.
"""

from collections.abc import Iterator
from fnmatch import fnmatchcase
from time import monotonic
from typing import Final

import pytest
from hypothesis import is_hypothesis_test
from hypothesis.internal.conjecture.engine import ConjectureRunner

MIN_EXAMPLES_RATIO: Final = 25 / 500
"""The share of its examples that a test always runs, which is that of the default profile."""

INCIDENT_FILES: Final = "test_incident_*.py"
INCIDENT_FACTOR: Final = 6
"""Multiple of the budget for `INCIDENT_FILES`, in which one example takes seconds."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--budget-s",
        type=float,
        default=0,
        help="stop generating a Hypothesis test's examples after this time; 0 is no limit",
    )


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Iterator[None]:
    budget_s = item.config.option.budget_s
    # A function that runs a state machine itself has chosen the number of its examples.
    if not (budget_s and is_hypothesis_test(getattr(item, "obj", None))):
        return (yield)
    if fnmatchcase(item.path.name, INCIDENT_FILES):
        budget_s *= INCIDENT_FACTOR
    deadline_s = monotonic() + budget_s
    # Hypothesis has no public way to end a test early without failing or skipping it.
    original = ConjectureRunner.should_generate_more

    def should_generate_more(runner: ConjectureRunner) -> bool:
        min_examples = runner.settings.max_examples * MIN_EXAMPLES_RATIO
        is_done = runner.valid_test_cases >= min_examples and monotonic() > deadline_s
        return not is_done and original(runner)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ConjectureRunner, "should_generate_more", should_generate_more)
        return (yield)
