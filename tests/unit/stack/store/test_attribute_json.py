import pytest

from zerostate.stack.otlp import ValueMap
from zerostate.stack.store.model.json_text import (
    attributes_from_text,
    attributes_text,
)


@pytest.mark.parametrize(
    "attributes",
    [
        (),
        (("b", 1), ("a", 1.0), ("c", True), ("d", "é\n"), ("e", -0.0), ("f", 1e300)),
        (("min", -(2**63)), ("max", 2**63 - 1), ("small", 5e-324)),
        (("repeated", 1), ("repeated", 2)),
        (("$bytes", "text"),),
        (("json", '{"a":1}'), ("empty", None)),
        (("map", ValueMap(())), ("list", ()), ("bytes", b"\x00")),
    ],
)
def test_attributes_round_trip_with_their_types_and_order(attributes):
    assert repr(attributes_from_text(attributes_text(attributes))) == repr(attributes)
