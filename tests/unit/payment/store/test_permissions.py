"""File permissions of the payment databases."""

import os
import shutil
import stat
from contextlib import closing

import pytest

from zerostate._base.sqlite import open_database
from zerostate.errors import StoreLockedError
from zerostate.payment.chain.journal import SCHEMA

ADD = (
    "INSERT INTO transactions VALUES "
    "('0x1', '0x1', 'c', 's', 0, NULL, '0', x'', 0, '0', '0', x'', 'pending', NULL, NULL)"
)


@pytest.fixture(autouse=True)
def _clear_umask():
    """Clear the umask, so that files created without a mode are world-accessible."""
    before = os.umask(0)
    yield
    os.umask(before)


def modes(folder):
    return {path.name: stat.S_IMODE(path.stat().st_mode) for path in folder.iterdir()}


def test_new_database_and_wal_are_private(tmp_path):
    with closing(open_database(tmp_path / "a.db", SCHEMA)) as opened:
        opened.execute(ADD)

        assert modes(tmp_path) == {"a.db": 0o600, "a.db-wal": 0o600}


def test_existing_database_and_sidecar_files_become_private(tmp_path):
    old = tmp_path / "old"
    old.mkdir()
    with closing(open_database(tmp_path / "a.db", SCHEMA)) as opened:
        opened.execute(ADD)
        for name in ("a.db", "a.db-wal"):
            shutil.copyfile(tmp_path / name, old / name)
    (old / "a.db-shm").touch()
    assert set(modes(old).values()) == {0o666}

    with closing(open_database(old / "a.db", SCHEMA)) as opened:
        assert set(modes(old).values()) == {0o600}
        assert opened.execute("SELECT count(*) FROM transactions").fetchone() == (1,)


def test_symlink_target_is_private(tmp_path):
    (tmp_path / "link.db").symlink_to(tmp_path / "a.db")

    with closing(open_database(tmp_path / "link.db", SCHEMA)):
        assert stat.S_IMODE((tmp_path / "a.db").stat().st_mode) == 0o600


def test_permission_check_does_not_release_lock(tmp_path):
    with closing(open_database(tmp_path / "a.db", SCHEMA)):
        (tmp_path / "a.db").chmod(0o644)
        for _ in range(2):
            with pytest.raises(StoreLockedError):
                open_database(tmp_path / "a.db", SCHEMA)
