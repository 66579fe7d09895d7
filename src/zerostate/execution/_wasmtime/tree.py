"""The directory tree of a task's file system. File contents are stored in `Disk`."""

from collections.abc import Iterator
from typing import Final, final

from zerostate.errors import BundleError
from zerostate.execution._wasmtime.disk import Disk
from zerostate.execution._wasmtime.errnos import (
    BUSY,
    EXIST,
    INVAL,
    ISDIR,
    NAMETOOLONG,
    NOENT,
    NOSPC,
    NOTDIR,
    NOTEMPTY,
    WasiError,
)
from zerostate.execution.bundle import MAX_DIRECTORIES, MAX_FILES, check_name


@final
class File:
    """A file, which exists as long as it is linked or open."""

    __slots__ = ("is_linked", "number", "on_disk", "open_count")

    def __init__(self, number: int, on_disk: int) -> None:
        self.number: Final = number
        self.on_disk: Final = on_disk
        self.is_linked = True
        self.open_count = 0


@final
class Directory:
    """A directory; the root is its own parent."""

    __slots__ = ("changed_ns", "children", "name", "number", "parent")

    def __init__(
        self, number: int, name: str, parent: "Directory | None", changed_ns: int
    ) -> None:
        self.number: Final = number
        self.name = name
        self.parent: Directory | None = parent or self
        """The parent directory; None after this directory is removed."""

        self.children: dict[str, Node] = {}
        self.changed_ns = changed_ns

    @property
    def path(self) -> str:
        """The path from the root, with a trailing slash; empty for the root."""
        path, directory = "", self
        while directory.parent and directory.parent is not directory:
            path, directory = f"{directory.name}/{path}", directory.parent
        return path

    def entries(self) -> list[tuple[str, "Node"]]:
        """Return the entries, sorted bytewise by name."""
        return sorted(self.children.items(), key=lambda item: item[0].encode())


Node = File | Directory


@final
class _ResolvedPath:
    """A resolved path: a name in a directory, which may or may not exist."""

    __slots__ = ("directory", "has_trailing_slash", "name", "node")

    def __init__(self, start: Directory, path: str) -> None:
        if not path:
            raise WasiError(NOENT)
        self.directory = start
        self.name = ""
        """The final path component; empty if it is ``.`` or ``..``."""

        self.node: Node | None = start
        self.has_trailing_slash = path.endswith("/")
        for part in path.split("/"):
            if part not in ("", "."):
                self._enter(part)

    def _enter(self, part: str) -> None:
        if self.node is None:
            raise WasiError(NOENT)
        if isinstance(self.node, File):
            raise WasiError(NOTDIR)
        if part == "..":
            self.node = self.node.parent
            self.name = ""
            return
        self.directory, self.name = self.node, part
        self.node = self.node.children.get(part)

    def check_name(self, subpath: str) -> None:
        """Check that this path, extended by `subpath`, is a valid name in an output bundle.

        Raises:
            WasiError: The directory was removed, or the name is too long.
        """
        if self.directory.parent is None:
            raise WasiError(NOENT)
        path = f"{self.directory.path}{self.name}/{subpath}".removesuffix("/")
        try:
            check_name(path)
        except BundleError as exc:
            raise WasiError(NAMETOOLONG) from exc


@final
class Tree:
    """A directory tree. All paths, even absolute ones, are relative to a given directory.

    A failed operation leaves the tree unchanged.
    """

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._last_inode = 0
        self._files = 0
        self._directories = 0
        self.root: Final = self._new_directory("", None)

    def add_input(self, name: str, start: int, size: int) -> None:
        """Add an input file and its parent directories."""
        *parents, last = name.split("/")
        directory = self.root
        for part in parents:
            child = directory.children.get(part)
            if not isinstance(child, Directory):
                child = self._new_directory(part, directory)
                directory.children[part] = child
            directory = child
        directory.children[last] = self._new_file(self._disk.add_input(start, size))

    def written(self) -> Iterator[tuple[str, File]]:
        """Yield each created, modified or renamed file with its path."""
        for path, file in _files(self.root):
            if self._disk.is_written(file.on_disk):
                yield path, file

    def find(self, start: Directory, path: str) -> Node | None:
        """Return the node at `path`, or None if only the last component is missing.

        Raises:
            WasiError: The path cannot be resolved.
        """
        resolved = _ResolvedPath(start, path)
        if resolved.has_trailing_slash and not isinstance(resolved.node, Directory):
            raise WasiError(NOTDIR if resolved.node else NOENT)
        return resolved.node

    def make_file(self, start: Directory, path: str) -> File:
        resolved = _ResolvedPath(start, path)
        resolved.check_name("")
        if self._files == MAX_FILES or self._disk.is_full:
            raise WasiError(NOSPC)
        file = self._new_file(self._disk.add())
        self._link(resolved, file)
        return file

    def make_directory(self, start: Directory, path: str) -> None:
        resolved = _ResolvedPath(start, path)
        if resolved.node:
            raise WasiError(EXIST)
        resolved.check_name("")
        if self._directories > MAX_DIRECTORIES:
            raise WasiError(NOSPC)
        self._link(resolved, self._new_directory(resolved.name, resolved.directory))

    def remove_file(self, start: Directory, path: str) -> None:
        """Unlink a file; it is freed once it is no longer open."""
        resolved = _ResolvedPath(start, path)
        if resolved.node is None:
            raise WasiError(NOENT)
        if isinstance(resolved.node, Directory):
            raise WasiError(ISDIR)
        if resolved.has_trailing_slash:
            raise WasiError(NOTDIR)
        self._unlink(resolved)

    def remove_directory(self, start: Directory, path: str) -> None:
        resolved = _ResolvedPath(start, path)
        if resolved.node is None:
            raise WasiError(NOENT)
        if isinstance(resolved.node, File):
            raise WasiError(NOTDIR)
        if resolved.node is self.root:
            raise WasiError(BUSY)
        if not resolved.name:
            raise WasiError(INVAL)
        if resolved.node.children:
            raise WasiError(NOTEMPTY)
        self._unlink(resolved)

    def rename(
        self, start: Directory, path: str, new_start: Directory, new_path: str
    ) -> None:
        """Rename a file or directory, replacing any existing target."""
        old, new = _ResolvedPath(start, path), _ResolvedPath(new_start, new_path)
        node = old.node
        if node is None:
            raise WasiError(NOENT)
        if not old.name or (new.node and not new.name):
            raise WasiError(BUSY)
        _check_replaceable(node, old, new)
        if node is new.node:
            return
        new.check_name("")
        files = list(_files(node))
        for subpath, _ in files:
            new.check_name(subpath)
        for _, file in files:
            # A renamed file becomes output, so charge it to the quota.
            self._disk.ensure_capacity(file.on_disk, 0)
        if new.node:
            self._unlink(new)
        del old.directory.children[old.name]
        old.directory.changed_ns = self._disk.now_ns
        if isinstance(node, Directory):
            node.name, node.parent = new.name, new.directory
        self._link(new, node)

    def close(self, file: File) -> None:
        file.open_count -= 1
        self._free_if_unused(file)

    def _link(self, resolved: _ResolvedPath, node: Node) -> None:
        resolved.directory.children[resolved.name] = node
        resolved.directory.changed_ns = self._disk.now_ns

    def _unlink(self, resolved: _ResolvedPath) -> None:
        node = resolved.directory.children.pop(resolved.name)
        resolved.directory.changed_ns = self._disk.now_ns
        if isinstance(node, File):
            node.is_linked = False
            self._files -= 1
            self._free_if_unused(node)
        else:
            node.parent = None
            self._directories -= 1

    def _free_if_unused(self, file: File) -> None:
        if not file.is_linked and not file.open_count:
            self._disk.remove(file.on_disk)

    def _new_file(self, on_disk: int) -> File:
        self._files += 1
        return File(self._next_inode(), on_disk)

    def _new_directory(self, name: str, parent: Directory | None) -> Directory:
        self._directories += 1
        return Directory(self._next_inode(), name, parent, self._disk.now_ns)

    def _next_inode(self) -> int:
        self._last_inode += 1
        return self._last_inode


def _files(node: Node) -> Iterator[tuple[str, File]]:
    """Yield each file at or below `node`, with its relative path."""
    pending = [("", node)]
    while pending:
        path, current = pending.pop()
        if isinstance(current, File):
            yield path, current
        else:
            prefix = f"{path}/" if path else ""
            pending += (
                (prefix + name, child) for name, child in current.children.items()
            )


def _check_replaceable(node: Node, old: _ResolvedPath, new: _ResolvedPath) -> None:
    """Check a rename in the same order as Linux, because programs depend on the errno."""
    is_file = isinstance(node, File)
    if is_file and (old.has_trailing_slash or new.has_trailing_slash):
        raise WasiError(NOTDIR)
    if _is_within(new.directory, node):
        raise WasiError(INVAL)
    if new.node and _is_within(old.directory, new.node):
        raise WasiError(NOTEMPTY)
    if isinstance(new.node, File):
        if not is_file:
            raise WasiError(NOTDIR)
    elif new.node and is_file:
        raise WasiError(ISDIR)
    elif new.node and new.node is not node and new.node.children:
        raise WasiError(NOTEMPTY)


def _is_within(directory: Directory, node: Node) -> bool:
    current: Directory | None = directory
    while current and current is not node and current.parent is not current:
        current = current.parent
    return current is node
