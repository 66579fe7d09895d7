"""Interpreter configuration and the conversion of scripts to tasks."""

import hashlib
from pathlib import Path

import pytest

from zerostate.cli.task.python_script import install_interpreter
from zerostate.errors import ConfigError, InputFileError
from zerostate.execution.bundle import pack
from zerostate.execution.python import image
from zerostate.execution.python.packages import Requirements
from zerostate.jobs import scripts
from zerostate.jobs.options import TaskOptions, build_manifest_fields
from zerostate.jobs.program import Program
from zerostate.jobs.scripts import SCRIPT_LIMITS, installed_interpreter, resolve_script

MODULE = b"\0asm\x01\0\0\0"


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))
    monkeypatch.chdir(tmp_path)
    Path("python.wasm").write_bytes(MODULE)
    Path("My a=b.py").write_text("print(1)")


def options(module="My a=b.py", manifest=None, **fields):
    return TaskOptions(module=Path(module), input=None, manifest=manifest, **fields)


def test_module_is_unchanged_and_needs_no_interpreter():
    assert resolve_script(options("words.wasm")) == options("words.wasm")


def test_script_without_interpreter_names_the_remedy():
    with pytest.raises(ConfigError, match="no Python interpreter") as raised:
        resolve_script(options())

    assert "zerostate task python" in raised.value.hint


def test_script_becomes_file_and_argument_of_interpreter(tmp_path):
    install_interpreter("python.wasm", None)

    task = resolve_script(
        options(args=["-x"], files={"data": tmp_path / "python.wasm"})
    )

    fields = build_manifest_fields(task)
    assert task.module.read_bytes() == MODULE
    assert (fields["name"], fields["files"]) == ("my-a-b", True)
    assert fields["args"] == ["-B", "--", "My a=b.py", "-x"]
    assert task.file_params() == {
        "My a=b.py": str(tmp_path / "My a=b.py"),
        "data": str(tmp_path / "python.wasm"),
    }


def test_manifest_supplies_script_arguments_and_overrides_single_limits():
    install_interpreter("python.wasm", None)
    Path("m.json").write_text('{"args": ["a"], "limits": {"fuel": 5}}')

    task = resolve_script(options(manifest=Path("m.json")))

    fields = build_manifest_fields(task)
    assert fields["args"][-2:] == ["My a=b.py", "a"]
    assert fields["limits"] == {**SCRIPT_LIMITS, "fuel": 5}


def test_missing_script_is_reported_by_its_own_name():
    with pytest.raises(InputFileError, match=r"script gone\.py: no such file"):
        resolve_script(options("gone.py"))


@pytest.mark.parametrize(
    ("source", "sha256", "message"),
    [
        ("other.wasm", "0" * 64, "SHA-256 is [0-9a-f]{64}, expected 0{64}"),
        ("other.wasm", "", "expected 64 hex digits"),
        ("My a=b.py", None, "not a WebAssembly module"),
        ("gone.wasm", None, "No such file"),
        ("http://127.0.0.1:0/python.wasm", None, "required with a URL"),
    ],
)
def test_rejected_source_leaves_interpreter_unchanged(source, sha256, message):
    install_interpreter("python.wasm", hashlib.sha256(MODULE).hexdigest().upper())
    Path("other.wasm").write_bytes(MODULE + b"\0")

    with pytest.raises((ConfigError, InputFileError), match=message):
        install_interpreter(source, sha256)

    assert installed_interpreter().read_bytes() == MODULE


def test_dependencies_are_ignored_with_custom_interpreter(caplog):
    install_interpreter("python.wasm", None)
    Path("a.py").write_text("# /// script\n# ///\n")

    assert resolve_script(options("a.py")).module == installed_interpreter()
    assert "dependencies are ignored" in caplog.text


@pytest.mark.parametrize(
    ("module", "message"),
    [("a.wasm", "not a Python script"), ("My a=b.py", "no such file")],
)
def test_invalid_requirements_option_is_rejected(module, message):
    install_interpreter("python.wasm", None)

    with pytest.raises((ConfigError, InputFileError), match=message):
        resolve_script(options(module, requirements=Path("gone.txt")))


@pytest.fixture
def failed_installs(monkeypatch):
    attempts = []

    def install(requirements):
        attempts.append(requirements)
        raise InputFileError("no pure-Python wheel")

    monkeypatch.setattr(Requirements, "install", install)
    monkeypatch.setattr(image, "adapt", lambda wasm: wasm + b"adapted")
    monkeypatch.setattr(
        scripts, "INTERPRETER_SHA256", hashlib.sha256(MODULE).hexdigest()
    )
    install_interpreter("python.wasm", None)
    return attempts


@pytest.mark.usefixtures("failed_installs")
def test_script_runs_on_unmodified_interpreter_if_cache_is_unwritable(caplog):
    installed_interpreter().with_name("cache").touch()

    assert resolve_script(options()).module == installed_interpreter()
    assert "unmodified interpreter" in caplog.text


def yaml_script(source, file, **fields):
    Path("a.py").write_text(
        f'# /// script\n# dependencies = ["PyYAML"]\n# ///\n{source}'
    )
    return options("a.py", files={file: Path("My a=b.py")}, **fields)


@pytest.mark.parametrize(
    ("source", "file"),
    [
        ("import os.path, yaml", "yaml/__init__.py"),
        ("from yaml.loader import Loader", "vendor/yaml/loader.py"),
        ("import yaml", "packages.zip"),
        ("try: import numpy\nexcept ImportError: import yaml", "yaml.py"),
        ("import yaml\ntype Row = dict", "yaml.py"),
        ("try: import yaml\nexcept ImportError: yaml = None", "rows.csv"),
        ("def main(): import yaml", "rows.csv"),
        ("import json", "rows.csv"),
        ("import solution", "rows.csv"),
        ("import shutil\nshutil.unpack_archive('a.tar')\nimport yaml", "a.tar"),
        ("import bootstrap, yaml", "bootstrap.py"),
    ],
)
def test_script_that_may_not_need_dependencies_survives_failed_install(
    failed_installs, caplog, source, file
):
    script = yaml_script(source, file)

    modules = {resolve_script(script).module.read_bytes() for _ in range(2)}

    assert modules == {MODULE + b"adapted"}
    assert len(failed_installs) == caplog.text.count("no pure-Python wheel") == 1


@pytest.mark.usefixtures("failed_installs")
@pytest.mark.parametrize(
    ("source", "file", "requirements"),
    [
        ("'A docstring.'\nimport os\nimport yaml", "yaml/rows.csv", None),
        ("import yaml, report", "report.py", None),
        ("from numpy import array", "yaml.py", None),
        ("import yaml", "yaml.py", Path("My a=b.py")),
    ],
)
def test_failed_install_is_error_if_script_needs_its_dependencies(
    source, file, requirements
):
    with pytest.raises(InputFileError, match="no pure-Python wheel"):
        resolve_script(yaml_script(source, file, requirements=requirements))


def test_failed_install_is_retried_after_an_interval(failed_installs, monkeypatch):
    monkeypatch.setattr(scripts, "_RETRY_INTERVAL_S", 0)
    script = yaml_script("def main(): import yaml", "rows.csv")

    resolve_script(script)
    resolve_script(script)

    assert len(failed_installs) == 2


@pytest.mark.usefixtures("failed_installs")
@pytest.mark.parametrize("mib", [24, 256])
def test_interpreter_is_adapted_whatever_the_memory_limit(mib):
    limits, module = {"memory_bytes": mib << 20}, MODULE + b"adapted"

    assert resolve_script(options(limits=limits)).module.read_bytes() == module
    program = Program.load(options(), {"limits": limits})
    assert Path(program.params["module_path"]).read_bytes() == module


@pytest.mark.usefixtures("failed_installs")
def test_imported_module_is_sent_and_named_once(caplog):
    Path("a.py").write_text("import report")
    Path("report.py").touch()

    for _ in range(2):
        assert set(resolve_script(options("a.py")).files) == {"a.py", "report.py"}

    assert caplog.messages == ["sending with a.py: report.py"]


@pytest.mark.usefixtures("failed_installs")
@pytest.mark.parametrize("metadata", ["", "# /// script\n# ///\n"])
def test_missing_import_is_rejected_before_compilation(monkeypatch, caplog, metadata):
    monkeypatch.setattr(Requirements, "install", lambda _: pack(b"an old release"))
    Path("a.py").write_text(f"{metadata}import report")

    with pytest.raises(ConfigError, match=r"a\.py imports report"):
        resolve_script(options("a.py"))

    assert caplog.messages == (["warning: an old release"] if metadata else [])


def test_job_that_began_without_imported_module_resumes_without_it(caplog):
    install_interpreter("python.wasm", None)
    Path("a.py").write_text("def debug(): import report")
    began = Program.load(options("a.py"))
    Path("report.py").touch()

    resumed = Program.load(options("a.py")).resuming(began.fingerprint)

    assert (resumed.fingerprint, resumed.params) == (began.fingerprint, began.params)
    assert "without report.py" in caplog.text
