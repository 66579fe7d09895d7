"""The command that prints the DDL for a cluster."""

import os
import subprocess
import sys

import pytest

from zerostate._base.platform.installation import install_command

MODULE = "zerostate.stack.store.clickhouse.cluster"
COMMAND = ["-m", MODULE, "main", "traces", "7"]


def run_without(modules, arguments, directory):
    """Run Python as if `modules` were not installed."""
    for name in modules:
        (directory / f"{name}.py").write_text(
            f"raise ModuleNotFoundError('absent', name={name!r})"
        )
    path = filter(None, [str(directory), os.environ.get("PYTHONPATH")])
    return subprocess.run(
        [sys.executable, *arguments],
        env={**os.environ, "PYTHONPATH": os.pathsep.join(path)},
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )


def test_command_prints_ddl(tmp_path):
    done = run_without([], COMMAND, tmp_path)

    assert (done.returncode, done.stderr) == (0, "")
    assert "ON CLUSTER" in done.stdout


@pytest.mark.parametrize("module", ["pyarrow", "sqlglot", "clickhouse_connect"])
def test_command_names_extras_if_package_is_missing(module, tmp_path):
    done = run_without([module], COMMAND, tmp_path)

    assert (done.returncode, done.stdout) == (3, "")
    assert done.stderr == (
        f"error: printing the DDL requires {module}, which is not installed; run: "
        f"{install_command('stack,clickhouse')}\n"
    )


def test_import_by_another_program_raises_if_package_is_missing(tmp_path):
    done = run_without(["pyarrow"], ["-c", f"import {MODULE}"], tmp_path)

    assert done.stderr.endswith("ModuleNotFoundError: absent\n")
