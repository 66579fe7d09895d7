"""The pinned JavaScript formatter. `make fmt` runs this module to rewrite the files."""

import subprocess
import sys
from pathlib import Path
from typing import Final, Literal

import pytest

from architecture.repository import ROOT, committed_files
from interop.npm_packages import install_locked
from kit.processes.requirements import require

PACKAGES: Final = Path(__file__).with_name("page")

TIMEOUT_S: Final = 300
"""Formatting all files takes seconds on an idle core."""


def javascript_files() -> list[Path]:
    """Return the JavaScript files of the repository, except vendored ones."""
    return [
        path
        for path in committed_files()
        if path.suffix in {".js", ".mjs"}
        and "vendor" not in path.relative_to(ROOT).parts
    ]


def run_prettier(mode: Literal["--check", "--write"]) -> int:
    """Return Prettier's exit status. It prints the files that fail a check."""
    node = require("node")
    install_locked(PACKAGES)
    prettier = PACKAGES / "node_modules/prettier/bin/prettier.cjs"
    command = [node, prettier, mode, "--log-level=warn", *javascript_files()]
    return subprocess.run(command, cwd=ROOT, timeout=TIMEOUT_S, check=False).returncode


if __name__ == "__main__":
    try:
        sys.exit(run_prettier("--write"))
    except pytest.skip.Exception as reason:
        sys.stderr.write(f"The JavaScript was not formatted: {reason}\n")
