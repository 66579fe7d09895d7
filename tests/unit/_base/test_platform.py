"""The system calls that differ between platforms. These tests run on all of them."""

import errno
import os
import subprocess
import sys
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from kit.windows_files import in_use_error, share_with_everyone
from zerostate._base.data_home import data_home
from zerostate._base.files import ensure_private, read_private, write_new
from zerostate._base.platform import files, memory
from zerostate._base.sqlite import opening
from zerostate.errors import ConfigError

MB = 10**6
F_FULLFSYNC = 51


@pytest.fixture
def opened():
    with ExitStack() as descriptors:

        def open_file(path, flags=os.O_RDWR | os.O_CREAT):
            descriptor = files.open_file(path, flags)
            descriptors.callback(os.close, descriptor)
            return descriptor

        yield open_file


def test_open_file_is_binary_and_not_inherited(tmp_path, opened):
    descriptor = opened(tmp_path / "fïle")
    os.write(descriptor, b"a\nb\r\n\x1ac")

    assert files.read_file(tmp_path / "fïle") == b"a\nb\r\n\x1ac"
    assert not os.get_inheritable(descriptor)


def test_open_file_honours_its_flags(tmp_path, opened):
    path = tmp_path / "file"
    with pytest.raises(FileNotFoundError) as missing:
        opened(path, os.O_RDONLY)
    assert os.fspath(missing.value.filename) == str(path)
    path.write_bytes(b"old")
    with pytest.raises(FileExistsError):
        opened(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL)

    os.write(opened(path, os.O_WRONLY | os.O_TRUNC), b"1")
    os.write(opened(path, os.O_WRONLY | os.O_APPEND), b"23")
    os.ftruncate(writer := opened(path, files.APPEND), 2)
    os.write(writer, b"4")

    assert files.read_file(path) == b"124"


@pytest.mark.parametrize(
    ("first", "second"), [(False, False), (False, True), (True, False)]
)
def test_lock_conflicts_until_its_descriptor_is_closed(tmp_path, opened, first, second):
    path = tmp_path / "lock"
    path.write_bytes(b"holder")
    holder, other = files.open_file(path, os.O_RDONLY), opened(path)
    files.lock(holder, shared=first)

    with pytest.raises(BlockingIOError):
        files.lock(other, shared=second)
    assert os.read(other, 9) == b"holder"
    os.close(holder)
    files.lock(other, shared=second)


def test_shared_locks_coexist(tmp_path, opened):
    for _ in range(2):
        files.lock(opened(tmp_path / "lock"), shared=True)

    with pytest.raises(BlockingIOError):
        files.lock(opened(tmp_path / "lock"))


def test_lock_of_killed_process_is_released(tmp_path, opened):
    descriptor = opened(tmp_path / "lock")
    script = (
        "import os, sys; from zerostate._base.platform import files;"
        "files.lock(files.open_file(sys.argv[1], os.O_RDWR)); print(flush=True); input()"
    )
    command = [sys.executable, "-c", script, tmp_path / "lock"]
    with subprocess.Popen(command, stdin=-1, stdout=-1) as holder:
        holder.stdout.readline()
        with pytest.raises(BlockingIOError):
            files.lock(descriptor)
        holder.kill()
        files.lock(descriptor, wait=True)


def test_new_files_and_directories_are_private(tmp_path):
    directory = tmp_path / "parent" / "private"
    for _ in range(2):
        files.make_private_directory(directory)
    write_new(tmp_path / "secret", b"x")

    assert files.is_private(directory)
    assert read_private(tmp_path / "secret", max_bytes=9, holds="a key") == b"x"
    with pytest.raises(FileExistsError):
        files.make_private_directory(tmp_path / "secret")


def test_public_file_is_rejected_until_it_is_made_private(tmp_path):
    path = tmp_path / "secret"
    path.write_bytes(b"x")
    share_with_everyone(path)

    with pytest.raises(ConfigError, match=r"other users.*run: (chmod|icacls)"):
        read_private(path, max_bytes=9, holds="a key")
    ensure_private(path)

    assert read_private(path, max_bytes=9, holds="a key") == b"x"


def test_when_unused_waits_only_for_files_in_use(monkeypatch):
    monkeypatch.setattr(files, "IN_USE_DELAYS_S", (0, 0))

    def after(*errors):
        pending = list(errors)

        def operation():
            if pending:
                raise pending.pop()
            return "done"

        return files.when_unused(operation)

    in_use = in_use_error("file")
    assert after(in_use, in_use) == "done"
    with pytest.raises(PermissionError, match="in use"):
        after(in_use, in_use, in_use)
    with pytest.raises(PermissionError, match="denied"):
        after(PermissionError(errno.EACCES, "denied"))


@pytest.mark.parametrize(
    ("code", "expected"),
    [(0, ["full"]), (errno.ENOTSUP, ["full", "fsync"]), (errno.EIO, ["full", "error"])],
)
def test_sync_file_flushes_the_drive_on_macos(monkeypatch, code, expected):
    calls = []

    def control(_descriptor, command):
        calls.append("full" if command == F_FULLFSYNC else command)
        if code:
            raise OSError(code, "failed")

    fcntl = SimpleNamespace(fcntl=control, F_FULLFSYNC=F_FULLFSYNC)
    monkeypatch.setattr(files, "sys", SimpleNamespace(platform="darwin"))
    monkeypatch.setattr(files, "fcntl", fcntl, raising=False)
    monkeypatch.setattr(
        files, "os", SimpleNamespace(fsync=lambda _: calls.append("fsync"))
    )

    try:
        files.sync_file(3, data_only=True)
    except OSError:
        calls.append("error")

    assert calls == expected


def test_sqlite_connections_flush_the_drive():
    with opening(":memory:") as db:
        assert db.execute("PRAGMA fullfsync").fetchone() == (1,)
    db.close()


# The allocator could reuse resident pages, but a new mapping cannot.
_ALLOCATION = f"""
import mmap
from zerostate._base.platform import memory
with mmap.mmap(-1, {100 * MB}) as block:
    before = memory.used_bytes()
    for offset in range(0, len(block), mmap.PAGESIZE):
        block[offset] = 1
    print((memory.used_bytes() - before) / len(block))
"""


def test_used_bytes_follows_allocations():
    # This process may release the memory of earlier tests at any moment.
    ratio = float(subprocess.check_output([sys.executable, "-c", _ALLOCATION]))

    assert 0.8 < ratio < 1.5
    assert memory.total_bytes() > memory.used_bytes()


def test_data_home_follows_the_convention_of_the_system(tmp_path):
    expected = {
        "darwin": "Library/Application Support",
        "win32": "AppData/Local",
    }.get(sys.platform, ".local/share")

    assert data_home({"HOME": str(tmp_path)}).as_posix().endswith(expected)
    assert data_home({"XDG_DATA_HOME": str(tmp_path)}) == tmp_path
