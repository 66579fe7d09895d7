import json

import pytest

from kit.stack.client import AppClient
from zerostate.stack.collector import Ingest, Ledger, otlp_http_app

SPAN = {
    "traceId": "01" * 8,
    "id": "02" * 8,
    "kind": "CLIENT",
    "name": "get",
    "timestamp": 5,
    "duration": 7,
    "localEndpoint": {"serviceName": "cart", "ipv4": "10.0.0.1"},
    "tags": {"n": "1"},
}
LIST_OF_SPANS = bytes.fromhex(
    "0a3c 0a08 0101010101010101 1a08 0202020202020202 2001 2a03 676574"
    "31 0500000000000000 3807 420c 0a04 63617274 1204 0a000001 5a06 0a016e 120131"
)


class Writer:
    def __init__(self):
        self.groups = []

    async def write(self, batch):
        self.groups += batch.resource_spans


def post(body, content_type="application/json", origin=None, **options):
    writer = Writer()
    client = AppClient(otlp_http_app(Ingest(writer, Ledger()), **options))
    headers = {"content-type": content_type} | ({"origin": origin} if origin else {})
    response = client.post("/api/v2/spans", content=body, headers=headers)
    return response.status_code, writer.groups


def test_json_and_protobuf_store_the_same_span() -> None:
    status, [group] = post(json.dumps([SPAN]))
    [span] = group.scope_spans[0].spans
    assert (status, span.name, span.end_ns) == (202, "get", 12_000)
    assert post(LIST_OF_SPANS, "application/x-protobuf") == (202, [group])


def test_tags_may_be_numbers_and_take_precedence_over_endpoints() -> None:
    tags = {"peer.service": "db", "n": 1, "ok": True}
    span = SPAN | {"tags": tags, "remoteEndpoint": {"serviceName": "other"}}
    _, [group] = post(json.dumps([span]))
    assert group.scope_spans[0].spans[0].attributes == (
        ("peer.service", "db"),
        ("n", "1"),
        ("ok", "true"),
        ("network.local.address", "10.0.0.1"),
    )


def test_parse_string_tags_converts_numbers() -> None:
    _, [group] = post(json.dumps([SPAN]), parses_zipkin_tags=True)
    assert dict(group.scope_spans[0].spans[0].attributes)["n"] == 1


@pytest.mark.parametrize("content_type", ["application/json", "application/x-protobuf"])
@pytest.mark.parametrize("body", ["{}", "[", '[{"id": "1"}]'])
def test_malformed_request_is_rejected(body, content_type) -> None:
    assert post(body, content_type) == (400, [])


@pytest.mark.parametrize("content_type", ["text/plain", "", "application/json"])
def test_only_allowed_origins_may_post(content_type) -> None:
    body, allowed = json.dumps([SPAN]), {"cors_origins": ["http://*.shop.test"]}
    assert post(body, content_type)[0] == 202
    assert post(body, content_type, "http://www.shop.test", **allowed)[0] == 202
    assert post(body, content_type, "http://other.test", **allowed) == (403, [])
    assert post(body, content_type, "http://other.test") == (403, [])
