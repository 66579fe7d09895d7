"""State machine test: a task's file system against a real directory."""

import errno
import fcntl
import os
import shutil
import stat
import tempfile
from pathlib import Path

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from kit.execution.system_calls import (
    APPEND,
    CREATE,
    ONLY_DIRECTORY,
    ONLY_NEW,
    READ,
    ROOT,
    TRUNCATE,
    WRITE,
    ErrnoError,
    SystemCalls,
)
from zerostate.execution.bundle import pack, unpack

ERRNOS = {
    8: errno.EBADF,
    10: errno.EBUSY,
    20: errno.EEXIST,
    28: errno.EINVAL,
    31: errno.EISDIR,
    44: errno.ENOENT,
    54: errno.ENOTDIR,
    55: errno.ENOTEMPTY,
}
INPUT_FILES = {"a": b"input", "d/b": b"more input"}
PATHS = st.sampled_from(
    ["a", "b", "new", "d", "d/a", "d/b", "d/e", "d/e/a", "./a", "d/../a", "d/", "a/"]
)
DATA = st.binary(max_size=20)
OFFSETS = st.integers(0, 30)
RIGHTS = {READ: os.O_RDONLY, WRITE: os.O_WRONLY, READ | WRITE: os.O_RDWR}
OFLAGS = {
    0: 0,
    CREATE: os.O_CREAT,
    CREATE | ONLY_NEW: os.O_CREAT | os.O_EXCL,
    TRUNCATE: os.O_TRUNC,
    CREATE | TRUNCATE: os.O_CREAT | os.O_TRUNC,
    ONLY_DIRECTORY: os.O_DIRECTORY,
}


class TaskFiles(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.root = Path(tempfile.mkdtemp())
        for name, content in INPUT_FILES.items():
            path = self.root / name
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(content)
        self.calls = SystemCalls(pack(b"", INPUT_FILES), has_files=True)
        self.open = []

    def teardown(self):
        files = {}
        for fd, real in self.open:
            os.close(real)
            self.calls.call("fd_close", fd)
        self.walk("", files)
        assert files == self.real_files()
        self.calls.close()
        shutil.rmtree(self.root)

    def both(self, ours, real, *, any_error=False):
        """Apply an operation to both file systems; return both results if it succeeds."""
        try:
            expected = real()
        except OSError as exc:
            expected = exc
        if not isinstance(expected, OSError):
            return ours(), expected
        with pytest.raises(ErrnoError) as caught:
            ours()
        actual = ERRNOS[caught.value.errno]
        assert any_error or actual == expected.errno, errno.errorcode[expected.errno]
        return None

    def at(self, path):
        return f"{self.root}/{path}"

    @rule(
        path=PATHS,
        oflags=st.sampled_from(list(OFLAGS)),
        rights=st.sampled_from(list(RIGHTS)),
        appends=st.booleans(),
    )
    def opens(self, path, oflags, rights, appends):
        if oflags & TRUNCATE and rights == READ:
            return  # Unspecified by POSIX.
        if oflags & ONLY_DIRECTORY and rights != READ:
            return  # Tasks allow this, because some programs request all rights.
        flags = OFLAGS[oflags] | RIGHTS[rights] | (os.O_APPEND if appends else 0)
        opened = self.both(
            lambda: self.calls.open(
                path, oflags, rights=rights, flags=APPEND if appends else 0
            ),
            lambda: os.open(self.at(path), flags),
        )
        if opened:
            self.open.append(opened)

    def chosen(self, data):
        return data.draw(st.sampled_from(self.open))

    @precondition(lambda self: self.open)
    @rule(data=st.data(), written=DATA, at=st.none() | OFFSETS)
    def writes(self, data, written, at):
        fd, real = self.chosen(data)
        if at is not None and appends(real):
            return  # Linux appends here, contrary to POSIX.
        done = self.both(
            lambda: self.calls.write(fd, written, at=at, split=len(written) // 2),
            lambda: (
                os.write(real, written) if at is None else os.pwrite(real, written, at)
            ),
        )
        assert done is None or done[0] == done[1]

    @precondition(lambda self: self.open)
    @rule(data=st.data(), count=OFFSETS, at=st.none() | OFFSETS)
    def reads(self, data, count, at):
        fd, real = self.chosen(data)
        done = self.both(
            lambda: self.calls.read(fd, count, at=at, split=count // 3),
            lambda: os.read(real, count) if at is None else os.pread(real, count, at),
        )
        assert done is None or done[0] == done[1]

    @precondition(lambda self: self.open)
    @rule(data=st.data(), offset=st.integers(-30, 30), whence=st.integers(0, 2))
    def seeks(self, data, offset, whence):
        fd, real = self.chosen(data)
        if stat.S_ISDIR(os.fstat(real).st_mode):
            return
        done = self.both(
            lambda: self.calls.seek(fd, offset, whence),
            lambda: os.lseek(real, offset, whence),
        )
        assert done is None or done[0] == done[1]

    @precondition(lambda self: self.open)
    @rule(data=st.data(), size=OFFSETS)
    def resizes(self, data, size):
        fd, real = self.chosen(data)
        if stat.S_ISREG(os.fstat(real).st_mode):
            self.both(
                lambda: self.calls.call("fd_filestat_set_size", fd, size),
                lambda: os.ftruncate(real, size),
            )

    @precondition(lambda self: self.open)
    @rule(data=st.data())
    def closes(self, data):
        fd, real = pair = self.chosen(data)
        self.open.remove(pair)
        os.close(real)
        self.calls.call("fd_close", fd)

    @rule(path=PATHS)
    def makes_directory(self, path):
        self.changes("path_create_directory", os.mkdir, path)

    @rule(path=PATHS)
    def removes_directory(self, path):
        self.changes("path_remove_directory", os.rmdir, path)

    @rule(path=PATHS)
    def removes_file(self, path):
        self.changes("path_unlink_file", os.unlink, path)

    def changes(self, name, real, path):
        self.both(
            lambda: self.calls.call(name, ROOT, *self.calls.path(path)),
            lambda: real(self.at(path)),
        )

    @rule(path=PATHS, new_path=PATHS)
    def renames(self, path, new_path):
        self.both(
            lambda: self.calls.call(
                "path_rename",
                ROOT,
                *self.calls.path(path),
                ROOT,
                *self.calls.path(new_path, 4096),
            ),
            lambda: os.rename(  # noqa: PTH104  # Path drops trailing slashes
                self.at(path), self.at(new_path)
            ),
            # Error precedence depends on the kernel version.
            any_error=True,
        )

    @invariant()
    def output_matches_real_files(self):
        real = self.real_files()
        output = unpack(self.calls.run.output).files
        for name, content in real.items():
            assert bytes(output.get(name, INPUT_FILES.get(name, b""))) == content
        assert set(output) <= set(real)

    def real_files(self):
        return {
            str(Path(directory, name).relative_to(self.root)): Path(
                directory, name
            ).read_bytes()
            for directory, _, names in os.walk(self.root)
            for name in names
        }

    def walk(self, directory, files):
        fd = self.calls.open(directory or ".", ONLY_DIRECTORY)
        for name, kind in self.calls.names(fd, buffer_bytes=40):
            path = f"{directory}/{name}".removeprefix("/")
            if name in (".", ".."):
                continue
            if kind == 3:
                self.walk(path, files)
            else:
                file = self.calls.open(path)
                files[path] = self.calls.read(file, 1000)
                self.calls.call("fd_close", file)
        self.calls.call("fd_close", fd)


def appends(real):
    return bool(fcntl.fcntl(real, fcntl.F_GETFL) & os.O_APPEND)


def test_task_file_system_matches_real_file_system():
    run_state_machine_as_test(
        TaskFiles, settings=settings(max_examples=30, stateful_step_count=30)
    )
