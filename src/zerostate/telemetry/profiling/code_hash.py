"""Hashes by which ``zerostate diff`` recognises an edited test or application."""

import functools
import inspect
import zlib
from collections.abc import Iterator
from contextlib import suppress
from types import CodeType
from typing import Any, Final

from zerostate._base.run_files import APPLICATION_HASH, TEST_FILE
from zerostate._base.working_tree import working_tree

ATTRIBUTE: Final = "test.code.hash"

_SOURCE_SUFFIXES: Final = frozenset(
    {".py", ".pyx", ".sql", ".html", ".j2", ".jinja", ".jinja2"}
    | {".cfg", ".ini", ".json", ".lock", ".toml", ".txt", ".yaml", ".yml"}
)
"""Code and templates, and the files with settings and the versions of dependencies."""


def hash_attributes(function: object) -> dict[str, str]:
    return {ATTRIBUTE: code_hash(function), APPLICATION_HASH: application_hash()}


@functools.cache
def application_hash() -> str:
    """Return a hash of the repository's sources without its tests, or "" if unknown."""
    checksum = 0
    for name, path in working_tree().items():
        if path.suffix in _SOURCE_SUFFIXES and not TEST_FILE.search(name):
            with suppress(OSError):  # deleted, but still tracked
                checksum = zlib.crc32(
                    ascii(name).encode() + path.read_bytes(), checksum
                )
    return f"{checksum:08x}" if checksum else ""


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
