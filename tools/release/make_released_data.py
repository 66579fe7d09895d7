"""Generator of the compatibility fixtures for a release.

    python tools/release/make_released_data.py COMMIT

Runs the code of COMMIT through the scenarios in released_*.py, with the
dependencies of the current environment, except wasmtime. Replaces
tests/data/released/public-surface.txt, and writes to tests/data/released/COMMIT:

    facts.json            creation time, and what tests must find in the data
    responses.json.gz     the release's API responses for the stored data
    alice, bob, tower     data directories of two peers and a watchtower
    owner, member, job    data directories of a private group, and a job's files
    killed                data directory of a killed requester, with its span journal
    chain                 the chain of alice and bob, and its genesis file
    stack, config         data directory and configuration of a tracing stack
    incidents             data directory of a stack with incidents and triage state
    incidents.json.gz     that stack's notifications and API responses
    history               the same after its spans have expired, with a queued notification
    history.json.gz       that stack's API responses
    spool                 spans that the library could not export

Large files, which are mostly empty SQLite pages, are stored with gzip as NAME.gz.
"""

import argparse
import gzip
import json
import platform
import re
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Final

from released_history import run_history
from released_incidents import run_incidents
from released_install import ROOT, Installation
from released_stack import run_stack

RELEASED: Final = ROOT / "tests" / "data" / "released"
DIRECTORIES: Final = (
    "alice",
    "bob",
    "tower",
    "chain",
    "owner",
    "member",
    "job",
    "killed",
    "stack",
    "incidents",
    "history",
    "config",
    "spool",
)

MAX_BYTES: Final = 1 << 20
"""Size limit for the fixtures of one release."""

MAX_UNCOMPRESSED_BYTES: Final = 1 << 14
"""Larger data files are compressed."""

MIN_HOST_NAME_CHARS: Final = 6
"""Shorter host names occur in compressed data by chance."""


def main() -> int:
    parser = argparse.ArgumentParser(description="Generate the fixtures of a release.")
    parser.add_argument("commit")
    commit = parser.parse_args().commit
    # Absolute paths end up in the data, so use one that reveals nothing about the host.
    prefix = Path(tempfile.gettempdir(), "released")
    prefix.mkdir()
    try:
        (prefix / "data").mkdir()
        _generate(Installation(commit, prefix, prefix / "data"), RELEASED / commit)
    finally:
        shutil.rmtree(prefix)
    return _check(RELEASED / commit)


def _generate(release: Installation, target: Path) -> None:
    tool = ROOT / "tools/release/public_surface.py"
    surface = release.run(release.python, tool, release.source)
    routes = re.findall(r"(?m)^/.*", surface.partition("[wire protocols]")[0])
    facts, responses = run_stack(release, routes)
    incidents = run_incidents(release)
    history = run_history(release, incidents["start_unix_s"])

    shutil.rmtree(target, ignore_errors=True)
    for name in DIRECTORIES:
        shutil.copytree(release.cwd / name, target / name, ignore=_transient_files)
    for path in list(target.rglob("*")):
        if path.is_file() and path.stat().st_size > MAX_UNCOMPRESSED_BYTES:
            _write_gzip(path, path.read_bytes())
            path.unlink()
    (target.parent / "public-surface.txt").write_text(surface)
    (target / "facts.json").write_text(json.dumps(facts, indent=1) + "\n")
    _write_gzip(target / "responses.json", json.dumps(responses).encode())
    _write_gzip(target / "incidents.json", json.dumps(incidents).encode())
    _write_gzip(target / "history.json", json.dumps(history).encode())


def _write_gzip(path: Path, data: bytes) -> None:
    Path(f"{path}.gz").write_bytes(gzip.compress(data, mtime=0))


def _transient_files(directory: str, names: list[str]) -> set[str]:
    """Return the sockets, lock files and host-specific caches among `names`.

    A node's .gitignore is omitted too, because it would keep the fixture out of Git.
    """
    return {
        name
        for name in names
        if name in {"node.lock", "incidents.lock", "LOCK", "modules", ".gitignore"}
        or Path(directory, name).is_socket()
    }


def _check(target: Path) -> int:
    """Return 1 if the fixtures are too large or contain local paths or the host name."""
    files = [path for path in target.rglob("*") if path.is_file()]
    total_bytes = sum(path.stat().st_size for path in files)
    private = [str(ROOT), str(Path.home()), sys.prefix]
    if len(platform.node()) >= MIN_HOST_NAME_CHARS:
        private.append(platform.node())
    problems = [
        f"{path.relative_to(target)} contains {text!r}"
        for path in files
        for text in private
        if text.encode() in _contents(path)
    ]
    if total_bytes > MAX_BYTES:
        problems.append(f"total size is {total_bytes} bytes; the limit is {MAX_BYTES}")
    print(f"{target.relative_to(ROOT)}: {len(files)} files, {total_bytes} bytes")
    print("\n".join(problems))
    return 1 if problems else 0


def _contents(path: Path) -> bytes:
    # Segments are compressed too, but the responses repeat everything in them.
    data = path.read_bytes()
    return gzip.decompress(data) if path.suffix == ".gz" else data


if __name__ == "__main__":
    sys.exit(main())
