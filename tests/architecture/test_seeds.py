"""Each test starts with random generators that the run's seed and its own name determine."""

import random

import pytest
from trio._core import _run


@pytest.mark.parametrize("seed", [1, 2])
def test_jitter_and_scheduler_follow_the_seed(request, seed):
    expected = random.Random(f"{seed}/{request.node.nodeid}").getstate()

    assert random.getstate() == expected
    assert _run._r.getstate() == expected
