"""In-memory caches that are limited in bytes.

A limit on the number of entries does not bound memory if clients choose the size of keys
or values, as they do for attributes, resources and statements.
"""

import gc
from collections import OrderedDict
from collections.abc import Callable, Hashable
from enum import Enum
from functools import cache, wraps
from sys import getsizeof
from threading import Lock
from types import FunctionType, MethodType, ModuleType
from typing import Any, Final, Generic, TypeVar, cast, final

_ENTRY_BYTES: Final = 200
"""Memory that a cache needs for an entry, apart from its key and value."""

_SHARED: Final = (type, ModuleType, FunctionType, MethodType, Enum)
"""Objects that exist whether or not they are cached, and refer to the entire program."""

_Key = TypeVar("_Key", bound=Hashable)
_Value = TypeVar("_Value")
_Function = TypeVar("_Function", bound=Callable[..., Any])


def deep_size_bytes(value: object) -> int:
    """Return the memory of `value` and of everything that it refers to.

    This takes about a microsecond per object. A NumPy view counts as its entire base.
    """
    seen, pending, size_bytes = set(), [value], 0
    while pending:
        item = pending.pop()
        if id(item) not in seen and not isinstance(item, _SHARED):
            seen.add(id(item))
            size_bytes += getsizeof(item)
            pending += gc.get_referents(item)
            # The garbage collector reports neither string keys nor the base of an array.
            if isinstance(item, dict):
                pending += item
            elif hasattr(item, "__array_interface__"):
                pending.append(getattr(item, "base", None))
    return size_bytes


@final
class LruCache(Generic[_Key, _Value]):
    """A mapping that evicts its least recently used entries. Thread-safe."""

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._used_bytes = 0
        self._entries: OrderedDict[_Key, tuple[_Value, int]] = OrderedDict()
        self._lock = Lock()

    def get(self, key: _Key) -> _Value | None:
        with self._lock:
            if (entry := self._entries.get(key)) is None:
                return None
            self._entries.move_to_end(key)
            return entry[0]

    def put(self, key: _Key, value: _Value, size_bytes: int | None = None) -> None:
        """Replace the entry for `key`. A value above the limit only removes the old one.

        Without `size_bytes`, the key and the value are measured.
        """
        if size_bytes is None:
            size_bytes = deep_size_bytes((key, value))
        size_bytes += _ENTRY_BYTES
        with self._lock:
            if (old := self._entries.pop(key, None)) is not None:
                self._used_bytes -= old[1]
            if size_bytes > self._max_bytes:
                return
            self._entries[key] = value, size_bytes
            self._used_bytes += size_bytes
            while self._used_bytes > self._max_bytes:
                self._used_bytes -= self._entries.popitem(last=False)[1][1]

    def items(self) -> list[tuple[_Key, _Value]]:
        """Return the entries, least recently used first."""
        with self._lock:
            return [(key, entry[0]) for key, entry in self._entries.items()]


def memoise(
    max_bytes: int, size_of: Callable[[object], int] = deep_size_bytes
) -> Callable[[_Function], _Function]:
    """Cache the results of a function with positional arguments, like `functools.cache`.

    The cache is cleared when the next entry would exceed `max_bytes`. Unlike an
    `LruCache`, it runs no Python code for a hit, so it suits calls that are made per span.
    """

    def decorate(function: _Function) -> _Function:
        used_bytes, lock = 0, Lock()

        @cache
        @wraps(function)
        def cached(*arguments: Hashable) -> object:
            nonlocal used_bytes
            result = function(*arguments)
            size_bytes = _ENTRY_BYTES + sum(map(size_of, (*arguments, result)))
            with lock:
                if used_bytes + size_bytes > max_bytes:
                    cached.cache_clear()
                    used_bytes = 0
                used_bytes += size_bytes
            return result

        return cast("_Function", cached)

    return decorate
