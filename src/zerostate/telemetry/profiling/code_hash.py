"""A hash of a test's code, by which ``zerostate diff`` recognises an edited test."""

import inspect
import zlib
from collections.abc import Iterator
from types import CodeType
from typing import Any, Final

ATTRIBUTE: Final = "test.code.hash"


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
