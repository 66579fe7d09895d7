"""Calling conventions: WASI commands and byte functions."""

from collections.abc import Callable
from typing import Final

from wasmtime import Func, FuncType, Instance, Memory, Module, Store, ValType

from zerostate import errors
from zerostate.execution._wasmtime.engine import NotRunnableError
from zerostate.execution._wasmtime.errnos import WasiError
from zerostate.execution._wasmtime.guest import Guest

COMMAND: Final = "_start"
"""Entry point of a WASI command. Duplicated from `manifest`, which is slow to import."""

ALLOCATOR: Final = "alloc"
"""``alloc(size: i32) -> i32`` returns the address of a buffer for the input."""

INITIALIZE: Final = "_initialize"
"""The initialiser of a WASI reactor, which must be called first."""

_I32: Final = ValType.i32()
_I64: Final = ValType.i64()
_MASK_32: Final = 0xFFFF_FFFF
_BITS_32: Final = 32


def bind_entry(
    store: Store, instance: Instance, name: str, guest: Guest
) -> Callable[[], None]:
    """Return a callable that invokes the entry point and stores its output in `guest`.

    Raises:
        NotRunnableError: The module lacks an export that the entry point requires.
    """
    if name == COMMAND:
        function = _function(store, instance, name, [], [])
        return lambda: function(store)
    return _bind_byte_function(store, instance, name, guest)


def check_command(module: Module) -> None:
    """Raise `NotRunnableError` unless `module` exports `COMMAND` with the right signature."""
    export_type = {export.name: export.type for export in module.exports}.get(COMMAND)
    if not isinstance(export_type, FuncType):
        raise _not_exported(COMMAND)
    _check_signature(COMMAND, export_type, [], [])


def initialiser(store: Store, instance: Instance) -> Callable[[], None]:
    """Return a callable that runs the module's `INITIALIZE` export, if it has one.

    Raises:
        NotRunnableError: The export is not a function without parameters and results.
    """
    if INITIALIZE not in instance.exports(store):
        return lambda: None
    function = _function(store, instance, INITIALIZE, [], [])
    return lambda: function(store)


def _bind_byte_function(
    store: Store, instance: Instance, name: str, guest: Guest
) -> Callable[[], None]:
    if not isinstance(instance.exports(store).get("memory"), Memory):
        raise _module_error(
            f"exports no memory, which {name} needs for input and output"
        )
    allocate = _function(store, instance, ALLOCATOR, [_I32], [_I32])
    function = _function(store, instance, name, [_I32, _I32], [_I64])

    def call() -> None:
        data = bytes(guest.stdin)
        # A function that calls proc_exit has empty output.
        guest.result = b""
        address = int(allocate(store, len(data))) & _MASK_32
        try:
            guest.memory.write(address, data)
        except WasiError as exc:
            raise _module_error(
                f"{ALLOCATOR} returned an out-of-bounds address"
            ) from exc
        packed = int(function(store, address, len(data)))
        start, length = packed >> _BITS_32 & _MASK_32, packed & _MASK_32
        try:
            guest.memory.check(start, length)
            guest.disk.reserve(length)
            guest.result = guest.memory.read(start, length)
        except WasiError as exc:
            raise _module_error(
                f"{name} returned an out-of-bounds memory range"
            ) from exc

    return call


def _function(
    store: Store,
    instance: Instance,
    name: str,
    params: list[ValType],
    results: list[ValType],
) -> Func:
    export = instance.exports(store).get(name)
    if not isinstance(export, Func):
        raise _not_exported(name)
    _check_signature(name, export.type(store), params, results)
    return export


def _check_signature(
    name: str, signature: FuncType, params: list[ValType], results: list[ValType]
) -> None:
    if (signature.params, signature.results) != (params, results):
        raise _module_error(
            f"{name} must take ({_format_types(params)}) and return ({_format_types(results)})"
        )


def _not_exported(name: str) -> NotRunnableError:
    if name == COMMAND:
        hint = (
            "build a program that has a main function, or set a byte function as the"
            " entry_point in the manifest"
        )
    elif name == ALLOCATOR:
        hint = "byte functions need it to allocate their input buffer"
    else:
        hint = "check entry_point in the manifest"
    return _module_error(f"exports no function {name}; {hint}")


def _format_types(types: list[ValType]) -> str:
    return ", ".join(str(value_type) for value_type in types)


def _module_error(text: str) -> NotRunnableError:
    return NotRunnableError(errors.ModuleError.code, text)
