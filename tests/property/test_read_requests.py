"""Columns that were packed are those that a new look at the request finds."""

from dataclasses import fields

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from kit.stack.otlp_bytes import usual
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.columns import Columns
from zerostate.stack.otlp.decode_cache import (
    ReadRequest,
    pack_columns,
    unpack_columns,
)


@given(st.lists(usual, min_size=1, max_size=3))
def test_packed_columns_stay_the_same(bodies: list[bytes]) -> None:
    columns, _ = decode_requests(bodies)
    for one in columns:
        body = one.data[: one.zeros].tobytes()
        found = unpack_columns(pack_columns(one), body)
        for field in fields(Columns):
            before, after = getattr(one, field.name), getattr(found, field.name)
            assert np.array_equal(before, after), field.name


@given(usual, usual)
def test_a_request_that_was_read_is_not_read_again(first: bytes, second: bytes) -> None:
    [*known], _ = decode_requests([first])
    if known:
        read = ReadRequest.of(b"its bytes do not matter", known[0])
        columns, outcomes = decode_requests([second, read, second])
        assert any(one is known[0] for one in columns)
        assert outcomes[1] == (len(known[0]), 0, "")
        assert outcomes[0] == outcomes[2] == decode_requests([second])[1][0]
