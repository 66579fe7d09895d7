"""A custom linear memory allocator that records denied growth requests.

``Store.set_limits`` makes ``memory.grow`` return -1 without notifying the host. With
wasmtime's host memory creator (``wasmtime_config_host_memory_creator_set`` in the C
API, which the Python package does not wrap), every request arrives here with its size.

wasmtime's generated code requires that `reserved` + `guard` bytes of address space
belong to the memory, and that any access beyond its current size faults.
"""

import ctypes
import mmap
import os
from dataclasses import dataclass, field
from threading import Lock
from typing import Any, Final, final

from wasmtime import Config
from wasmtime import _bindings as ffi

_PROT_NONE: Final = 0
_MAP_FAILED: Final = ctypes.c_void_p(-1).value

_libc: Final = ctypes.CDLL(None, use_errno=True)
_libc.mmap.restype = ctypes.c_void_p
_libc.mmap.argtypes = [
    ctypes.c_void_p,
    ctypes.c_size_t,
    ctypes.c_int,
    ctypes.c_int,
    ctypes.c_int,
    ctypes.c_long,
]
_libc.munmap.argtypes = [ctypes.c_void_p, ctypes.c_size_t]
_libc.madvise.argtypes = [ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int]
_libc.mprotect.argtypes = [ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int]

_FIELDS: Final[dict[str, Any]] = {
    field[0]: field[1] for field in ffi.wasmtime_linear_memory._fields_
}


@dataclass(slots=True)
class MemoryLedger:
    """Memory accounting for one run: the limit, the peak and denied requests."""

    limit_bytes: int
    is_sparse: bool = False
    """Whether most pages remain untouched, so that huge ones would waste memory."""

    address: int = 0
    """Base address of the most recently created memory."""

    size_bytes: int = 0
    """Current size of the memory at `address`."""

    peak_bytes: int = 0
    denied_bytes: int = 0
    """Size of the largest denied request, or 0."""

    is_revoked: bool = False
    in_use: Lock = field(default_factory=Lock)
    """Held while the host accesses the memory, to exclude `revoke`."""

    def revoke(self) -> None:
        """Make the memory inaccessible, so that the module traps on its next access."""
        with self.in_use:
            self.is_revoked = True
            size_bytes, self.size_bytes, self.limit_bytes = self.size_bytes, 0, 0
            _libc.mprotect(self.address, size_bytes, _PROT_NONE)


@dataclass(slots=True)
class _Mapping:
    address: int
    size_bytes: int
    reserved_bytes: int
    mapped_bytes: int
    ledger: MemoryLedger


@final
class MemoryCreator:
    """Allocates an engine's memories and charges each to the current ledger.

    Must outlive the engine in which it is installed. The callbacks return errors
    instead of raising, because ctypes swallows exceptions.
    """

    def __init__(self) -> None:
        self._ledger = MemoryLedger(limit_bytes=0)
        self._mappings: dict[int, _Mapping] = {}
        self._next_key = 1
        self._get = _FIELDS["get_memory"](self._on_get)
        self._grow = _FIELDS["grow_memory"](self._on_grow)
        self._free = _FIELDS["finalizer"](self._on_free)
        self._new = ffi.wasmtime_new_memory_callback_t(self._on_new)
        self._creator = ffi.wasmtime_memory_creator_t(
            None, self._new, _FIELDS["finalizer"](0)
        )

    def install(self, config: Config) -> None:
        ffi.wasmtime_config_host_memory_creator_set(
            config.ptr(), ctypes.byref(self._creator)
        )

    def charge(self, ledger: MemoryLedger) -> None:
        """Charge subsequently created memories to `ledger`."""
        self._ledger = ledger

    def _on_new(self, _env: object, request: Any, result: Any) -> int:  # noqa: ANN401  # ctypes pointers
        minimum, reserved = request[0].minimum, request[0].reserved_size_in_bytes
        ledger = self._ledger
        if minimum > ledger.limit_bytes:
            return _deny(ledger, minimum)
        mapped = max(reserved, minimum) + request[0].guard_size_in_bytes
        flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS
        address = _libc.mmap(None, mapped, _PROT_NONE, flags, -1, 0)
        if address == _MAP_FAILED or not _commit(address, minimum):
            # The host is out of memory, which is not the module's fault, so exit the
            # worker.
            os.write(2, b"out of memory: cannot allocate the module's memory\n")
            os._exit(os.EX_OSERR)
        # Huge pages make memory-intensive programs up to 20% faster. The call fails
        # harmlessly on kernels without them.
        if not ledger.is_sparse:
            _libc.madvise(address, mapped, mmap.MADV_HUGEPAGE)
        key = self._next_key
        self._next_key += 1
        self._mappings[key] = _Mapping(address, minimum, reserved, mapped, ledger)
        ledger.peak_bytes = max(ledger.peak_bytes, minimum)
        ledger.address, ledger.size_bytes = address, minimum
        memory = result[0]
        memory.env = key
        memory.get_memory = self._get
        memory.grow_memory = self._grow
        memory.finalizer = self._free
        return 0

    def _on_get(self, key: int, size: Any, capacity: Any) -> int:  # noqa: ANN401  # ctypes pointers
        mapping = self._mappings[key]
        size[0] = mapping.size_bytes
        capacity[0] = mapping.reserved_bytes
        return mapping.address

    def _on_grow(self, key: int, size_bytes: int) -> int:
        mapping = self._mappings[key]
        ledger = mapping.ledger
        allowed = min(ledger.limit_bytes, mapping.reserved_bytes)
        if size_bytes > allowed or not _commit(mapping.address, size_bytes):
            return _deny(ledger, size_bytes)
        mapping.size_bytes = ledger.size_bytes = size_bytes
        ledger.peak_bytes = max(ledger.peak_bytes, size_bytes)
        return 0

    def _on_free(self, key: int) -> None:
        mapping = self._mappings.pop(key)
        _libc.munmap(mapping.address, mapping.mapped_bytes)


def _commit(address: int, size_bytes: int) -> bool:
    protection = mmap.PROT_READ | mmap.PROT_WRITE
    return size_bytes == 0 or _libc.mprotect(address, size_bytes, protection) == 0


def _deny(ledger: MemoryLedger, requested_bytes: int) -> int:
    """Record the denied request and return a new error, which wasmtime owns."""
    ledger.denied_bytes = max(ledger.denied_bytes, requested_bytes)
    error = ffi.wasmtime_error_new(b"memory limit exceeded")
    return ctypes.cast(error, ctypes.c_void_p).value or 0
