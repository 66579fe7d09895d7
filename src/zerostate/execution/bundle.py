"""The bundle format: a standard stream and named files in one byte string.

The manifest specifies whether a task's input and output are bundles. The encoding is
canonical, so the hash of a bundle identifies its contents::

    "ZSFILES1", number of files (u32), length of the standard stream (u32)
    for each file, sorted by name: length of its name (u32), of its contents (u32), name
    the standard stream, then each file's contents

Integers are little-endian. Names are UTF-8 and sorted bytewise. Directories are implied
by the names; there are no timestamps, owners or permissions.
"""

import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from zerostate.errors import BundleError

MAX_FILES: Final = 10_000
"""Maximum number of files in a bundle."""

MAX_DIRECTORIES: Final = 10_000
"""Maximum number of directories implied by the file names."""

MAX_NAME_BYTES: Final = 1024
"""Maximum length of a file's path."""

MAX_COMPONENT_BYTES: Final = 255
"""Maximum length of a path component, as on most file systems."""

MAX_DEPTH: Final = 64
"""Maximum number of components in a path."""

_MAGIC: Final = b"ZSFILES1"
_HEADER: Final = struct.Struct("<8sII")
_ENTRY: Final = struct.Struct("<II")
_MAX_LENGTH: Final = 2**32 - 1


@dataclass(frozen=True, slots=True)
class Bundle:
    """The contents of a bundle. `unpack` returns views and does not copy."""

    stream: bytes | memoryview
    """Standard input or standard output."""

    files: Mapping[str, bytes | memoryview]
    """File contents by name, in bundle order."""


def pack(
    stream: bytes | memoryview, files: Mapping[str, bytes | memoryview] | None = None
) -> bytes:
    """Encode a canonical bundle; the order of `files` does not matter.

    Raises:
        BundleError: There are too many files, or a name is invalid.
    """
    named = sorted((name.encode(errors="replace"), name) for name in files or {})
    _check_names([name for _, name in named])
    contents = [files[name] for _, name in named] if files else []
    if any(len(content) > _MAX_LENGTH for content in (stream, *contents)):
        raise BundleError(f"a file or stream exceeds {_MAX_LENGTH} bytes")
    parts: list[bytes | memoryview] = [_HEADER.pack(_MAGIC, len(named), len(stream))]
    for (encoded, _), content in zip(named, contents, strict=True):
        parts += (_ENTRY.pack(len(encoded), len(content)), encoded)
    return b"".join((*parts, stream, *contents))


def unpack(data: bytes | memoryview) -> Bundle:
    """Decode a bundle; raise `BundleError` if it is malformed or not canonical."""
    view = memoryview(data)
    if len(view) < _HEADER.size or bytes(view[: len(_MAGIC)]) != _MAGIC:
        raise BundleError("missing bundle header")
    _, count, stream_bytes = _HEADER.unpack_from(view)
    if count > MAX_FILES:
        raise BundleError(f"too many files: {count} (maximum {MAX_FILES})")
    names, sizes, position = [], [stream_bytes], _HEADER.size
    for _ in range(count):
        if position + _ENTRY.size > len(view):
            raise BundleError("truncated file table")
        name_bytes, size = _ENTRY.unpack_from(view, position)
        position += _ENTRY.size
        names.append(_decode_name(view[position : position + name_bytes]))
        sizes.append(size)
        position += name_bytes
    if position + sum(sizes) != len(view):
        raise BundleError(
            f"bundle has {len(view)} bytes, but its file table specifies {position + sum(sizes)}"
        )
    _check_names(names)
    contents = []
    for size in sizes:
        contents.append(view[position : position + size])
        position += size
    return Bundle(contents[0], dict(zip(names, contents[1:], strict=True)))


def check_name(name: str) -> None:
    """Raise `BundleError` unless `name` is a normalised relative path within the limits."""
    try:
        encoded = name.encode()
    except UnicodeEncodeError as exc:
        raise BundleError(f"file name {name!r:.80}: invalid Unicode") from exc
    parts = encoded.split(b"/")
    if (
        len(encoded) > MAX_NAME_BYTES
        or len(parts) > MAX_DEPTH
        or max(map(len, parts)) > MAX_COMPONENT_BYTES
    ):
        raise BundleError(
            f"file name {name!r:.80}: more than {MAX_NAME_BYTES} bytes, {MAX_DEPTH} components,"
            f" or {MAX_COMPONENT_BYTES} bytes in one component"
        )
    if b"\0" in encoded or any(part in (b"", b".", b"..") for part in parts):
        raise BundleError(
            f'file name {name!r:.80}: must be relative, without empty, "." or ".." components'
        )


def _check_names(names: Sequence[str]) -> None:
    """Check that `names` are valid, sorted and free of conflicts."""
    if len(names) > MAX_FILES:
        raise BundleError(f"too many files: {len(names)} (maximum {MAX_FILES})")
    previous = b""
    for name in names:
        check_name(name)
        encoded = name.encode()
        if encoded <= previous:
            raise BundleError(f"file name {name!r:.80}: duplicate or out of order")
        previous = encoded
    files, directories = set(names), set[str]()
    for name in names:
        directory = name.rpartition("/")[0]
        while directory and directory not in directories:
            if directory in files:
                raise BundleError(
                    f"file name {directory!r:.80}: also used as a directory in {name!r:.80}"
                )
            directories.add(directory)
            directory = directory.rpartition("/")[0]
    if len(directories) > MAX_DIRECTORIES:
        raise BundleError(
            f"too many directories: {len(directories)} (maximum {MAX_DIRECTORIES})"
        )


def _decode_name(name: memoryview) -> str:
    try:
        return str(name, "utf-8")
    except UnicodeDecodeError as exc:
        raise BundleError(f"file name {bytes(name)!r:.80}: invalid UTF-8") from exc
