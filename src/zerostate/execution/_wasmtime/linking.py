"""Gives a module what it imports: WASI preview 1, without the world and without chance.

The functions that programs call most are WebAssembly themselves (``host.wat``); what
remains is Python. Both work on memories that are made before the module: its own one,
which it imports for that (`zerostate.execution._wasmtime.imported_memory`), and the
disk.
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
from zerostate.execution._wasmtime.errnos import RefusedError
from zerostate.execution._wasmtime.format_detection import advice
from zerostate.execution._wasmtime.guest import Given, Guest
from zerostate.execution._wasmtime.host import Host
from zerostate.execution._wasmtime.imported_memory import OURS, memory_module
from zerostate.execution._wasmtime.memory import MemoryLedger

WASI: Final = "wasi_snapshot_preview1"
"""The one import module that a task may name."""

MAX_BUFFERS: Final = 1024
"""Most buffers in one read or write (POSIX ``IOV_MAX`` on Linux)."""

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
"""Parameters of each function in Python, i32 as ``i`` and i64 as ``I``. All return an
errno, apart from ``proc_exit``, which returns nothing."""

_STACK_BYTES: Final = 64 << 10
"""Stack of an engine that only compiles."""

_MASKS: Final = {"i": 2**32 - 1, "I": 2**64 - 1}
_TYPES: Final = {"i": ValType.i32(), "I": ValType.i64()}


@final
class UnderWay:
    """The run that is under way, for the functions that its module calls.

    wasmtime keeps these functions until their linker is deleted. So they must not refer to
    the linker: neither would ever be freed.

    Attributes:
        given: The run; None if there is none.
    """

    def __init__(self) -> None:
        """Begin with none."""
        self.given: Guest | None = None

    @property
    def guest(self) -> Guest:
        """The run.

        Raises:
            RuntimeError: None is under way.
        """
        if self.given is None:
            raise RuntimeError("no run is under way")
        return self.given

    def make_room(self, file: int, end: int) -> None:
        """See `Disk.make_room`."""
        self.guest.disk.make_room(file & _MASKS["i"], end & _MASKS["I"])

    def function(self, name: str, signature: str) -> Callable[..., int]:
        """Return what a module calls by a name of `SIGNATURES`."""
        masks = [_MASKS[one] for one in signature]

        def host_function(*arguments: int) -> int:
            self.guest.memory.check_there()
            function = getattr(self._owner(name), name)
            try:
                result: int = function(*map(int.__and__, arguments, masks))
            except RefusedError as exc:
                return exc.errno
            return result

        return host_function

    def _owner(self, name: str) -> object:
        if name.startswith("fd_"):
            return self.guest.files
        return self.guest.paths if name.startswith("path_") else self.guest


@final
class Links:
    """A module with what it imports; for one run after another.

    Args:
        host: The module's engine.
        module: From `zerostate.execution._wasmtime.engine.compile_module`.
    """

    def __init__(self, host: Host, module: Module) -> None:
        engine = host.engine
        self._memories: Final = host.memories
        self._module: Final = module
        self._run: Final = UnderWay()
        self._is_checked = False
        self._host_functions: Final = Module.deserialize(engine, _host_code())
        self._for_host: Final = Linker(engine)
        self._for_host.allow_shadowing = True
        self._for_host.define_func(
            OURS,
            "make_room",
            FuncType([_TYPES["i"], _TYPES["I"]], []),
            self._run.make_room,
        )
        self._for_module: Final = Linker(engine)
        self._for_module.allow_shadowing = True
        self._types: Final = {
            one.name: one.type
            for one in self._host_functions.exports
            if isinstance(one.type, FuncType)
        }
        for name, signature in SIGNATURES.items():
            results = [] if name == "proc_exit" else [_TYPES["i"]]
            self._types[name] = FuncType([_TYPES[one] for one in signature], results)
            self._for_module.define_func(
                WASI, name, self._types[name], self._run.function(name, signature)
            )
        limits = next(
            (
                one.type.limits
                for one in module.imports
                if isinstance(one.type, MemoryType)
            ),
            Limits(0, 0),
        )
        self._memory: Final = Module(engine, memory_module(limits.min, limits.max))

    @property
    def guest(self) -> Guest:
        """The run that is under way.

        Raises:
            RuntimeError: None is.
        """
        return self._run.guest

    def check(self) -> None:
        """Check that the module imports only what there is.

        Raises:
            WasmtimeError: It imports something else.
        """
        if self._is_checked:
            return
        for one in self._module.imports:
            if one.module == OURS and isinstance(one.type, MemoryType):
                continue
            known = self._types.get(one.name or "") if one.module == WASI else None
            if known is None:
                raise WasmtimeError(
                    f"unknown import `{one.module}::{one.name}`:"
                    f" {advice(one.module, one.name or '')}"
                )
            if not isinstance(one.type, FuncType) or _shape(one.type) != _shape(known):
                raise WasmtimeError(
                    f"incompatible import: `{one.module}::{one.name}` has another type"
                )
        self._is_checked = True

    def open(
        self, store: Store, given: Given, ledger: MemoryLedger, *, output_bytes: int
    ) -> Guest:
        """Make the memories of a run, and let it be the one under way.

        Raises:
            BundleError: The input should be a bundle, and is none.
            WasmtimeError: The module wants more memory than `ledger` allows.
        """
        plan = given.plan(output_bytes)
        disk = Memory(store, MemoryType(Limits(plan.pages, plan.pages)))
        self._for_host.define(store, OURS, "disk", disk)
        self._memories.charge(ledger)
        memory = self._for_host.instantiate(store, self._memory)
        for linker in (self._for_host, self._for_module):
            linker.define_instance(store, OURS, memory)
        host = self._for_host.instantiate(store, self._host_functions)
        self._for_module.define_instance(store, WASI, host)
        address = ctypes.addressof(disk.data_ptr(store).contents)
        guest = Guest(given, plan, memory=ledger, disk_address=address)
        self._run.given = guest
        return guest

    def instantiate(self, store: Store) -> Instance:
        """Return the module, after its start function has run."""
        return self._for_module.instantiate(store, self._module)

    def close(self) -> None:
        """Forget the run, whose memory is freed next."""
        self._run.given = None


def _shape(one: FuncType) -> tuple[list[ValType], list[ValType]]:
    return one.params, one.results


@cache
def _host_code() -> bytes:
    """Return ``host.wat`` as native code, which any engine of ours can load."""
    # Loading importlib.resources takes longer.
    text = Path(__file__).with_name("host.wat").read_text()
    names: dict[str, object] = {**vars(errnos), **vars(disk_layout), **vars(clock)}
    wasm = bytes(wat2wasm(text.format_map(names | {"MAX_BUFFERS": MAX_BUFFERS})))
    return bytes(Module(Host(_STACK_BYTES).engine, wasm).serialize())
