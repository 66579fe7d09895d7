"""_wasmtime.segments: a module with merged data segments fills its memory alike."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from wasmtime import Engine, Instance, Module, Store, Trap, wat2wasm

from zerostate.execution._wasmtime.segments import merge_segments

PAGE_BYTES = 64 << 10
USES_A_SEGMENT = "(func (memory.init 0 (i32.const 5) (i32.const 0) (i32.const 1)))"

addresses = st.one_of(
    st.integers(0, 400),
    st.integers(PAGE_BYTES - 200, PAGE_BYTES + 2),
    st.just(2**32 - 1),
)
segments = st.lists(
    st.tuples(addresses, st.binary(max_size=40)), min_size=1, max_size=12
)


@pytest.fixture(scope="module")
def engine():
    return Engine()


def module_of(placed, *, extra=""):
    data = "".join(
        f'(data (i32.const {start}) "{escaped(content)}")' for start, content in placed
    )
    return bytes(wat2wasm(f'(module (memory (export "memory") 1) {data} {extra})'))


def escaped(content):
    return "".join(f"\\{byte:02x}" for byte in content)


def ending_of(engine, wasm):
    """Return the memory of a new instance, or how it trapped."""
    store = Store(engine)
    try:
        exports = Instance(store, Module(engine, wasm), []).exports(store)
    except Trap as trap:
        return trap.trap_code
    return bytes(exports["memory"].read(store))


@given(segments)
@example([(0, b"abc"), (2, b"xyz"), (1, b"-")])
@example([(100, b"abc"), (10, b"x"), (150, b"z")])
@example([(PAGE_BYTES - 4, b"abc"), (PAGE_BYTES + 1, b"")])
def test_a_module_with_merged_segments_begins_alike(engine, placed):
    wasm = module_of(placed)

    merged = merge_segments(engine, wasm, few=0)

    assert ending_of(engine, merged) == ending_of(engine, wasm)


@given(segments, st.sampled_from([USES_A_SEGMENT, '(data "passive")']))
def test_a_module_that_uses_its_segments_is_left_alone(engine, placed, extra):
    wasm = module_of(placed, extra=extra)

    assert merge_segments(engine, wasm, few=0) is wasm
