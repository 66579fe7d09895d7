"""The WASI ``path_*`` host functions."""

import struct
from typing import Final, final

from zerostate.execution._wasmtime.disk import APPENDS, READS, SEEKS, WRITES
from zerostate.execution._wasmtime.errnos import (
    EXIST,
    INVAL,
    ISDIR,
    NOENT,
    NOTDIR,
    NOTSUP,
    SUCCESS,
    WasiError,
)
from zerostate.execution._wasmtime.files import (
    FDFLAG_APPEND,
    RIGHT_READ,
    RIGHT_WRITE,
    Files,
    OpenFile,
)
from zerostate.execution._wasmtime.tree import Directory, File

# WASI preview 1, witx: oflags.
_CREATE: Final = 1
_ONLY_DIRECTORY: Final = 2
_EXCLUSIVE: Final = 4
_TRUNCATE: Final = 8


@final
class Paths:
    """One method per WASI ``path_*`` function.

    Links are not supported. Paths resolve relative to an open directory and cannot
    escape the root.
    """

    def __init__(self, files: Files) -> None:
        self._files: Final = files
        self._memory: Final = files.memory
        self._tree: Final = files.tree

    def _path(self, fd: int, start: int, count: int) -> tuple[Directory, str]:
        return self._files.directory(fd), self._memory.read_text(start, count)

    def _existing(self, fd: int, start: int, count: int) -> File | Directory:
        node = self._tree.find(*self._path(fd, start, count))
        if node is None:
            raise WasiError(NOENT)
        return node

    def path_create_directory(self, fd: int, start: int, count: int) -> int:
        self._tree.make_directory(*self._path(fd, start, count))
        return SUCCESS

    def path_filestat_get(
        self, fd: int, _follow: int, start: int, count: int, result: int
    ) -> int:
        node = self._existing(fd, start, count)
        self._memory.write(result, self._files.stat(node))
        return SUCCESS

    def path_filestat_set_times(
        self,
        fd: int,
        _follow: int,
        start: int,
        count: int,
        _accessed_ns: int,
        modified_ns: int,
        flags: int,
    ) -> int:
        node = self._existing(fd, start, count)
        self._files.set_times(node, modified_ns, flags)
        return SUCCESS

    def path_link(self, fd: int, *_arguments: int) -> int:
        self._files.directory(fd)
        return NOTSUP

    def path_open(  # noqa: PLR0917  # WASI's
        self,
        fd: int,
        _follow: int,
        start: int,
        count: int,
        oflags: int,
        rights: int,
        _inherited: int,
        flags: int,
        result: int,
    ) -> int:
        location = self._path(fd, start, count)
        self._memory.check(result, 4)
        new_descriptor = self._files.free_descriptor()
        access = SEEKS
        access |= READS if rights & RIGHT_READ else 0
        access |= WRITES if rights & RIGHT_WRITE else 0
        access |= APPENDS if flags & FDFLAG_APPEND else 0
        node = self._find_or_create(*location, oflags)
        if isinstance(node, File):
            if oflags & _TRUNCATE:
                self._files.disk.resize(node.on_disk, 0)
        elif access & WRITES and not oflags & _ONLY_DIRECTORY:
            return ISDIR
        self._files.open(new_descriptor, OpenFile(node, rights), access)
        self._memory.write(result, struct.pack("<I", new_descriptor))
        return SUCCESS

    def _find_or_create(
        self, start: Directory, path: str, oflags: int
    ) -> File | Directory:
        if oflags & _CREATE and path.endswith("/"):
            raise WasiError(ISDIR)
        node = self._tree.find(start, path)
        if node is None:
            if not oflags & _CREATE:
                raise WasiError(NOENT)
            if oflags & _ONLY_DIRECTORY:
                raise WasiError(INVAL)
            return self._tree.make_file(start, path)
        if oflags & _CREATE and oflags & _EXCLUSIVE:
            raise WasiError(EXIST)
        if isinstance(node, File) and oflags & _ONLY_DIRECTORY:
            raise WasiError(NOTDIR)
        if isinstance(node, Directory) and oflags & (_CREATE | _TRUNCATE):
            raise WasiError(ISDIR)
        return node

    def path_readlink(
        self,
        fd: int,
        start: int,
        count: int,
        _to: int,
        _buffer_bytes: int,
        _result: int,
    ) -> int:
        self._existing(fd, start, count)
        return INVAL

    def path_remove_directory(self, fd: int, start: int, count: int) -> int:
        self._tree.remove_directory(*self._path(fd, start, count))
        return SUCCESS

    def path_rename(  # noqa: PLR0917  # WASI's
        self,
        fd: int,
        start: int,
        count: int,
        new_fd: int,
        new_start: int,
        new_count: int,
    ) -> int:
        old = self._path(fd, start, count)
        self._tree.rename(*old, *self._path(new_fd, new_start, new_count))
        return SUCCESS

    def path_symlink(
        self, _start: int, _count: int, fd: int, _to: int, _to_count: int
    ) -> int:
        self._files.directory(fd)
        return NOTSUP

    def path_unlink_file(self, fd: int, start: int, count: int) -> int:
        self._tree.remove_file(*self._path(fd, start, count))
        return SUCCESS
