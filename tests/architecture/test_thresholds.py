"""The rule that every threshold of incidents has a docstring."""

import ast
import inspect
from collections.abc import Iterator

import pytest

from zerostate.trace_analysis.incidents.shared import thresholds

UNITS = {"DAY_S"}
"""The constants of the module that are not thresholds."""


def documented_groups(source: str) -> Iterator[tuple[list[str], str]]:
    """Yield the names of adjacent constants, with the docstring that follows them.

    Raises:
        ValueError: A group of constants has no docstring.
    """
    names: list[str] = []
    last_line = 0
    for node in ast.parse(source).body:
        # After an empty line, the next docstring describes other constants.
        if names and node.lineno > last_line + 1:
            break
        match node:
            case ast.AnnAssign(ast.Name(name)) | ast.Assign([ast.Name(name)]):
                if name not in UNITS:
                    names.append(name)
            case ast.Expr(ast.Constant(str(docstring))) if names:
                yield names, docstring
                names = []
        last_line = node.end_lineno
    if names:
        message = f"thresholds.py has no docstring for {names}; add one below them."
        raise ValueError(message)


def test_every_threshold_has_a_docstring() -> None:
    assert list(documented_groups(inspect.getsource(thresholds)))


def test_adjacent_thresholds_share_their_docstring() -> None:
    source = '"Module."\nA: int = 1\nB = 2\n"Both."\n\nC: int = 3\n"Last."'

    groups = documented_groups(source)

    assert list(groups) == [(["A", "B"], "Both."), (["C"], "Last.")]


@pytest.mark.parametrize("source", ["A: int = 1", 'A: int = 1\n\nB = 2\n"Only B."'])
def test_threshold_without_docstring_is_rejected(source: str) -> None:
    with pytest.raises(ValueError, match=r"no docstring for \['A'\]"):
        list(documented_groups(source))
