"""Installation of the npm packages that interoperability tests need."""

import fcntl
import json
import shutil
import subprocess
from pathlib import Path
from typing import Final

from kit.processes.requirements import cannot_run

INSTALL_TIMEOUT_S: Final = 180
"""120 packages, 50 MB: 12 s over the network, 8 s from npm's cache."""


def install_locked(folder: Path) -> None:
    """Install the packages in `folder`'s lock file if necessary, or call `cannot_run`.

    A file lock serialises concurrent callers.
    """
    lock = folder / "package-lock.json"
    with lock.open() as lock_file:
        fcntl.flock(lock_file, fcntl.LOCK_EX)
        if not _is_installed(folder, json.load(lock_file)["packages"]):
            _install(folder)


def _is_installed(folder: Path, locked: dict[str, dict[str, object]]) -> bool:
    # npm writes this file last.
    hidden_lock = folder / "node_modules" / ".package-lock.json"
    if not hidden_lock.exists():
        return False
    installed = json.loads(hidden_lock.read_text())["packages"]
    del locked[""]  # the folder itself
    # Optional packages may be for other platforms.
    return all(
        installed.get(name, entry if entry.get("optional") else None) == entry
        for name, entry in locked.items()
    )


def _install(folder: Path) -> None:
    npm = shutil.which("npm")
    if npm is None:
        cannot_run(
            "node", f"{folder.name}'s packages are missing, and npm is not installed"
        )
    try:
        subprocess.run(
            [npm, "ci", "--prefer-offline", "--loglevel=error"],
            cwd=folder,
            check=True,
            capture_output=True,
            text=True,
            timeout=INSTALL_TIMEOUT_S,
        )
    except subprocess.TimeoutExpired:
        cannot_run("node", f"npm ci timed out after {INSTALL_TIMEOUT_S} s")
    except subprocess.CalledProcessError as exc:
        cannot_run("node", f"npm ci failed: {exc.stderr.strip()[-300:]}")
