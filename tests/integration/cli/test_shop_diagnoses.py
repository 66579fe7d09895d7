"""The first sentence of each diagnosis on the recording of ``examples/shop``."""

import asyncio
import time
from collections import Counter
from functools import partial

import pytest

from kit.stack.cli_client import store_client
from kit.stack.shop import shop_store
from zerostate.cli.mcp.server import TraceTools
from zerostate.cli.stack.comparison import compare, table
from zerostate.cli.trace.findings import critical_path_lines
from zerostate.stack.api.jaeger.adjusters import timed
from zerostate.stack.error_groups import addresses
from zerostate.stack.store import TraceQuery
from zerostate.stack.traceql import parse
from zerostate.trace_analysis.reading.timed_spans import parents_first
from zerostate.trace_analysis.timing.clock_skew import clock_offsets

_PAYMENTS = 'resource.service.name = "payments"'
_ORDERS = 'resource.service.name = "orders"'
_CRASH = "in 36, payments did not respond to orders and may have crashed; in 18,"


@pytest.fixture(scope="module")
def store():
    with shop_store(time.time_ns() - 10**9) as opened:
        yield opened


@pytest.fixture(autouse=True)
def patient_address_resolution(monkeypatch):
    """Keep a busy machine from making a diagnosis name an address instead of a service."""
    monkeypatch.setattr(addresses, "_TIMEOUT_S", 60)


def _query(store, request):
    async def run():
        async with store_client(store) as client:
            return await request(client)

    return asyncio.run(run())


@pytest.mark.parametrize(
    ("trace_id", "expected"),
    [
        (
            "aea4ba82",
            "Error origin in payments: POST /charge \N{EN DASH} java.lang.NullP",
        ),
        (
            "78509ca9",
            "payments may have crashed during a call from orders: POST /refund",
        ),
        ("89a479ba", "No response from payments to orders: POST /charge"),
    ],
)
def test_failed_trace_leads_with_its_cause(store, trace_id, expected):
    tools = TraceTools(partial(store_client, store))

    assert asyncio.run(tools.show_trace(trace_id)).startswith(expected)


@pytest.mark.parametrize(
    ("trace_id", "expected"),
    [
        ("15c1bf95", "97% in payments: GET 127.0.0.1:41097/authorize."),
        ("f2fb178b", "98% in orders: GET /products/{pid}"),
    ],
)
def test_slow_trace_leads_with_its_critical_path(store, trace_id, expected):
    [line] = critical_path_lines(_query(store, lambda client: client.trace(trace_id)))

    assert line.startswith(f"Critical path: {expected}")


@pytest.mark.slow
def test_every_failed_request_is_attributed_to_payments(store):
    failed = parse(
        '{ resource.service.name = "storefront" && kind = server && status = error }'
    )

    async def origins(client):
        page = await store.reader.find_spans(TraceQuery(traceql=failed.root, limit=100))
        paths = (
            f"/api/zs/traces/{row.span.trace_id.hex()}/error-origin"
            for row in page.spans
        )
        return [(await client.request(path))["origin"] for path in paths]

    assert Counter(origin["headline"] for origin in _query(store, origins)) == {
        "Error origin in payments": 18,
        "No response from payments to orders": 35,
        "payments may have crashed during a call from orders": 1,
    }


@pytest.mark.slow
@pytest.mark.alone  # a comparison must finish within the timeout of its queries
@pytest.mark.parametrize(
    ("selection", "others", "expected"),
    [
        ("{ duration > 1s }", "", "x-customer = globex,"),
        ("{ status = error }", "", "payments did not respond to orders"),
        (f"{{ {_ORDERS} && status = error }}", "", _CRASH),
        (f"{{ {_ORDERS} }}", "", _CRASH),
        (f"{{ {_PAYMENTS} }}", "", "(POST /charge: java.lang.NullPointerException)"),
        (f"{{ {_PAYMENTS} && duration > 1s }}", "", "x-customer = globex,"),
        (f"{{ status = error && {_PAYMENTS} }}", "", "giftcard, compared with 0.0%"),
        (f"{{ {_ORDERS} && duration > 1s }}", "", "x_customer = globex,"),
        (
            '{ name = "GET /products/{pid}" && duration > 100ms }',
            "",
            "service.version = 1.5.0, compared with 0.0%",
        ),
        (
            f'{{ {_ORDERS} && resource.service.version = "1.5.0" }}',
            "",
            "GET /products/{pid} in orders is slower",
        ),
        (
            '{ resource.service.version = "1.5.0" }',
            '{ resource.service.version = "1.4.2" }',
            "GET /products/{pid} in orders is slower: median 9.67 ms → 188 ms; its median self",
        ),
    ],
)
def test_first_line_of_a_comparison_names_the_cause(store, selection, others, expected):
    request = partial(
        compare, selection=selection, others=others, since_s=3600, ago_s=0
    )

    assert expected in next(table(_query(store, request), ("", "")))


def test_scope_without_other_spans_is_widened_to_the_service(store):
    selection = (
        f'{{ {_PAYMENTS} && span.url.query = "sku=giftcard" && status = error }}'
    )
    request = partial(compare, selection=selection, others="", since_s=3600, ago_s=0)
    result = _query(store, request)

    assert result["selection"]["spans"] == 18
    assert 0 < result["baseline"]["spans"] <= 409 - 18


def test_self_time_excludes_children(store):
    spans = '{ name = "GET /products/{pid}" && resource.service.version = "1.5.0" }'
    params = {"q": spans, "since": "1h"}
    body = _query(store, lambda client: client.request("/api/zs/self-time", params))

    assert 180_000 < body["mean"] < 190_000


def test_no_trace_has_clock_skew(store):
    traces = asyncio.run(store.reader.find_traces(TraceQuery(limit=2000)))

    assert sum(len(trace.spans) for trace in traces) == 10_470
    for trace in traces:
        spans = list(map(timed, trace.spans))
        assert not any(clock_offsets(spans, parents_first(spans)).values())
