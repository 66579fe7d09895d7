"""Lock the oldest and the newest versions that the telemetry library is tested with.

Writes .ci/oldest.lock and .ci/newest.lock for tools/platforms/test_versions.sh. They pin the
library's requirements and extras at the lower bound of each range and at the latest
version, respectively. Test dependencies are pinned as in requirements/dev.lock.
"""

import re
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from packaging.requirements import Requirement

ROOT: Final = Path(__file__).resolve().parents[2]
EXTRAS: Final = ("grpc", "logs", "zstd")
FOR_TESTS: Final = (
    "cryptography",
    "googleapis-common-protos",
    "hypothesis",
    "opentelemetry-proto",
    "pytest",
    "pytest-timeout",
    "pytest-trio",
    "trio",
)


def main() -> int:
    for kind, requirements in (("oldest", oldest()), ("newest", declared())):
        _lock(ROOT / ".ci" / f"{kind}.lock", [*map(str, requirements), *for_tests()])
    return 0


def declared() -> list[Requirement]:
    """Return the requirements of the library and its extras."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    lines = [
        *project["dependencies"],
        *(line for item in EXTRAS for line in extras[item]),
    ]
    return [Requirement(line) for line in lines]


def oldest() -> Iterator[str]:
    """Yield each requirement at the lower end of its range."""
    for requirement in declared():
        (lower,) = (item for item in requirement.specifier if item.operator == ">=")
        yield f"{requirement.name}=={lower.version}"


def for_tests() -> Iterator[str]:
    """Yield the test dependencies, pinned as in requirements/dev.lock."""
    locked = (ROOT / "requirements/dev.lock").read_text()
    for name in FOR_TESTS:
        (version,) = re.findall(rf"(?m)^{name}==(\S+)", locked)
        yield f"{name}=={version}"


def _lock(target: Path, requirements: list[str]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        source, output = Path(folder, "wanted.in"), Path(folder, "found.lock")
        source.write_text("\n".join(requirements))
        options = ("--quiet", "--generate-hashes", "--strip-extras", "--no-annotate")
        silent = ("--no-header", "--no-emit-index-url", "--no-emit-trusted-host")
        subprocess.run(
            [
                *(sys.executable, "-m", "piptools", "compile", *options, *silent),
                *("--no-emit-find-links", "--output-file", output, source),
            ],
            check=True,
        )
        target.write_text(output.read_text())


if __name__ == "__main__":
    sys.exit(main())
