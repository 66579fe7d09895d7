"""Modules that allocate a second C stack on demand."""

import pytest
from wasmtime import Func, FuncType, Instance, Module, Store, Trap, wat2wasm

from zerostate.execution._wasmtime.call_graph import recursion_points
from zerostate.execution._wasmtime.overflow_stack import with_overflow_stack
from zerostate.execution._wasmtime.snapshot import PAGE_BYTES

# Each call keeps its argument in its frame while it calls the next.
MODULE = """(module
  (memory (export "memory") 2 {max_pages})
  (global (export "pointer") (mut i32) (i32.const 0x10000))
  (func (export "_start"))
  (func $sum (export "sum") (param $n i32) (result i32) (local $frame i32)
    (global.set 0 (local.tee $frame (i32.sub (global.get 0) (i32.const {frame}))))
    (i32.store (local.get $frame) (local.get $n))
    (if (result i32) (local.get $n)
      (then (call $sum (i32.sub (local.get $n) (i32.const 1))))
      (else (i32.const 0)))
    (i32.add (i32.load (local.get $frame)))
    (global.set 0 (i32.add (local.get $frame) (i32.const {frame})))))"""


def start(*, max_pages=100, frame_bytes=1024):
    original = bytes(wat2wasm(MODULE.format(max_pages=max_pages, frame=frame_bytes)))
    wasm = with_overflow_stack(original, 4 * PAGE_BYTES, PAGE_BYTES)
    store = Store()
    return store, Instance(store, Module(store.engine, wasm), []).exports(store)


@pytest.mark.parametrize(("depth", "pages"), [(10, 2), (250, 6)])
def test_second_stack_is_allocated_once_and_only_if_needed(depth, pages):
    store, exports = start()

    for _ in range(2):
        assert exports["sum"](store, depth) == sum(range(depth + 1))
        assert exports["pointer"].value(store) == PAGE_BYTES
    assert exports["memory"].size(store) == pages


def test_frame_that_exceeds_the_first_stack_is_put_on_the_second():
    store, exports = start(frame_bytes=PAGE_BYTES + 16)

    assert exports["sum"](store, 2) == 3


def test_recursion_with_small_frames_is_checked():
    store, exports = start(frame_bytes=32)

    assert exports["sum"](store, 3_000) == sum(range(3_001))


@pytest.mark.parametrize(
    ("codes", "points"),
    [
        pytest.param(["1002 1003", "1003", "1000"], set(), id="no cycle"),
        pytest.param(["1002", "1003", "1002"], {2}, id="mutual calls"),
        pytest.param(["1002", "110000 1001"], {2}, id="pointer"),
        pytest.param(["4111 280211 4311111111 0e011111"], set(), id="immediates"),
    ],
)
def test_every_cycle_of_calls_has_a_recursion_point(codes, points):
    assert recursion_points(dict(enumerate(map(bytes.fromhex, codes), 1))) == points


def test_first_stack_is_used_up_if_memory_cannot_grow():
    store, exports = start(max_pages=2)

    assert exports["sum"](store, 63) == sum(range(64))
    with pytest.raises(Trap, match="out of bounds"):
        exports["sum"](store, 64)
    assert not any(exports["memory"].read(store, PAGE_BYTES))


def test_large_frame_without_recursion_is_checked_in_a_module_with_imports():
    text = """(module
      (import "host" "unused" (func))
      (memory 2)
      (global (mut i32) (i32.const 0x10000))
      (func (export "_start"))
      (func (export "frame") (result i32) (i32.sub (global.get 0) (i32.const 0x9000))))"""
    wasm = with_overflow_stack(bytes(wat2wasm(text)), 4 * PAGE_BYTES, PAGE_BYTES)
    store = Store()
    unused = Func(store, FuncType([], []), lambda: None)
    exports = Instance(store, Module(store.engine, wasm), [unused]).exports(store)

    assert exports["frame"](store) == 6 * PAGE_BYTES - 0x9000
