"""Lock the wheels that macOS and Windows need, in .ci/platforms.lock.

The lock covers the build backend, the extras of the stack, and the tools of the tests
that run on those systems. It lists each wheel by name and has no hashes of source
distributions, so nothing that is installed from it needs a compiler. Versions are those of
requirements/dev.lock wherever the requirements allow it.
"""

import re
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import Any, Final

ROOT: Final = Path(__file__).resolve().parents[2]
LOCK: Final = ROOT / ".ci/platforms.lock"
HEADER: Final = "# Wheels for macOS and Windows. Written by tools/environment/lock_platforms.py (`make lock`); do not edit.\n"
FOR_TESTS: Final = (
    "cryptography",
    "flask",
    "hypothesis",
    "opentelemetry-exporter-otlp-proto-http",
    "opentelemetry-instrumentation-logging",
    "opentelemetry-propagator-b3",
    "pip",
    "pytest",
    "pytest-timeout",
    "pytest-trio",
    "structlog",
    "trio",
)
WANTED_WHEEL: Final = re.compile(
    r"-(cp3\d+-abi3|cp31[1-9]-cp3\d+|[\w.]*py3-none)-(any|win_amd64|macosx[\w.]+)\.whl$"
)


def main() -> None:
    LOCK.write_text(HEADER + "".join(map(_entry, _resolve())))


def _resolve() -> list[dict[str, Any]]:
    """Return the packages of a resolution for all systems, in the form of PEP 751."""
    pyproject = ROOT / "pyproject.toml"
    build = tomllib.loads(pyproject.read_text())["build-system"]["requires"]
    with tempfile.TemporaryDirectory() as folder:
        extra, pins = Path(folder, "extra.in"), Path(folder, "pins.txt")
        extra.write_text("\n".join([*build, *FOR_TESTS]))
        command = (
            *(sys.executable, "-m", "uv", "pip", "compile", "--quiet", "--universal"),
            *("--python-version", "3.11", "--extra", "stack", "--extra", "mcp"),
            *("--extra", "clickhouse"),
            *(pyproject, extra),
        )
        # uv prefers the versions that its output file already has.
        pins.write_text((ROOT / "requirements/dev.lock").read_text())
        subprocess.run([*command, "--output-file", pins], check=True)
        options = ("--constraints", pins, "--format", "pylock.toml")
        output = Path(folder, "pylock.toml")
        subprocess.run([*command, *options, "--output-file", output], check=True)
        return tomllib.loads(output.read_text())["packages"]


def _entry(package: dict[str, Any]) -> str:
    """Return a requirement with the hashes and the names of its wheels."""
    hashes = {
        name: wheel["hashes"]["sha256"]
        for wheel in package.get("wheels", ())
        if WANTED_WHEEL.search(name := wheel["url"].rpartition("/")[2])
    }
    marker = f" ; {package['marker']}" if "marker" in package else ""
    lines = [
        f"{package['name']}=={package['version']}{marker}",
        *(f"    --hash=sha256:{digest}" for digest in hashes.values()),
    ]
    return " \\\n".join(lines) + "\n" + "".join(f"    # {name}\n" for name in hashes)


if __name__ == "__main__":
    main()
