"""Merging the data segments of a WebAssembly module preserves its initial memory."""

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


def module_of(data_segments, *, extra=""):
    data = "".join(
        f'(data (i32.const {start}) "{escaped(content)}")'
        for start, content in data_segments
    )
    return bytes(wat2wasm(f'(module (memory (export "memory") 1) {data} {extra})'))


def escaped(content):
    return "".join(f"\\{byte:02x}" for byte in content)


def instantiate(engine, wasm):
    """Return the memory of a new instance, or its trap code."""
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
def test_merging_preserves_initial_memory(engine, data_segments):
    wasm = module_of(data_segments)

    merged = merge_segments(engine, wasm, threshold=0)

    assert instantiate(engine, merged) == instantiate(engine, wasm)


@given(segments, st.sampled_from([USES_A_SEGMENT, '(data "passive")']))
def test_module_with_passive_or_referenced_segments_is_unchanged(
    engine, data_segments, extra
):
    wasm = module_of(data_segments, extra=extra)

    assert merge_segments(engine, wasm, threshold=0) is wasm
