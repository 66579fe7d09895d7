"""Versions of installed distributions, from the names of their directories.

`importlib.metadata` is slower, and may find another copy than the one that was imported.
"""

import functools
import os
from pathlib import Path
from types import ModuleType
from typing import Final

MAX_DIRECTORIES: Final = 16
"""Listings to cache; a process has few directories with installed packages."""

_SUFFIX: Final = ".dist-info"


@functools.lru_cache(MAX_DIRECTORIES)
def versions_in(directory: Path) -> dict[str, str]:
    """Return the versions by lower-case name, which has underscores for hyphens."""
    try:
        names = os.listdir(directory)  # noqa: PTH208  # faster
    except OSError:
        return {}
    stems = (name.removesuffix(_SUFFIX) for name in names if name.endswith(_SUFFIX))
    parts = (stem.partition("-") for stem in stems)
    return {project.lower(): version for project, _, version in parts}


def version_beside(module: ModuleType, distribution: str) -> str:
    """Return the version of the `distribution` that has `module`; empty if unknown."""
    parents = Path(getattr(module, "__file__", None) or "").parents
    depth = module.__name__.count(".") + hasattr(module, "__path__")
    if depth >= len(parents):
        return ""
    return versions_in(parents[depth]).get(distribution.replace("-", "_"), "")
