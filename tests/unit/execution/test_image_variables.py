"""Detection of the environment variables on which preloaded imports depend."""

import copy
import os
import re
import runpy
from contextlib import suppress

import pytest

from zerostate.execution.python import guest
from zerostate.jobs.program import INPUT_VARIABLE


def preload(use, mode=guest.PROBE):
    """Return the result of `use` in the snapshot, and the variables that invalidate it."""
    state = runpy.run_path(guest.__file__)
    environ = copy.copy(os.environ)  # noqa: PLW1507  # its storage is replaced
    environ._data = state["WatchedVariables"]()
    environ._data.mode = mode
    with suppress(TypeError):
        state["kept"] = use(environ)
    if mode := state["_next_mode"]():
        return preload(use, mode)
    return state["kept"], set(
        filter(state["_affects_imports"], [INPUT_VARIABLE, "B_1"])
    )


@pytest.mark.parametrize(
    "use",
    [
        lambda env: {k[2:]: v for k, v in env.items() if k.startswith(("A_", "B_"))},
        lambda env: {k: 1 for k in env if k.startswith("A_") or re.match(r"B_", k)},
    ],
)
def test_search_by_prefix_depends_on_all_variables_but_input(use):
    assert preload(use) == ({}, {"B_1"})


@pytest.mark.parametrize("name", [INPUT_VARIABLE, "B_1"])
def test_lookup_depends_only_on_its_variable(name):
    assert preload(lambda env: env.get(name)) == (None, {name})


def test_probe_leaves_no_value_in_snapshot():
    assert preload(lambda env: sum(not k.startswith("_") for k in env))[0] == 0


@pytest.mark.parametrize(
    "use",
    [
        dict,
        lambda env: [k for k in env if k.startswith("ZERO")],
        lambda env: [k for k in env if not k.startswith("_") and env[k]],
        lambda env: [v for k, v in env.items() if not k.startswith("_")],
        lambda env: [k for k in env if k.startswith("A_") or re.search(r"_INPUT$", k)],
        lambda env: len(list(env)),
        lambda env: [k for k in env if not k.startswith("_")],
        lambda env: [k for k in env if k.startswith("A_") or k == "B"],
        lambda env: [k for k in env if k.startswith("A_") or k.endswith("_B")],
    ],
)
def test_other_listing_depends_on_all_variables(use):
    assert preload(use) == (use({}), {INPUT_VARIABLE, "B_1"})
