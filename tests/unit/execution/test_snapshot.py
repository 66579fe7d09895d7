"""Modules that start from a snapshot of their memory."""

from wasmtime import Instance, Module, Store, wat2wasm

from zerostate.execution._wasmtime import snapshot

MODULE = """(module
  (type (func (param i32) (result i32)))
  (memory (export "memory") 1)
  (global (mut i32) (i32.const 0x5000))
  (table funcref (elem $save_stack))
  (data (i32.const 3000) "replaced")
  (func (export "_start") unreachable)
  (func $save_stack (type 0) (i32.store (local.get 0) (global.get 0)) (i32.const 0)))"""


def test_module_starts_with_snapshot_and_calls_below_its_frames():
    memory = bytearray(2 * snapshot.PAGE_BYTES)
    memory[100], memory[-1] = 1, 2
    calls = [snapshot.call(1, [0]), snapshot.call_pointer(0, 0, [4])]
    wasm = snapshot.with_snapshot(bytes(wat2wasm(MODULE)), bytes(memory), calls)
    store = Store()
    exports = Instance(store, Module(store.engine, wasm), []).exports(store)

    exports["_start"](store)

    memory[:8] = 2 * (0x5000 - snapshot.LIVE_STACK_BYTES).to_bytes(4, "little")
    assert exports["memory"].read(store) == memory
    assert len(wasm) < 1000


def test_initial_memory_can_be_edited():
    original = bytes(wat2wasm(MODULE))
    memory = snapshot.initial_memory(original)
    memory[3000:3002] = b"un"
    wasm = snapshot.with_memory(original, bytes(memory))
    store = Store()
    exports = Instance(store, Module(store.engine, wasm), []).exports(store)

    assert exports["memory"].read(store).strip(b"\0") == b"unplaced"
    assert exports["memory"].size(store) == 1
