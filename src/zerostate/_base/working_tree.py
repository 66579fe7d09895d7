"""The files of the Git repository that contains the working directory."""

import os
import subprocess
from pathlib import Path
from typing import Final

GIT_TIMEOUT_S: Final = 10
"""Listing even a very large repository takes about a second."""


def working_tree() -> dict[str, Path]:
    """Return the tracked files and the new Python files, by their path from the root.

    The result is empty outside a repository, and if Git is missing or fails.
    """
    try:
        root = Path(_git(Path.cwd(), "rev-parse", "--show-toplevel").rstrip("\n"))
        names = _git(root, "ls-files", "-z")
        names += _git(root, "ls-files", "-z", "--others", "--exclude-standard", "*.py")
    except (OSError, subprocess.SubprocessError):
        return {}
    return {name: root / name for name in sorted(names.split("\0")) if name}


def _git(directory: Path, *arguments: str) -> str:
    output = subprocess.check_output(  # noqa: S603  # constant arguments
        ["git", *arguments],  # noqa: S607  # the user's Git
        cwd=directory,
        stdin=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        timeout=GIT_TIMEOUT_S,
    )
    return os.fsdecode(output)
