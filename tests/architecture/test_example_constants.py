"""The examples that a seed gives a Hypothesis test, whatever else the process has imported."""

import os
import subprocess
import sys

from kit.areas import TESTS

_SUITE = """
import os
from hypothesis import given, settings, strategies as st
from zerostate.p2p.redial import Redialler

if os.environ["HAS_OTHER"]:
    import other

@settings(max_examples=1000, database=None)
@given(st.text())
def test_a(text): print("example", ascii(text))
"""


def _examples(path, *, has_other):
    variables = {
        "PYTHONPATH": os.pathsep.join([str(TESTS), *sys.path]),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "HAS_OTHER": "1" if has_other else "",
    }
    plugins = "-p", "kit.example_constants", "-p", "_hypothesis_pytestplugin"
    output = subprocess.check_output(
        [sys.executable, "-m", "pytest", *plugins, "-sq", "--hypothesis-seed=1"],
        cwd=path,
        env=os.environ | variables,
        text=True,
    )
    return [line for line in output.splitlines() if line.startswith("example")]


def test_only_the_modules_that_a_file_uses_supply_literals(tmp_path):
    (tmp_path / "pytest.ini").touch()
    (tmp_path / "test_a.py").write_text(_SUITE)
    (tmp_path / "other.py").write_text("NAMES = 'alpha', 'beta', 'gamma'")

    examples = _examples(tmp_path, has_other=False)

    assert examples == _examples(tmp_path, has_other=True)
    assert any(each.startswith("example 'redial.") for each in examples)
