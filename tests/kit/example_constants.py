"""pytest plugin that makes the examples of a Hypothesis test depend only on its seed and its file.

Hypothesis sometimes draws a literal from the source of any module that the process has imported,
so a failure of the whole suite might not recur in one file. With this plugin, the literals come
from the test's file, and from the modules of ZeroState whose names that file imports.
"""

import sys
from functools import cache, partial
from types import ModuleType

import pytest

# Hypothesis has no setting for this.
from hypothesis.internal.conjecture import providers
from hypothesis.internal.constants_ast import Constants, constants_from_module


def pytest_runtest_setup(item: pytest.Item) -> None:
    if module := getattr(item, "module", None):
        providers._get_local_constants = partial(_constants_of, module)
        providers.CONSTANTS_CACHE.cache.clear()


@cache
def _constants_of(tests: ModuleType) -> Constants:
    names = {
        each.__name__
        if isinstance(each, ModuleType)
        else getattr(each, "__module__", "")
        for each in vars(tests).values()
    }
    own = [sys.modules[name] for name in names if str(name).startswith("zerostate.")]
    found = Constants()
    for module in (tests, *own):
        found |= constants_from_module(module)
    # The order of a set of strings differs between processes.
    return Constants(
        integers=sorted(found.integers),
        floats=sorted(found.floats),
        bytes=sorted(found.bytes),
        strings=sorted(found.strings),
    )
