"""A Git repository of the orders service, with a checkout for each release."""

import os
import shutil
from pathlib import Path

from install import SOURCE_DIR, ShopError, run

# The user's configuration could require signatures or run hooks.
GIT_SETTINGS = {
    "GIT_CONFIG_GLOBAL": os.devnull,
    "GIT_CONFIG_NOSYSTEM": "1",
    "GIT_AUTHOR_NAME": "shop",
    "GIT_AUTHOR_EMAIL": "shop@example.com",
    "GIT_COMMITTER_NAME": "shop",
    "GIT_COMMITTER_EMAIL": "shop@example.com",
}


class Repository:
    """Releases of orders. Each is one commit on top of the shop's source."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._origin = directory / "origin"
        ignored = shutil.ignore_patterns("__pycache__")
        shutil.copytree(SOURCE_DIR / "orders", self._origin, ignore=ignored)
        _git(self._origin, "init")
        _commit(self._origin, "Add the orders service")

    def checkout(self, version: str) -> Path:
        """Return the directory of a release, which is created on first use."""
        directory = self._directory / version
        if not directory.exists():
            _git(self._directory, "clone", self._origin, directory)
            (directory / "VERSION").write_text(f"{version}\n")
            _commit(directory, f"Release {version}")
        return directory

    def change(self, version: str, file_name: str, old: str, new: str) -> str:
        """Commit the replacement of `old` by `new` to a release, and return the hash."""
        directory = self.checkout(version)
        source = (directory / file_name).read_text()
        if old not in source:
            raise ShopError(
                f"cannot change {file_name}: expected it to contain {old!r}; "
                "update the fault that edits it"
            )
        (directory / file_name).write_text(source.replace(old, new))
        _commit(directory, f"Change {file_name}")
        return _git(directory, "rev-parse", "HEAD")


def _commit(directory: Path, subject: str) -> None:
    _git(directory, "add", "--all")
    _git(directory, "commit", "--message", subject)


def _git(directory: Path, *arguments: str | Path) -> str:
    environment = {"PATH": os.environ["PATH"], **GIT_SETTINGS}
    return run("git", *arguments, cwd=directory, env=environment).strip()
