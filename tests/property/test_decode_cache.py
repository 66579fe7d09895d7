"""Cached columns round-trip and are reused instead of decoding the request again."""

from dataclasses import fields

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from kit.stack.otlp_bytes import canonical
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.columns import Columns
from zerostate.stack.otlp.decode_cache import (
    PredecodedRequest,
    pack_columns,
    unpack_columns,
)


@given(st.lists(canonical, min_size=1, max_size=3))
def test_packed_columns_round_trip(bodies: list[bytes]) -> None:
    columns, _ = decode_requests(bodies)
    for part in columns:
        body = part.data[: part.zeros].tobytes()
        unpacked = unpack_columns(pack_columns(part), body)
        for field in fields(Columns):
            before, after = getattr(part, field.name), getattr(unpacked, field.name)
            assert np.array_equal(before, after), field.name


@given(canonical, canonical)
def test_predecoded_request_is_not_decoded_again(first: bytes, second: bytes) -> None:
    [*cached], _ = decode_requests([first])
    if cached:
        read = PredecodedRequest.of(b"its bytes do not matter", cached[0])
        columns, outcomes = decode_requests([second, read, second])
        assert any(part is cached[0] for part in columns)
        assert outcomes[1] == (len(cached[0]), 0, "")
        assert outcomes[0] == outcomes[2] == decode_requests([second])[1][0]
