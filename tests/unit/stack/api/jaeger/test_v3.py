"""Edge cases of the parameters of Jaeger's v3 API."""

import base64
import datetime as dt
from dataclasses import replace

import pytest

from kit.stack.spans import T0_NS, batch, of_service, span
from kit.stack.temp_store import query_client

_TRACE_ID = bytes.fromhex("fb" * 8 + "ff" * 8)
_RANGE = {
    f"query.startTime{bound}": dt.datetime.fromtimestamp(
        T0_NS // 10**9 + offset_s, dt.UTC
    ).isoformat()
    for bound, offset_s in (("Min", 30), ("Max", 90))
}


@pytest.fixture(scope="module")
def client():
    job = replace(span(1, 1, duration_ms=60_000), trace_id=_TRACE_ID)
    return query_client(batch(of_service("a", job)))


@pytest.mark.parametrize("path", ["v3/traces", "v3/trace-summaries", "zs/spans"])
@pytest.mark.parametrize(
    "params",
    [
        {"query.filter": "{}"},
        {"query.pagination.pageSize": "5"},
        {"query.servicename": "a"},
        {"query.pageToken": f"1-{1:032x}", "query.order": "longest"},
    ],
)
def test_search_rejects_parameter_that_it_does_not_apply(client, path, params):
    response = client.get(f"/api/{path}", params=_RANGE | params)

    assert response.status_code == 400
    assert next(iter(params)) in response.text


@pytest.mark.parametrize(("overlap", "count"), [("", 0), ("false", 0), ("true", 1)])
def test_search_includes_running_spans_only_with_overlap(client, overlap, count):
    params = _RANGE | {"query.overlap": overlap, "query.filter": ""}
    body = client.get("/api/v3/trace-summaries", params=params).json()

    assert len(body["summaries"]) == count


@pytest.mark.parametrize("padding", ["", "=="])
@pytest.mark.parametrize("encode", [base64.b64encode, base64.urlsafe_b64encode])
def test_trace_id_is_accepted_in_both_base64_alphabets(client, encode, padding):
    text = encode(_TRACE_ID).decode().rstrip("=") + padding

    assert client.get(f"/api/v3/traces/{text}").status_code == 200
