"""Frame removal and inlining preserve a function's results."""

import pytest
from wasmtime import Func, FuncType, Instance, Module, Store, wat2wasm

from zerostate.execution._wasmtime.optimiser import optimise

MODULE = """(module
  (import "host" "unused" (func))
  (memory (export "memory") 1)
  (global (mut i32) (i32.const 64))
  (table funcref (elem $early))
  (func $read (param i32) (result i32) (i32.load offset=8 (local.get 0)))
  (func $subtract (param i32 i32) (result i32) (local $sum i32)
    (local.tee $sum (i32.add (local.get $sum) (i32.sub (local.get 0) (local.get 1))))
    (br_table 0 0 (local.get 0)))
  (func $early (result i32) (return (i32.const 5)))
  (func (export "run") (param i32) (result i32) (local $frame i32)
    (global.set 0 (local.tee $frame (i32.sub (global.get 0) (i32.const 16))))
    (i32.store offset=8 (local.get $frame) (local.get 0))
    (i32.store offset=12 (local.get $frame) {value})
    (i32.add (i32.load offset=12 (local.get $frame)) (i32.const 1))
    (global.set 0 (i32.add (local.get $frame) (i32.const 16)))))"""

SLOT = "(i32.load offset=8 (local.get $frame))"


def results_and_memory(wasm):
    store = Store()
    imports = [Func(store, FuncType([], []), print)]
    exports = Instance(store, Module(store.engine, wasm), imports).exports(store)
    return [exports["run"](store, n) for n in (0, 1, 1000)], exports["memory"].read(
        store
    )


@pytest.mark.parametrize(
    ("value", "needs_frame"),
    [
        (f"(if (result i32) {SLOT} (then {SLOT}) (else (call $early)))", False),
        (f"(call $subtract (call $subtract {SLOT} (i32.const 7)) {SLOT})", False),
        ("(i32.trunc_f64_s (f64.const 32.5))", False),
        ("(call_indirect (result i32) (i32.const 0))", False),
        ("(call $read (local.get $frame))", True),
        ("(local.get $frame)", True),
        ("(i32.load8_u offset=8 (local.get $frame))", True),
        ("(i32.load offset=6 (local.get $frame))", True),
        (f"(local.set $frame (i32.const 128)) {SLOT}", True),
    ],
)
def test_optimise_removes_only_frames_of_plain_variables(value, needs_frame):
    wasm = bytes(wat2wasm(MODULE.format(value=value)))

    results, memory = results_and_memory(optimise(wasm))

    assert results == results_and_memory(wasm)[0]
    assert any(memory) == needs_frame
