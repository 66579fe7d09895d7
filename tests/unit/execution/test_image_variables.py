"""Detection of the environment variables on which preloaded imports depend."""

import copy
import os
import runpy
from contextlib import suppress

import pytest

from zerostate.execution.python import guest


def probe(use):
    """Return the prefixes that `use` searches for, or None if it may need any variable."""
    state = runpy.run_path(guest.__file__)
    environ = copy.copy(os.environ)  # noqa: PLW1507  # its storage is replaced
    environ._data = state["WatchedVariables"]()
    environ._data.is_probing = True
    with suppress(TypeError):
        state["kept"] = use(environ)
    return None if state["_probes_had_effect"]() else state["_prefixes_read"]


def test_search_by_prefix_depends_only_on_that_prefix():
    def search(environ):
        return {k[2:]: v for k, v in environ.items() if k.startswith(("A_", "B_"))}

    assert probe(search) == {"A_", "B_"}


@pytest.mark.parametrize(
    "use",
    [
        dict,
        lambda env: len(list(env)),
        lambda env: [k for k in env if not k.startswith("_")],
        lambda env: [k for k in env if k.startswith("A_") or k == "B"],
        lambda env: [k for k in env if k.startswith("A_") or k.endswith("_B")],
    ],
)
def test_other_listing_depends_on_all_variables(use):
    assert probe(use) is None
