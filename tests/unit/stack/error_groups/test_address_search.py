"""The search for the service at an address continues where the previous one ended."""

import asyncio
from unittest.mock import AsyncMock, Mock

from zerostate.stack.error_groups.addresses import AddressResolver
from zerostate.units import NS_PER_S

_CALL = {"server.address": "stock.internal", "server.port": 80}
_ADDRESS = "stock.internal:80"


def _page(*services, is_partial=False):
    spans = [Mock(origin=Mock(service_name=each)) for each in services]
    return Mock(spans=spans, is_partial=is_partial)


def _resolve(times_s, *pages):
    """Return the name for a call at each time, and the range of each search in seconds."""
    find_spans = AsyncMock(side_effect=pages)
    resolver = AddressResolver(Mock(find_spans=find_spans))
    names = [asyncio.run(resolver.resolve(_CALL, at * NS_PER_S)) for at in times_s]
    queries = (each.args[0] for each in find_spans.call_args_list)
    return names, [
        (e.start_min_ns // NS_PER_S, e.start_max_ns // NS_PER_S) for e in queries
    ]


def test_search_overlaps_only_the_end_of_the_previous_one():
    names, ranges_s = _resolve([5_000, 5_020, 5_100], _page(), _page())

    assert names == [_ADDRESS] * 3
    assert ranges_s == [(1_400, 5_000), (4_970, 5_100)]


def test_service_is_kept_until_another_responds_or_an_hour_passes():
    pages = _page("stock"), _page(), _page("cart"), _page()

    names, _ = _resolve([5_000, 5_100, 5_200, 9_000], *pages)

    assert names == ["stock", "stock", "cart", _ADDRESS]


def test_search_that_timed_out_is_retried_after_five_minutes():
    names, _ = _resolve([5_000, 5_290, 5_310], _page(is_partial=True), _page("stock"))

    assert names == [_ADDRESS, _ADDRESS, "stock"]
