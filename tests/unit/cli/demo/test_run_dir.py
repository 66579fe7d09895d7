"""The demo's run directory and the removal of stale ones."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from zerostate.cli.demo.run_dir import LOCK_NAME, MAX_RUN_DIR_BYTES, run_directory
from zerostate.errors import ConfigError


@pytest.fixture
def parent(monkeypatch):
    # Not tmp_path, which is longer than a run directory may be.
    with tempfile.TemporaryDirectory(prefix="zs-", dir="/tmp") as short:
        monkeypatch.setattr(tempfile, "tempdir", short)
        yield Path(short)


def leave_behind(parent):
    """Create a run directory in a process that is then killed."""
    script = """
import os, signal
from zerostate.cli.demo.run_dir import run_directory
with run_directory() as run_dir:
    (run_dir / "peer").mkdir(mode=0o700)
    (run_dir / "peer" / "identity.key").write_text("secret")
    print(run_dir, flush=True)
    os.kill(os.getpid(), signal.SIGKILL)
"""
    done = subprocess.run(
        [sys.executable, "-c", script],
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "TMPDIR": str(parent)},
    )
    return Path(done.stdout.strip())


def test_run_directory_is_private_and_removed_on_exit(parent):
    with run_directory() as run_dir:
        assert run_dir.stat().st_mode & 0o777 == 0o700
        assert run_dir.parent == parent
        (run_dir / "key").write_text("secret")

    assert list(parent.iterdir()) == []


def test_long_tmpdir_falls_back_to_short_path(parent, monkeypatch):
    deep = parent / ("d" * 80)
    deep.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(deep))

    with run_directory() as run_dir:
        assert len(os.fsencode(run_dir)) <= MAX_RUN_DIR_BYTES
        assert list(deep.iterdir()) == []


def test_missing_tmpdir_is_config_error(parent, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(parent / "missing"))

    with pytest.raises(ConfigError, match="TMPDIR"), run_directory():
        raise AssertionError


def test_stale_directory_is_removed_on_next_start(parent):
    left = leave_behind(parent)
    assert (left / "peer" / "identity.key").exists()

    with run_directory():
        assert not left.exists()


def test_locked_directory_is_not_removed(parent):
    with run_directory() as first, run_directory() as second:
        assert first.exists()
        assert second.exists()


def test_unrelated_directories_are_not_removed(parent):
    worker = parent / "zerostate-worker-1"
    (worker / "x").mkdir(parents=True)
    mine = parent / "other"
    mine.mkdir()
    (mine / LOCK_NAME).touch()

    with run_directory():
        pass

    assert sorted(parent.iterdir()) == [mine, worker]


@pytest.mark.skipif(os.geteuid() != 0, reason="chown requires root")
def test_other_users_directory_is_not_removed(parent):
    theirs = parent / "zerostate-x"
    theirs.mkdir()
    (theirs / LOCK_NAME).touch()
    os.chown(theirs, 65534, 65534)

    with run_directory():
        pass

    assert theirs.exists()
