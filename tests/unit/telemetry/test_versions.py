"""Runtime checks of dependency versions."""

import re
import subprocess
import sys
import tomllib

import pytest

from architecture.repository import ROOT
from zerostate.errors import ConfigError
from zerostate.telemetry.runtime.versions import SUPPORTED, check_version


@pytest.mark.parametrize(
    ("module", "installed"),
    [
        ("opentelemetry", "1.30.0"),
        ("opentelemetry", "2.0.0"),
        ("grpc", "1.9.1"),
        ("structlog", "21.5.0"),
    ],
)
def test_unsupported_version_is_reported(module, installed):
    wanted = SUPPORTED[module]

    with pytest.raises(ConfigError) as caught:
        check_version(module, installed)
    assert f"{wanted.package} {installed}" in str(caught.value)
    assert f"pip install '{wanted}'" in str(caught.value)


@pytest.mark.parametrize("installed", ["1.31.0", "1.99.3", "1.47.0.dev"])
def test_later_minor_version_is_accepted(installed):
    check_version("opentelemetry", installed)


def test_supported_ranges_match_pyproject():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    declared = {
        *project["dependencies"],
        *(line for extra in ("grpc", "logs", "zstd") for line in extras[extra]),
    }

    assert {str(wanted) for wanted in SUPPORTED.values()} <= declared


def test_too_old_opentelemetry_is_reported_on_import(tmp_path):
    """Old versions lack a name that the library imports, which would raise ImportError."""
    for module, content in (
        ("version", '__version__ = "1.27.0"'),
        ("util", ""),
        ("util/types", ""),
    ):
        (tmp_path / "opentelemetry" / module).mkdir(parents=True)
        (tmp_path / "opentelemetry" / module / "__init__.py").write_text(content)
    done = subprocess.run(
        [sys.executable, "-c", "import zerostate.telemetry"],
        env={"PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )

    last_line = done.stderr.splitlines()[-1]
    assert re.match(
        r".*ConfigError: opentelemetry-api 1\.27\.0 is incompatible", last_line
    )
