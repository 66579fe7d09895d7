"""Paths of the repository's files, for tests that inspect them as text."""

import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
SOURCE = ROOT / "src" / "zerostate"


def package_files() -> list[Path]:
    """Return every Python file of the package."""
    return sorted(SOURCE.rglob("*.py"))


def python_files() -> list[Path]:
    """Return every Python file in the repository, except generated protobuf code."""
    folders = ("src", "tests", "tools", "benchmarks", "examples")
    return sorted(
        path
        for folder in folders
        for path in (ROOT / folder).rglob("*.py")
        if not path.name.endswith("_pb2.py")
    )


def committed_files() -> list[Path]:
    """Return the tracked files and the untracked files that are not ignored."""
    if not (ROOT / ".git").exists():
        # An unpacked source distribution lists its files in SOURCES.txt.
        sources = (ROOT / "src/zerostate.egg-info/SOURCES.txt").read_text()
        return sorted(ROOT / name for name in sources.splitlines())
    listed = subprocess.run(
        ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
        cwd=ROOT,
        capture_output=True,
        check=True,
    ).stdout.decode()
    paths = (ROOT / name for name in listed.split("\0") if name)
    return sorted(path for path in paths if path.is_file())


def documents() -> list[Path]:
    """Return every Markdown document."""
    return [path for path in committed_files() if path.suffix == ".md"]
