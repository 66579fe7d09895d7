"""In-memory caches that are limited in bytes.

A limit on the number of entries does not bound memory if clients choose the size of keys
or values, as they do for attributes, resources and statements.
"""

import gc
from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable
from enum import Enum
from functools import cache, wraps
from operator import itemgetter
from sys import getsizeof
from threading import Lock
from types import FunctionType, MethodType, ModuleType
from typing import Any, Final, Generic, TypeVar, cast, final
from weakref import ref

from typing_extensions import override

_ENTRY_BYTES: Final = 270
"""Memory that a cache needs for an entry, apart from its key and value."""

_SHARED: Final = (type, ModuleType, FunctionType, MethodType, Enum)
"""Objects that exist whether or not they are cached, and refer to the entire program."""

_SMALL_BYTES: Final = 4 * 10**6
"""Size up to which a cache also keeps its idle entries."""

_MARKER: Final[Any] = object()
"""The key of an entry that is more recent than all idle ones."""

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


class Cache(ABC):
    """The base class of the caches that `shrink_caches` reduces together."""

    is_pinned = False
    """Whether it is exempt, because computing its entries again would take more memory."""

    def __init__(self) -> None:
        _caches.add(ref(self, _caches.discard))

    @property
    @abstractmethod
    def used_bytes(self) -> int: ...

    @abstractmethod
    def shrink(self, max_bytes: int) -> None:
        """Evict entries until at most `max_bytes` remain. Must be thread-safe."""

    def evict_idle(self) -> None:  # noqa: B027  # optional
        """Evict the entries that were not used since the last call, if they are known."""


_caches: Final[set[ref[Cache]]] = set()


def _unpinned() -> list[Cache]:
    alive = (each() for each in _caches.copy())
    return [each for each in alive if each is not None and not each.is_pinned]


def evict_idle_entries() -> None:
    """Apply `Cache.evict_idle` to the caches of the process."""
    for each in _unpinned():
        each.evict_idle()


def shrink_caches(excess_bytes: int, min_bytes: int) -> None:
    """Evict `excess_bytes` from the largest caches of the process, which keep `min_bytes` in all."""
    sizes = {each: each.used_bytes for each in _unpinned()}
    left_bytes = max(min_bytes, sum(sizes.values()) - excess_bytes)
    # Each may keep an equal share of what the smaller ones leave.
    for index, each in enumerate(sorted(sizes, key=sizes.__getitem__)):
        share_bytes = left_bytes // (len(sizes) - index)
        if sizes[each] > share_bytes:
            each.shrink(share_bytes)
        left_bytes -= min(sizes[each], share_bytes)


@final
class LruCache(Cache, Generic[_Key, _Value]):
    """A mapping that evicts its least recently used entries. Thread-safe."""

    def __init__(self, max_bytes: int) -> None:
        from cachetools import LRUCache  # noqa: PLC0415  # `memoise` must work without extras

        self._entries = LRUCache[_Key, tuple[_Value, int]](max_bytes, itemgetter(1))
        self._lock = Lock()
        super().__init__()

    @property
    @override
    def used_bytes(self) -> int:
        return int(self._entries.currsize)

    def get(self, key: _Key) -> _Value | None:
        with self._lock:
            entry = self._entries.get(key)
        return None if entry is None else entry[0]

    def discard(self, key: _Key) -> None:
        with self._lock:
            self._entries.pop(key, None)

    def put(self, key: _Key, value: _Value, size_bytes: int | None = None) -> None:
        """Replace the entry for `key`. A value above the limit only removes the old one.

        Without `size_bytes`, the key and the value are measured.
        """
        if size_bytes is None:
            size_bytes = deep_size_bytes((key, value))
        size_bytes += _ENTRY_BYTES
        with self._lock:
            self._entries.pop(key, None)
            if size_bytes <= self._entries.maxsize:
                self._entries[key] = value, size_bytes

    @override
    def shrink(self, max_bytes: int) -> None:
        with self._lock:
            while self._entries.currsize > max_bytes:
                self._entries.popitem()

    @override
    def evict_idle(self) -> None:
        with self._lock:
            while _MARKER in self._entries and self.used_bytes > _SMALL_BYTES:
                self._entries.popitem()
            self._entries[_MARKER] = _MARKER, 0


@final
class _Memo(Cache):
    """The size of a `functools.cache`, which can only be cleared as a whole."""

    used_bytes = 0

    def __init__(self, clear: Callable[[], None]) -> None:
        self._clear = clear
        self._lock = Lock()
        super().__init__()

    @override
    def shrink(self, max_bytes: int, added_bytes: int = 0) -> None:
        with self._lock:
            if self.used_bytes + added_bytes > max_bytes:
                self._clear()
                self.used_bytes = 0
            self.used_bytes += added_bytes


def memoise(
    max_bytes: int, size_of: Callable[[object], int] = deep_size_bytes
) -> Callable[[_Function], _Function]:
    """Cache the results of a function with positional arguments, like `functools.cache`.

    The cache is cleared when the next entry would exceed `max_bytes`. Unlike an
    `LruCache`, it runs no Python code for a hit, so it suits calls that are made per span.
    """

    def decorate(function: _Function) -> _Function:
        @cache
        @wraps(function)
        def cached(*arguments: Hashable) -> object:
            result = function(*arguments)
            size_bytes = _ENTRY_BYTES + sum(map(size_of, (*arguments, result)))
            memo.shrink(max_bytes, size_bytes)
            return result

        memo = _Memo(cached.cache_clear)
        return cast("_Function", cached)

    return decorate
