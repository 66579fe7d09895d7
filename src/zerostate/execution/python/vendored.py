"""Detection of scripts whose packages are among their input files."""

import ast
import sys
import warnings
from collections.abc import Iterable
from pathlib import PurePosixPath
from typing import Final

_ARCHIVES: Final = frozenset({".zip", ".whl", ".egg", ".pyz"})
_MODULES: Final = frozenset({".py", ".pyc"})


def may_be_vendored(source: bytes, files: Iterable[str]) -> bool:
    """Return whether a script's other files contain code, and lack none of its imports.

    A module counts in any directory, and an archive may contain any module, because the
    script can extend `sys.path`. The names of the dependencies would not do: PyYAML is
    imported as ``yaml``.
    """
    supplied: set[str] = set()
    for path in map(PurePosixPath, files):
        if path.suffix in _ARCHIVES:
            return True
        if path.suffix in _MODULES:
            supplied.update(path.with_suffix("").parts)
    required = _unconditional_imports(source) - sys.stdlib_module_names
    return bool(supplied) and required <= supplied


def _unconditional_imports(source: bytes) -> set[str]:
    try:
        with warnings.catch_warnings(action="ignore"):
            statements = ast.parse(source).body
    except (SyntaxError, ValueError, RecursionError):
        return set()  # the sandbox's Python may be newer than this one
    names: list[str] = []
    for statement in statements:
        if isinstance(statement, ast.Import):
            names += [alias.name for alias in statement.names]
        elif isinstance(statement, ast.ImportFrom) and statement.module:
            names.append(statement.module)
    return {name.partition(".")[0] for name in names}
