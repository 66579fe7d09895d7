"""Merging of adjacent data segments to speed up compilation.

Go omits every run of more than a few zeros, so even its smallest programs have 30,000
segments, and wasmtime takes 0.5 ms to compile each.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from operator import itemgetter
from typing import Final, NamedTuple

from wasmtime import Engine, Module, WasmtimeError

from zerostate.execution._wasmtime.sections import (
    LEB128_CONTINUE,
    LEB128_MASK,
    PREAMBLE,
    decode_uleb128,
    encode_uleb128,
    section,
    sections,
)

MAX_GAP_BYTES: Final = 64
"""Maximum gap between merged segments; Go's gaps are 17 to 53 bytes."""

MERGE_THRESHOLD: Final = 100
"""Modules with at most this many segments, which compile in under 0.1 s, are not rewritten."""

_DATA: Final = 11
_DATA_COUNT: Final = 12
_ACTIVE: Final = b"\x00\x41"
"""Prefix of an active segment for memory 0 with an ``i32.const`` offset."""

_END: Final = 0x0B
_SIGN: Final = 0x40


class Segment(NamedTuple):
    start: int
    data: bytes


def merge_segments(
    engine: Engine, wasm: bytes, *, threshold: int = MERGE_THRESHOLD
) -> bytes:
    """Return a module equivalent to the valid module `wasm` that compiles faster.

    Only the fuel used to initialise memory differs. `wasm` is returned unchanged if it
    has at most `threshold` segments, a segment's offset is not constant, or an instruction
    refers to a segment.
    """
    parsed = list(sections(wasm))
    segments = next(
        (parse_segments(part.body) for part in parsed if part.kind == _DATA), []
    )
    if len(segments) <= threshold:
        return wasm
    runs = _runs(segments)
    filled_bytes = sum(end - start for start, end in runs)
    if len(runs) == len(segments) or filled_bytes > 2 * len(wasm):
        return wasm
    merged = bytearray(PREAMBLE)
    for part in parsed:
        if part.kind == _DATA:
            merged += data_section(_merge(runs, segments))
        elif part.kind != _DATA_COUNT:
            merged += part.raw
    try:
        # Without a data count section, any reference to a segment fails validation.
        Module.validate(engine, merged)
    except WasmtimeError:
        return wasm
    return bytes(merged)


def parse_segments(body: bytes) -> list[Segment]:
    """Parse the segments, or return [] unless all are active with constant offsets."""
    count, offset = decode_uleb128(body, 0)
    segments = []
    for _ in range(count):
        start, after = _address(body, offset + len(_ACTIVE))
        if body[offset : offset + len(_ACTIVE)] != _ACTIVE or body[after] != _END:
            return []
        length, data_offset = decode_uleb128(body, after + 1)
        offset = data_offset + length
        segments.append(Segment(start, body[data_offset:offset]))
    return segments


def _runs(segments: list[Segment]) -> list[tuple[int, int]]:
    """Return the address ranges that the segments cover, merged across small gaps."""
    runs: list[tuple[int, int]] = []
    for start, data in sorted(segments, key=itemgetter(0)):
        end = start + len(data)
        if runs and start <= runs[-1][1] + MAX_GAP_BYTES:
            runs[-1] = runs[-1][0], max(runs[-1][1], end)
        else:
            runs.append((start, end))
    return runs


def _merge(runs: list[tuple[int, int]], segments: list[Segment]) -> Iterator[Segment]:
    starts = [start for start, _ in runs]
    contents = [bytearray(end - start) for start, end in runs]
    # Apply in the original order, so that the later of two overlapping segments wins.
    for start, data in segments:
        run = bisect_right(starts, start) - 1
        offset = start - starts[run]
        contents[run][offset : offset + len(data)] = data
    return map(Segment, starts, map(bytes, contents))


def data_section(segments: Iterable[Segment]) -> bytes:
    entries = [
        b"".join(
            (
                _ACTIVE,
                encode_address(start),
                bytes((_END,)),
                encode_uleb128(len(data)),
                data,
            )
        )
        for start, data in segments
    ]
    body = encode_uleb128(len(entries)) + b"".join(entries)
    return section(_DATA, body)


def _address(data: bytes, offset: int) -> tuple[int, int]:
    """Decode the signed operand of an ``i32.const`` as an address."""
    number, after = decode_uleb128(data, offset)
    if data[after - 1] & _SIGN:
        number -= 1 << 7 * (after - offset)
    return number % (1 << 32), after


def encode_address(address: int) -> bytes:
    """Encode `address` as a five-byte ``i32.const`` operand."""
    signed = address - (address >> 31 << 32)
    groups = [signed >> shift & LEB128_MASK for shift in range(0, 35, 7)]
    return bytes([*(group | LEB128_CONTINUE for group in groups[:-1]), groups[-1]])
