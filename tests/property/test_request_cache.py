"""The cache of recent requests agrees with a list of them."""

from unittest.mock import patch

from hypothesis import given
from hypothesis import strategies as st

from zerostate.stack.store.model.records import Accepted
from zerostate.stack.store.writing import request_dedup
from zerostate.stack.store.writing.request_dedup import RequestCache

_BODIES = [bytes([number]) for number in range(12)]
_outcomes = st.sampled_from([Accepted(1), Accepted(7), Accepted(1, 2, "invalid ids")])
_requests = st.lists(st.tuples(st.sampled_from(_BODIES), _outcomes), min_size=20)


@given(_requests, st.integers(1, 15), st.integers(1, 5))
def test_the_newest_requests_are_found(requests, max_size, batch_size):
    cache = RequestCache(max_size)
    with patch.object(request_dedup, "_BATCH_REQUESTS", batch_size):
        for count, (body, accepted) in enumerate(requests, start=1):
            cache.add(body, accepted)

            expected = dict(requests[:count][-max_size:])
            assert list(map(cache.find, _BODIES)) == list(map(expected.get, _BODIES))
            assert len(cache._hashes) <= max_size + batch_size
