"""Conditions for merging data segments."""

import pytest
from wasmtime import Engine, wat2wasm

from zerostate.execution._wasmtime.segments import (
    MAX_GAP_BYTES,
    MERGE_THRESHOLD,
    merge_segments,
)


@pytest.fixture(scope="module")
def engine():
    return Engine()


def module_of(count, *, every_bytes=5, place="i32.const {}", extra=""):
    data = "".join(
        f'(data ({place.format(number * every_bytes)}) "a")' for number in range(count)
    )
    return bytes(wat2wasm(f"(module {extra} (memory 1) {data})"))


def test_adjacent_segments_are_merged(engine):
    wasm = module_of(MERGE_THRESHOLD + 1)

    merged = merge_segments(engine, wasm)

    assert merged.count(b"a\0\0\0\0") == MERGE_THRESHOLD
    assert len(merged) < len(wasm)


@pytest.mark.parametrize(
    "wasm",
    [
        module_of(MERGE_THRESHOLD),
        module_of(MERGE_THRESHOLD + 1, every_bytes=MAX_GAP_BYTES + 1),
        module_of(MERGE_THRESHOLD + 1, every_bytes=MAX_GAP_BYTES + 2),
        module_of(
            MERGE_THRESHOLD + 1,
            place="global.get $place",
            extra='(import "env" "place" (global $place i32))',
        ),
        module_of(MERGE_THRESHOLD + 1, extra="(func (data.drop 0))"),
        bytes(wat2wasm("(module)")),
    ],
    ids=["few", "mostly gaps", "far apart", "variable offset", "referenced", "none"],
)
def test_unmergeable_module_is_unchanged(engine, wasm):
    assert merge_segments(engine, wasm) is wasm
