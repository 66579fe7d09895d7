"""Generator of the table of thresholds, from the values and docstrings of their module."""

import ast
import inspect
from collections.abc import Iterator

from zerostate.trace_analysis.incidents import thresholds

INTRODUCTION = """\
These are the constants of [thresholds.py](../../src/zerostate/trace_analysis/incidents/thresholds.py), which
[detection](incidents.md) and explanation share. The table is not exhaustive: most holds, mechanisms and sources of
evidence define further limits in their own modules. None is configurable. The suffix `_S` means seconds."""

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


def threshold_rows() -> Iterator[tuple[str, str]]:
    """Yield the formatted constants and the docstring of each group."""
    for names, docstring in documented_groups(inspect.getsource(thresholds)):
        values = (f"`{name}`: {getattr(thresholds, name)}" for name in names)
        yield "; ".join(values), docstring
