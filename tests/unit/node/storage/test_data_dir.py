"""Locking of a node's data directory."""

import os
import subprocess
import sys

import pytest

from zerostate.errors import ConfigError, StoreLockedError
from zerostate.node.storage.data_dir import LOCK_NAME, lock_data_dir


def test_lock_error_names_holder_pid(tmp_path):
    directory = tmp_path / "new" / "data"
    with lock_data_dir(directory):
        assert directory.stat().st_mode & 0o777 == 0o700
        with (
            pytest.raises(StoreLockedError, match=rf"process {os.getpid()}\)"),
            lock_data_dir(directory),
        ):
            """Unreachable."""

    with lock_data_dir(directory):
        """The lock was released."""


def test_lock_is_released_when_holder_is_killed(tmp_path):
    program = (
        "import sys, pathlib, os, signal\n"
        "from zerostate.node.storage.data_dir import lock_data_dir\n"
        "with lock_data_dir(pathlib.Path(sys.argv[1])):\n"
        "    os.kill(os.getpid(), signal.SIGKILL)\n"
    )
    ended = subprocess.run(
        [sys.executable, "-c", program, str(tmp_path)], check=False, timeout=30
    )

    assert ended.returncode == -9
    assert (tmp_path / LOCK_NAME).exists()
    with lock_data_dir(tmp_path):
        assert (tmp_path / LOCK_NAME).read_text() == f"{os.getpid()}\n"


def test_uncreatable_directory_raises_config_error(tmp_path):
    (tmp_path / "file").write_text("")
    with (
        pytest.raises(ConfigError, match="data_dir: "),
        lock_data_dir(tmp_path / "file" / "data"),
    ):
        """Unreachable."""


def test_git_ignores_a_new_directory_but_not_an_existing_one(tmp_path):
    with lock_data_dir(tmp_path / "new"), lock_data_dir(tmp_path):
        assert (tmp_path / "new" / ".gitignore").read_text().splitlines()[-1] == "*"
        assert not (tmp_path / ".gitignore").exists()
