"""A sandboxed, deterministic implementation of the WASI preview 1 imports.

The most frequently called functions are written in WebAssembly (``host.wat``) and the
rest in Python. Both use two memories that are created before the module: the disk, and
the module's linear memory (see `zerostate.execution._wasmtime.imported_memory`).
"""

import ctypes
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Final, final

from wasmtime import (
    FuncType,
    Instance,
    Limits,
    Linker,
    Memory,
    MemoryType,
    Module,
    Store,
    ValType,
    WasmtimeError,
    wat2wasm,
)

from zerostate.execution._wasmtime import clock, errnos
from zerostate.execution._wasmtime import disk as disk_layout
from zerostate.execution._wasmtime.errnos import WasiError
from zerostate.execution._wasmtime.format_detection import import_hint
from zerostate.execution._wasmtime.guest import Guest, RunInputs
from zerostate.execution._wasmtime.host import Host
from zerostate.execution._wasmtime.imported_memory import INTERNAL_MODULE, memory_module
from zerostate.execution._wasmtime.memory import MemoryLedger

WASI: Final = "wasi_snapshot_preview1"
"""The only module from which a task may import."""

MAX_BUFFERS: Final = 1024
"""Maximum number of buffers in one read or write (``IOV_MAX`` on Linux)."""

SIGNATURES: Final = {
    "fd_advise": "iIIi",
    "fd_allocate": "iII",
    "fd_close": "i",
    "fd_datasync": "i",
    "fd_fdstat_get": "ii",
    "fd_fdstat_set_flags": "ii",
    "fd_fdstat_set_rights": "iII",
    "fd_filestat_get": "ii",
    "fd_filestat_set_size": "iI",
    "fd_filestat_set_times": "iIIi",
    "fd_prestat_dir_name": "iii",
    "fd_prestat_get": "ii",
    "fd_readdir": "iiiIi",
    "fd_renumber": "ii",
    "fd_sync": "i",
    "path_create_directory": "iii",
    "path_filestat_get": "iiiii",
    "path_filestat_set_times": "iiiiIIi",
    "path_link": "iiiiiii",
    "path_open": "iiiiiIIii",
    "path_readlink": "iiiiii",
    "path_remove_directory": "iii",
    "path_rename": "iiiiii",
    "path_symlink": "iiiii",
    "path_unlink_file": "iii",
    "poll_oneoff": "iiii",
    "proc_exit": "i",
    "proc_raise": "i",
    "sock_accept": "iii",
    "sock_recv": "iiiiii",
    "sock_send": "iiiii",
    "sock_shutdown": "ii",
}
"""Parameter types of the functions implemented in Python (``i`` is i32, ``I`` is i64).

All return an errno except ``proc_exit``, which returns nothing.
"""

_STACK_BYTES: Final = 64 << 10
"""Stack size of an engine that only compiles."""

_MASKS: Final = {"i": 2**32 - 1, "I": 2**64 - 1}
_TYPES: Final = {"i": ValType.i32(), "I": ValType.i64()}


@final
class HostDispatcher:
    """Dispatches host function calls to the active run.

    wasmtime retains host functions until their linker is deleted, so they must not
    reference the linker; the cycle would never be freed.
    """

    def __init__(self) -> None:
        self.active: Guest | None = None

    @property
    def guest(self) -> Guest:
        """The guest of the active run; raises `RuntimeError` if there is none."""
        if self.active is None:
            raise RuntimeError("no run is active")
        return self.active

    def ensure_capacity(self, file: int, end: int) -> None:
        self.guest.disk.ensure_capacity(file & _MASKS["i"], end & _MASKS["I"])

    def error_written(self, size: int, total: int) -> None:
        self.guest.error_written(size, total)

    def function(self, name: str, signature: str) -> Callable[..., int]:
        """Build the host function for an entry of `SIGNATURES`."""
        masks = [_MASKS[code] for code in signature]

        def host_function(*arguments: int) -> int:
            self.guest.memory.check_not_revoked()
            function = getattr(self._owner(name), name)
            try:
                result: int = function(*map(int.__and__, arguments, masks))
            except WasiError as exc:
                return exc.errno
            return result

        return host_function

    def _owner(self, name: str) -> object:
        if name.startswith("fd_"):
            return self.guest.files
        return self.guest.paths if name.startswith("path_") else self.guest


@final
class LinkedModule:
    """A module and its linkers, reusable for sequential runs."""

    def __init__(self, host: Host, module: Module) -> None:
        engine = host.engine
        self._memories: Final = host.memories
        self._module: Final = module
        self._dispatcher: Final = HostDispatcher()
        self._is_checked = False
        self._host_functions: Final = Module.deserialize(engine, _host_code())
        self._host_linker: Final = Linker(engine)
        self._host_linker.allow_shadowing = True
        for callback in (
            self._dispatcher.ensure_capacity,
            self._dispatcher.error_written,
        ):
            self._host_linker.define_func(
                INTERNAL_MODULE,
                callback.__name__,
                FuncType([_TYPES["i"], _TYPES["I"]], []),
                callback,
            )
        self._module_linker: Final = Linker(engine)
        self._module_linker.allow_shadowing = True
        self._types: Final = {
            export.name: export.type
            for export in self._host_functions.exports
            if isinstance(export.type, FuncType)
        }
        for name, signature in SIGNATURES.items():
            results = [] if name == "proc_exit" else [_TYPES["i"]]
            self._types[name] = FuncType([_TYPES[code] for code in signature], results)
            self._module_linker.define_func(
                WASI,
                name,
                self._types[name],
                self._dispatcher.function(name, signature),
            )
        limits = next(
            (
                imported.type.limits
                for imported in module.imports
                if isinstance(imported.type, MemoryType)
            ),
            Limits(0, 0),
        )
        self._memory: Final = Module(engine, memory_module(limits.min, limits.max))

    @property
    def guest(self) -> Guest:
        """The guest of the active run; raises `RuntimeError` if there is none."""
        return self._dispatcher.guest

    def check(self) -> None:
        """Raise `WasmtimeError` if an import is unknown or has the wrong type."""
        if self._is_checked:
            return
        for imported in self._module.imports:
            if imported.module == INTERNAL_MODULE and isinstance(
                imported.type, MemoryType
            ):
                continue
            expected = (
                self._types.get(imported.name or "")
                if imported.module == WASI
                else None
            )
            if expected is None:
                raise WasmtimeError(
                    f"unknown import `{imported.module}::{imported.name}`:"
                    f" {import_hint(imported.module, imported.name or '')}"
                )
            if not isinstance(imported.type, FuncType) or _signature(
                imported.type
            ) != _signature(expected):
                raise WasmtimeError(
                    f"incompatible import: `{imported.module}::{imported.name}` has the wrong type"
                )
        self._is_checked = True

    def open(
        self,
        store: Store,
        inputs: RunInputs,
        ledger: MemoryLedger,
        *,
        output_bytes: int,
    ) -> Guest:
        """Allocate the memories of a run and make it the active run.

        Raises:
            BundleError: The task uses files, but its input is not a valid bundle.
            WasmtimeError: The module's initial memory exceeds the limit in `ledger`.
        """
        plan = inputs.plan(output_bytes)
        # The disk is the host's, and does not count towards the module's limit.
        disk_bytes = plan.pages * disk_layout.PAGE_BYTES
        self._memories.charge(MemoryLedger(disk_bytes, is_sparse=True))
        disk = Memory(store, MemoryType(Limits(plan.pages, plan.pages)))
        self._host_linker.define(store, INTERNAL_MODULE, "disk", disk)
        self._memories.charge(ledger)
        memory = self._host_linker.instantiate(store, self._memory)
        for linker in (self._host_linker, self._module_linker):
            linker.define_instance(store, INTERNAL_MODULE, memory)
        host = self._host_linker.instantiate(store, self._host_functions)
        self._module_linker.define_instance(store, WASI, host)
        address = ctypes.addressof(disk.data_ptr(store).contents)
        guest = Guest(inputs, plan, memory=ledger, disk_address=address)
        self._dispatcher.active = guest
        return guest

    def instantiate(self, store: Store) -> Instance:
        return self._module_linker.instantiate(store, self._module)

    def close(self) -> None:
        """Deactivate the run before its memory is freed."""
        self._dispatcher.active = None


def _signature(func_type: FuncType) -> tuple[list[ValType], list[ValType]]:
    return func_type.params, func_type.results


@cache
def _host_code() -> bytes:
    """Compile ``host.wat`` to native code that every task engine can load."""
    # importlib.resources is slower to import.
    text = Path(__file__).with_name("host.wat").read_text()
    names: dict[str, object] = {**vars(errnos), **vars(disk_layout), **vars(clock)}
    wasm = bytes(wat2wasm(text.format_map(names | {"MAX_BUFFERS": MAX_BUFFERS})))
    return bytes(Module(Host(_STACK_BYTES).engine, wasm).serialize())
