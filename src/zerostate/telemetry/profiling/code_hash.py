"""Hashes by which ``zerostate diff`` recognises an edited test or application."""

import functools
import inspect
import zlib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from types import CodeType
from typing import Any, Final

from zerostate._base.run_files import APPLICATION_HASH, TEST_FILE
from zerostate._base.working_tree import working_tree

ATTRIBUTE: Final = "test.code.hash"

_PROSE_SUFFIXES: Final = frozenset({".log", ".md", ".rst"})

_PROBE_BYTES: Final = 8_000
"""As in Git, a file is binary if this many of its first bytes contain a zero."""


def hash_attributes(function: object) -> dict[str, str]:
    return {ATTRIBUTE: code_hash(function), APPLICATION_HASH: application_hash()}


@functools.cache
def application_hash() -> str:
    """Return a hash of the repository's sources without its tests, or "" if unknown."""
    checksum = 0
    for name, path in working_tree().items():
        if path.suffix in _PROSE_SUFFIXES or TEST_FILE.search(name):
            continue
        with suppress(OSError):  # deleted, but still tracked
            if (path / ".git").exists():  # a submodule, whose files are not listed
                return ""
            checksum = zlib.crc32(ascii(name).encode() + _text(path), checksum)
    return f"{checksum:08x}" if checksum else ""


def _text(path: Path) -> bytes:
    """Return the contents of a file, unless it is binary, like a database that tests change."""
    with path.open("rb") as file:
        start = file.read(_PROBE_BYTES)
        return b"" if b"\0" in start else start + file.read()


def code_hash(function: Any) -> str:  # noqa: ANN401  # whatever a runner calls a test
    """Return a hash that ignores positions and numbers, or "" if `function` has no code.

    A number in a test is often the expected count of queries.
    """
    code = getattr(inspect.unwrap(function), "__code__", None)
    if not isinstance(code, CodeType):
        return ""
    return f"{zlib.crc32(ascii(list(_words(code))).encode()):08x}"


def _words(constant: object) -> Iterator[str]:
    if isinstance(constant, CodeType):
        yield from (*constant.co_names, *constant.co_varnames)
        yield from _words(constant.co_consts)
    elif isinstance(constant, tuple):
        for each in constant:
            yield from _words(each)
    elif isinstance(constant, str | bytes | bool):
        yield repr(constant)
