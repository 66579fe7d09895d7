"""Build and per-user cache of the OpenTelemetry Collector binary for interop tests.

``python -m interop.collector_program`` builds it, as does `make test-collector`. With
``--lock``, it regenerates ``go.mod`` and ``go.sum`` after a change to ``builder.yaml``.
"""

import argparse
import fcntl
import json
import os
import shutil
import subprocess
import sys
import tempfile
from hashlib import sha256
from pathlib import Path
from typing import Final

import yaml

from kit.processes.requirements import cannot_run

FOLDER: Final = Path(__file__).with_name("collector")
LOCKS: Final = ("go.mod", "go.sum")

_MANIFEST: Final = FOLDER / "builder.yaml"
MANIFEST: Final = yaml.safe_load(_MANIFEST.read_text())
_DISTRIBUTION: Final = MANIFEST["dist"]
VERSION: Final[str] = _DISTRIBUTION["version"]


def collector_program() -> Path:
    """Return the path of the Collector binary, or stop the test if it is not built."""
    program = _cache_path()
    if not program.exists():
        cannot_run("collector", "the Collector is not built; run `make test-collector`")
    return program


def _cache_path() -> Path:
    """Return the binary's cache path, which is keyed by the version, manifest and lock files."""
    locked = [json.dumps(MANIFEST), *((FOLDER / name).read_text() for name in LOCKS)]
    name = sha256("".join(locked).encode()).hexdigest()[:12]
    caches = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return caches / "zerostate" / f"otelcol-{VERSION}-{name}"


def _build(program: Path) -> None:
    """Build the binary from the locked modules with the Collector's builder."""
    program.parent.mkdir(parents=True, exist_ok=True)
    with Path(f"{program}.lock").open("w") as lock_file:
        fcntl.flock(lock_file, fcntl.LOCK_EX)
        if program.exists():
            return
        with tempfile.TemporaryDirectory(dir=program.parent) as directory:
            sources = Path(directory, _DISTRIBUTION["output_path"])
            sources.mkdir()
            for name in LOCKS:
                shutil.copy(FOLDER / name, sources)
            _run_builder(directory, "--skip-get-modules")
            (sources / _DISTRIBUTION["name"]).rename(program)


def _lock() -> None:
    """Resolve the modules again and update the lock files."""
    with tempfile.TemporaryDirectory() as directory:
        _run_builder(directory, "--skip-compilation")
        for name in LOCKS:
            shutil.copy(Path(directory, _DISTRIBUTION["output_path"], name), FOLDER)


def _run_builder(directory: str, *options: str) -> None:
    builder = f"go.opentelemetry.io/collector/cmd/builder@v{VERSION}"
    # The build saturates all cores for minutes, so run it at low priority.
    command = ("nice", "go", "run", builder, "--config", str(_MANIFEST), *options)
    subprocess.run(command, cwd=directory, check=True, stdout=sys.stderr)


def _main() -> None:
    parser = argparse.ArgumentParser(description="Build the Collector for tests.")
    parser.add_argument("--lock", action="store_true", help="update the lock files")
    parser.add_argument(
        "--is-built", action="store_true", help="exit with 1 if not built"
    )
    options = parser.parse_args()
    program = _cache_path()
    if options.lock:
        _lock()
    elif options.is_built:
        sys.exit(not program.exists())
    elif not program.exists():
        sys.stderr.write(
            "Building the OpenTelemetry Collector. This takes minutes and is cached.\n"
        )
        _build(program)


if __name__ == "__main__":
    _main()
