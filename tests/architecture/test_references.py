"""The generated references are current and complete."""

import re
import subprocess
import sys

import pytest

from architecture.repository import ROOT, documents, package_files
from kit.public_surface import import_tool
from zerostate.telemetry.settings.known_variables import KNOWN_VARIABLES


def test_generated_references_are_up_to_date() -> None:
    command = [sys.executable, ROOT / "tools" / "generate_references.py", "--check"]

    subprocess.run(command, check=True, timeout=60)


def test_adjacent_thresholds_share_their_docstring() -> None:
    source = '"Module."\nA: int = 1\nB = 2\n"Both."\n\nC: int = 3\n"Last."'

    groups = import_tool("threshold_reference").documented_groups(source)

    assert list(groups) == [(["A", "B"], "Both."), (["C"], "Last.")]


@pytest.mark.parametrize("source", ["A: int = 1", 'A: int = 1\n\nB = 2\n"Only B."'])
def test_threshold_without_docstring_is_rejected(source: str) -> None:
    with pytest.raises(ValueError, match=r"no docstring for \['A'\]"):
        list(import_tool("threshold_reference").documented_groups(source))


def test_generated_protobuf_modules_are_up_to_date() -> None:
    command = [sys.executable, ROOT / "tools" / "generate_proto.py", "--check"]

    subprocess.run(command, check=True, timeout=60)


def test_environment_reference_lists_every_variable() -> None:
    (page,) = (path for path in documents() if path.name == "environment.md")
    name = r"(?:OTEL|ZEROSTATE)_[A-Z_]*[A-Z]"
    in_source = {
        variable
        for path in package_files()
        if path.name != "known_variables.py"  # also lists variables that are not read
        for variable in re.findall(f'"({name})"', path.read_text())
    }

    assert (
        set(re.findall(f"`({name})`", page.read_text())) == KNOWN_VARIABLES | in_source
    )
