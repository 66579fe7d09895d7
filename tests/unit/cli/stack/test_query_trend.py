"""The trend of a statement in ``zerostate stack queries``."""

import pytest

from zerostate.cli.stack.queries import _details


@pytest.mark.parametrize(
    ("trend", "lines"),
    [
        ([0, 9, 0], ["trend: 3 ns per minute in the first half, 3 ns in the second"]),
        ([2, 8], ["trend: 2 ns per minute in the first half, 8 ns in the second"]),
        ([0, 0], []),
    ],
)
def test_halves_cover_every_step(trend, lines):
    query = {"totalNano": sum(trend), "trend": trend, "calls": 1, "errors": 0}
    query |= {"traceId": "ab" * 16, "spanId": "cd" * 8}
    query |= {"database": "shop", "endpoints": [], "endpointCount": 0, "locations": []}

    details = _details(query, sum(trend))

    assert [line for line in details if line.startswith("trend")] == lines
