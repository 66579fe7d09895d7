"""The newest traces of decoded segments equal those of a plain grouping."""

import pyarrow as pa
from hypothesis import given
from hypothesis import strategies as st

from zerostate.stack.store.segments.read.newest_traces import SimpleFilter

# Ids that differ in either half, and whose hashes collide.
_IDS = [
    bytes([a, *[0] * 7, b, *[0] * 6, c])
    for a in (1, 200)
    for b in (0, 200)
    for c in (1, 2, 3)
]
_STARTS = st.integers(0, 30) | st.just(2**64 - 1)
_SPANS = st.lists(st.tuples(st.sampled_from(_IDS), _STARTS), min_size=1, max_size=20)


@given(
    st.lists(_SPANS, min_size=1, max_size=3),
    st.integers(1, 20),
    st.integers(1, 4),
    _STARTS,
)
def test_newest_orders_traces_by_their_earliest_match(parts, copies, limit, first_ns):
    schema = pa.schema({"trace_id": pa.binary(16), "start_ns": pa.uint64()})
    tables = {
        number: pa.table(list(zip(*spans * copies, strict=True)), schema=schema)
        for number, spans in enumerate(parts)
    }
    matches = sorted(span for spans in parts for span in spans if span[1] >= first_ns)
    earliest = dict(reversed(matches))

    found = SimpleFilter(first_ns, 2**64 - 1, (), False, ()).newest(tables, limit)

    assert found == sorted(earliest.items(), key=lambda t: (-t[1], t[0]))[:limit]
