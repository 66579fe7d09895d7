"""Storage of the identity key."""

import os
import stat
import subprocess
import sys

import pytest

from zerostate.errors import ConfigError
from zerostate.node.storage.identity import load_or_create


def test_identity_is_created_once_and_reloaded(tmp_path):
    path = tmp_path / "identity.key"
    created = load_or_create(path)

    assert load_or_create(path).peer_id == created.peer_id
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


def test_world_readable_file_is_rejected_and_not_deleted(tmp_path):
    path = tmp_path / "identity.key"
    load_or_create(path)
    path.chmod(0o644)

    with pytest.raises(ConfigError, match="chmod 600"):
        load_or_create(path)
    assert path.exists()


@pytest.mark.parametrize("content", [b"", b"zz", b"ab" * 31, b"\xff\xfe"])
def test_file_without_seed_is_rejected_and_unchanged(tmp_path, content):
    path = tmp_path / "identity.key"
    path.write_bytes(content)
    path.chmod(0o600)

    with pytest.raises(ConfigError, match=r"identity|hex digits"):
        load_or_create(path)
    assert path.read_bytes() == content


def test_missing_directory_raises_config_error(tmp_path):
    with pytest.raises(ConfigError, match="cannot create the identity file"):
        load_or_create(tmp_path / "missing" / "identity.key")


LOAD = """
import pathlib, sys
from zerostate.errors import ConfigError
from zerostate.node.storage.identity import load_or_create
try:
    load_or_create(pathlib.Path(sys.argv[1]))
except ConfigError as exc:
    print(exc)
"""

FILL_THE_DISK = """
import resource, signal
signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
resource.setrlimit(resource.RLIMIT_FSIZE, (10, 10))
"""


def run(code, path):
    """Run `code` in a subprocess, and return its standard output."""
    done = subprocess.run(
        [sys.executable, "-c", code, str(path)],
        capture_output=True,
        text=True,
        check=True,
        timeout=30,
    )
    return done.stdout


def test_full_disk_leaves_no_partial_file(tmp_path):
    path = tmp_path / "identity.key"

    assert "cannot create the identity file" in run(FILL_THE_DISK + LOAD, path)
    assert list(tmp_path.iterdir()) == []
    assert load_or_create(path).peer_id


def test_creation_leaves_no_temporary_files(tmp_path):
    load_or_create(tmp_path / "identity.key")

    assert [entry.name for entry in tmp_path.iterdir()] == ["identity.key"]


def test_fifo_is_rejected_without_blocking(tmp_path):
    path = tmp_path / "identity.key"
    os.mkfifo(path, 0o600)

    assert "cannot read the identity file" in run(LOAD, path)


def test_oversized_file_is_rejected(tmp_path):
    path = tmp_path / "identity.key"
    load_or_create(path)
    with path.open("a") as file:
        # Whitespace is stripped, so only the length is invalid.
        file.write(" " * (1 << 20))

    with pytest.raises(ConfigError, match="hex digits"):
        load_or_create(path)
