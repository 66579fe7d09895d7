"""Compiled modules have no reference cycles."""

import weakref

from wasmtime import wat2wasm

from zerostate.execution._wasmtime.engine import CompiledModule, compile_module

STACK_BYTES = 64 << 10


def test_compiled_module_is_freed_with_last_reference():
    code = compile_module(
        bytes(wat2wasm('(module (func (export "_start")))')), stack_bytes=STACK_BYTES
    )
    compiled = CompiledModule(code, stack_bytes=STACK_BYTES)
    links = weakref.ref(compiled.links)
    del compiled
    assert links() is None
