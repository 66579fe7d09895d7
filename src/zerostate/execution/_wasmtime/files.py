"""The WASI ``fd_*`` host functions that are not implemented in ``host.wat``."""

import struct
from dataclasses import dataclass, field
from typing import Final, final

from zerostate.execution._wasmtime.clock import FD_READ, UNIX_OFFSET_NS
from zerostate.execution._wasmtime.disk import (
    APPENDS,
    IS_DIRECTORY,
    IS_STREAM,
    MAX_DESCRIPTORS,
    READS,
    WRITES,
    Disk,
)
from zerostate.execution._wasmtime.errnos import (
    BADF,
    INVAL,
    MFILE,
    NOTDIR,
    NOTSUP,
    SUCCESS,
    WasiError,
)
from zerostate.execution._wasmtime.guest_memory import GuestMemory
from zerostate.execution._wasmtime.tree import Directory, File, Tree

FIRST_DIRECTORY: Final = 3
"""Descriptor of the preopened directory, which is the root and the working directory."""

ROOT_NAME: Final = b"/"
"""Name of the preopened directory. Every libc and Go also resolve relative paths in it."""

RIGHT_READ: Final = 1 << 1
RIGHT_WRITE: Final = 1 << 6
ALL_RIGHTS: Final = (1 << 28) - 1
"""All rights except the socket rights."""

FDFLAG_APPEND: Final = 1

# WASI preview 1, witx: filetype, fstflags.
_DIRECTORY: Final = 3
_REGULAR_FILE: Final = 4
_SET_MODIFIED: Final = 4
_SET_MODIFIED_TO_NOW: Final = 8

_MASK_64: Final = 2**64 - 1
_FDSTAT: Final = struct.Struct("<BxHxxxxQQ")
_FILESTAT: Final = struct.Struct("<QQB7xQQQQQ")
_DIRENT: Final = struct.Struct("<QQIB3x")


@dataclass(slots=True)
class OpenFile:
    """Descriptor state that is not stored on the disk."""

    node: File | Directory
    rights: int = ALL_RIGHTS
    listing: list[tuple[str, int, int]] = field(default_factory=list)
    """Snapshot for ``fd_readdir``: the name, inode and type of each entry."""


@final
class Files:
    """A run's descriptor table, with one method per WASI ``fd_*`` function.

    The standard streams are unnamed, non-seekable files.
    """

    def __init__(self, memory: GuestMemory, disk: Disk, tree: Tree) -> None:
        self.memory: Final = memory
        self.disk: Final = disk
        self.tree: Final = tree
        self._open: dict[int, OpenFile] = {}

    def free_descriptor(self) -> int:
        """Return the lowest unused descriptor, or fail with ``MFILE``."""
        for fd in range(MAX_DESCRIPTORS):
            if fd not in self._open:
                return fd
        raise WasiError(MFILE)

    def open(self, fd: int, opened: OpenFile, access: int) -> None:
        """Bind the unused descriptor `fd` to `opened`."""
        if isinstance(opened.node, File):
            opened.node.open_count += 1
            self.disk.open(fd, access, opened.node.on_disk)
        else:
            self.disk.open(fd, IS_DIRECTORY, 0)
        self._open[fd] = opened

    def find(self, fd: int) -> OpenFile:
        """Return the open file for `fd`, or fail with ``BADF``."""
        if (opened := self._open.get(fd)) is None:
            raise WasiError(BADF)
        return opened

    def directory(self, fd: int) -> Directory:
        """Return the open directory for `fd`, or fail with ``BADF`` or ``NOTDIR``."""
        node = self.find(fd).node
        if not isinstance(node, Directory):
            raise WasiError(BADF if self._is_stream(fd) else NOTDIR)
        return node

    def _file(self, fd: int, access: int = ~0) -> File:
        """Return the regular file for `fd`, which must be open for `access`."""
        node = self.find(fd).node
        if self._is_stream(fd):
            raise WasiError(NOTSUP)
        if not isinstance(node, File):
            raise WasiError(BADF)
        if not self.disk.descriptor(fd)[0] & access:
            raise WasiError(INVAL)
        return node

    def _is_stream(self, fd: int) -> bool:
        return bool(self.disk.descriptor(fd)[0] & IS_STREAM)

    def ready(self, fd: int, event: int) -> int | None:
        """Report readiness for `zerostate.execution._wasmtime.clock.poll`."""
        access, file, position = self.disk.descriptor(fd)
        if not access & (READS if event == FD_READ else WRITES):
            return None
        if event != FD_READ:
            return self.disk.remaining_bytes or 1
        return max(0, self.disk.stat(file)[0] - position)

    def stat(self, node: File | Directory) -> bytes:
        if isinstance(node, File):
            size, changed_ns = self.disk.stat(node.on_disk)
            kind, links = _REGULAR_FILE, int(node.is_linked)
        else:
            size, changed_ns, kind, links = 0, node.changed_ns, _DIRECTORY, 1
        unix_ns = changed_ns + UNIX_OFFSET_NS & _MASK_64
        return _FILESTAT.pack(
            1, node.number, kind, links, size, unix_ns, unix_ns, unix_ns
        )

    def set_times(self, node: File | Directory, modified_ns: int, flags: int) -> None:
        """Set the modification time, the only timestamp that is stored."""
        if flags & _SET_MODIFIED_TO_NOW:
            changed_ns = self.disk.now_ns
        elif flags & _SET_MODIFIED:
            changed_ns = modified_ns - UNIX_OFFSET_NS & _MASK_64
        else:
            return
        if isinstance(node, File):
            self.disk.touch(node.on_disk, changed_ns)
        else:
            node.changed_ns = changed_ns

    def fd_advise(self, fd: int, _offset: int, _length: int, _advice: int) -> int:
        self._file(fd)
        return SUCCESS

    def fd_allocate(self, fd: int, offset: int, length: int) -> int:
        file = self._file(fd, WRITES)
        if offset + length > self.disk.stat(file.on_disk)[0]:
            self.disk.resize(file.on_disk, offset + length)
        return SUCCESS

    def fd_close(self, fd: int) -> int:
        node = self.find(fd).node
        del self._open[fd]
        self.disk.open(fd, 0, 0)
        if isinstance(node, File):
            self.tree.close(node)
        return SUCCESS

    def fd_datasync(self, fd: int) -> int:
        self._file(fd)
        return SUCCESS

    def fd_fdstat_get(self, fd: int, result: int) -> int:
        opened = self.find(fd)
        access = self.disk.descriptor(fd)[0]
        if access & IS_STREAM:
            # An unknown type without seek rights looks like a pipe, so libc buffers it.
            rights = RIGHT_READ if access & READS else RIGHT_WRITE
            stat_bytes = _FDSTAT.pack(0, 0, rights, 0)
        elif access & IS_DIRECTORY:
            stat_bytes = _FDSTAT.pack(_DIRECTORY, 0, opened.rights, ALL_RIGHTS)
        else:
            flags = FDFLAG_APPEND if access & APPENDS else 0
            stat_bytes = _FDSTAT.pack(_REGULAR_FILE, flags, opened.rights, 0)
        self.memory.write(result, stat_bytes)
        return SUCCESS

    def fd_fdstat_set_flags(self, fd: int, flags: int) -> int:
        file = self._file(fd)
        access, _, position = self.disk.descriptor(fd)
        access = access & ~APPENDS | (APPENDS if flags & FDFLAG_APPEND else 0)
        self.disk.open(fd, access, file.on_disk, position)
        return SUCCESS

    def fd_fdstat_set_rights(self, fd: int, _rights: int, _inherited: int) -> int:
        self.find(fd)
        return NOTSUP

    def fd_filestat_get(self, fd: int, result: int) -> int:
        node = self.find(fd).node
        # A stream has an unknown type, and no size or timestamps.
        stat_bytes = bytes(_FILESTAT.size) if self._is_stream(fd) else self.stat(node)
        self.memory.write(result, stat_bytes)
        return SUCCESS

    def fd_filestat_set_size(self, fd: int, size: int) -> int:
        self.disk.resize(self._file(fd, WRITES).on_disk, size)
        return SUCCESS

    def fd_filestat_set_times(
        self, fd: int, _accessed_ns: int, modified_ns: int, flags: int
    ) -> int:
        node = self.find(fd).node
        if self._is_stream(fd):
            return NOTSUP
        self.set_times(node, modified_ns, flags)
        return SUCCESS

    def fd_prestat_get(self, fd: int, result: int) -> int:
        self._check_preopened(fd)
        self.memory.write(result, struct.pack("<II", 0, len(ROOT_NAME)))
        return SUCCESS

    def fd_prestat_dir_name(self, fd: int, start: int, count: int) -> int:
        self._check_preopened(fd)
        if count < len(ROOT_NAME):
            return INVAL
        self.memory.write(start, ROOT_NAME)
        return SUCCESS

    def _check_preopened(self, fd: int) -> None:
        if fd != FIRST_DIRECTORY or self.find(fd).node is not self.tree.root:
            raise WasiError(BADF)

    def fd_readdir(
        self, fd: int, start: int, count: int, cookie: int, result: int
    ) -> int:
        directory, opened = self.directory(fd), self.find(fd)
        self.memory.check(start, count)
        self.memory.check(result, 4)
        if cookie == 0:
            # Take a snapshot, so that a program can delete files while it iterates.
            opened.listing = _listing(directory)
        written = bytearray()
        for position in range(cookie, len(opened.listing)):
            if len(written) >= count:
                break
            name, number, kind = opened.listing[position]
            encoded = name.encode()
            written += _DIRENT.pack(position + 1, number, len(encoded), kind) + encoded
        # The last entry may be truncated; a full buffer signals more entries.
        self.memory.write(start, bytes(written[:count]))
        self.memory.write(result, struct.pack("<I", min(len(written), count)))
        return SUCCESS

    def fd_renumber(self, fd: int, to: int) -> int:
        opened, replaced = self.find(fd), self.find(to)
        if opened is replaced:
            return SUCCESS
        access, file, position = self.disk.descriptor(fd)
        self.fd_close(to)
        self.disk.open(to, access, file, position)
        self.disk.open(fd, 0, 0)
        self._open[to] = self._open.pop(fd)
        return SUCCESS

    def fd_sync(self, fd: int) -> int:
        return self.fd_datasync(fd)


def _listing(directory: Directory) -> list[tuple[str, int, int]]:
    parent = directory.parent or directory
    dot_entries: list[tuple[str, File | Directory]] = [(".", directory), ("..", parent)]
    return [
        (
            name,
            node.number,
            _DIRECTORY if isinstance(node, Directory) else _REGULAR_FILE,
        )
        for name, node in dot_entries + directory.entries()
    ]
