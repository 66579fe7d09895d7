"""Contents of the wheel and the source distribution."""

import os
import shutil
import subprocess
import sys
import tarfile
import zipfile
from email.parser import Parser
from importlib.machinery import EXTENSION_SUFFIXES

import pytest

from architecture.repository import ROOT, committed_files

GENERATED_FILES = {"PKG-INFO", "setup.cfg", "src/zerostate.egg-info/SOURCES.txt"}
SDIST_ONLY_SUFFIXES = ("responses.d.ts", ".proto", ".yaml")
"""Inputs of code generation, which the wheel omits."""

COMMITTED = {path.relative_to(ROOT).as_posix() for path in committed_files()}


@pytest.fixture(scope="module")
def distributions(tmp_path_factory):
    """Build the source distribution from the committed files, and the wheel from that."""
    folder = tmp_path_factory.mktemp("distributions")
    for name in COMMITTED:
        copy = folder / "source" / name
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, copy)
    # Compilation would take three quarters of the time. The build reuses the modules of
    # `make setup`, unless their sources have changed.
    variables = {
        "CC": str(ROOT / "tools/environment/quick_cc.sh"),
        "ZEROSTATE_COMPILED_IN": str(ROOT / "src/zerostate/compiled"),
    }
    subprocess.run(
        [
            *(sys.executable, "-m", "build", "--no-isolation"),
            *("--outdir", folder, folder / "source"),
        ],
        env=os.environ | variables,
        check=True,
        stdout=subprocess.DEVNULL,
    )
    return folder


def test_sdist_contains_exactly_the_repository(distributions):
    """The README's links and `make` must work in an unpacked source distribution."""
    (path,) = distributions.glob("*.tar.gz")
    with tarfile.open(path) as archive:
        files = {member.name.partition("/")[2] for member in archive if member.isfile()}

    assert files - GENERATED_FILES == COMMITTED - GENERATED_FILES


def test_wheel_contains_only_the_package(distributions):
    (path,) = distributions.glob("*.whl")
    with zipfile.ZipFile(path) as archive:
        files = {name for name in archive.namelist() if ".dist-info/" not in name}
        (metadata,) = (
            name for name in archive.namelist() if name.endswith("/METADATA")
        )
        fields = Parser().parsestr(archive.read(metadata).decode())

    package = {
        name.removeprefix("src/")
        for name in COMMITTED
        if name.startswith("src/zerostate/") and not name.endswith(SDIST_ONLY_SUFFIXES)
    }
    compiled = {name for name in files if name.endswith(tuple(EXTENSION_SUFFIXES))}
    assert files - compiled == package
    assert {name.rpartition("/")[0] for name in compiled} == {"zerostate/compiled"}
    assert fields["Author"] == "ZeroState contributors"


def test_installed_module_runs_compiled_until_its_source_changes(
    distributions, tmp_path
):
    (path,) = distributions.glob("*.whl")
    with zipfile.ZipFile(path) as archive:
        archive.extractall(tmp_path)

    def origin(**variables):
        script = "import zerostate.stack.otlp.span_extents as m; print(m.__file__)"
        return subprocess.run(
            [sys.executable, "-c", script],
            env={**os.environ, "PYTHONPATH": str(tmp_path), **variables},
            check=True,
            capture_output=True,
            text=True,
        ).stdout.strip()

    source = tmp_path / "zerostate/stack/otlp/span_extents.py"
    assert origin().startswith(str(tmp_path / "zerostate/compiled"))
    assert origin(ZEROSTATE_COMPILED="0") == str(source)
    with source.open("a") as file:
        file.write("# Changed.\n")
    assert origin() == str(source)


def test_build_without_compiler_records_the_reason(tmp_path):
    subprocess.run(
        [
            *(sys.executable, ROOT / "setup.py", "--quiet", "build_ext"),
            *("--build-lib", tmp_path, "--build-temp", tmp_path / "temporary"),
        ],
        cwd=tmp_path,
        env={**os.environ, "CC": "no-such-compiler"},
        check=True,
        capture_output=True,
    )

    (reason,) = (tmp_path / "zerostate/compiled").iterdir()
    assert "no-such-compiler" in reason.read_text()
