"""Detection of imports that a script's own files cannot satisfy."""

import ast
import sys
import warnings
from collections.abc import Iterable, Iterator
from itertools import takewhile
from pathlib import PurePosixPath
from typing import Final

_ARCHIVES: Final = frozenset({".zip", ".whl", ".egg", ".pyz"})
_MODULES: Final = frozenset({".py", ".pyc"})


def missing_imports(source: bytes, files: Iterable[str]) -> set[str]:
    """Return the modules that a script imports before its own code runs, and `files` lack.

    Any code of its own could exit, or provide a module. A module counts in any directory,
    and an archive may contain any module, because the task can set ``PYTHONPATH``.
    """
    supplied: set[str] = set()
    for path in map(PurePosixPath, files):
        if path.suffix in _ARCHIVES:
            return set()
        if path.suffix in _MODULES:
            supplied.update(path.with_suffix("").parts)
    packages = (name.partition(".")[0] for name in _leading_imports(source))
    external = (name for name in packages if name not in sys.stdlib_module_names)
    return set(takewhile(lambda name: name not in supplied, external))


def _leading_imports(source: bytes) -> Iterator[str]:
    try:
        with warnings.catch_warnings(action="ignore"):
            statements = ast.parse(source).body
    except (SyntaxError, ValueError, RecursionError):
        return  # the sandbox's Python may be newer than this one
    for statement in statements:
        match statement:
            case ast.Import(names=aliases):
                yield from (alias.name for alias in aliases)
            case ast.ImportFrom(module=str(name)):
                yield name
            case ast.Expr(value=ast.Constant()):
                continue  # a docstring
            case _:
                return
