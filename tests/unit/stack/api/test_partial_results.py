"""Every query API marks its results as partial while a segment is damaged."""

import pytest
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import batch, of_service, span, trace_id
from kit.stack.temp_store import open_store
from zerostate.stack.api import partial_results, responses
from zerostate.stack.api.partial_results import HEADER, PartialResults, damage_warnings
from zerostate.stack.api.routes import query_routes
from zerostate.stack.api.tempo import tempo_routes
from zerostate.stack.store.queries import links_and_dependencies

TRACE = trace_id(1).hex()
WARNING = damage_warnings({"traces": 10**6})["traces"]
INCOMPLETE = {"metrics": {"completedJobs": 0, "totalJobs": 1}}


@pytest.fixture(scope="module")
def store():
    return open_store(batch(of_service("a", span(1, 1, start_ms=1))))


def client(store, **damaged):
    app = Starlette(routes=[*query_routes(store.reader), *tempo_routes(store.reader)])
    return AppClient(PartialResults(app, lambda: damage_warnings(damaged)))


@pytest.mark.parametrize(
    ("path", "fields"),
    [
        (f"/api/traces/{TRACE}", {"errors": [{"msg": WARNING}]}),
        ("/api/services", {"errors": [{"msg": WARNING}]}),
        (f"/api/v3/traces/{TRACE}", {}),
        (f"/api/v3/traces/{trace_id(2).hex()}", {}),
        (f"/api/zs/links/{TRACE}", {"partial": True, "warnings": [WARNING]}),
        (f"/tempo/api/v2/traces/{TRACE}", {"status": "PARTIAL", "message": WARNING}),
        ("/tempo/api/search?q={}", INCOMPLETE),
        ("/tempo/api/v2/search/tags", INCOMPLETE),
    ],
)
def test_partial_response_has_header_and_protocol_field(store, path, fields):
    complete = client(store, traces=0, logs=1).get(path)
    partial = client(store, traces=10**6).get(path)

    assert HEADER not in complete.headers
    assert partial.headers[HEADER] == WARNING
    assert partial.json() == complete.json() | fields
    assert int(partial.headers["content-length"]) == len(partial.content)


def test_tempo_protobuf_response_has_status_and_message(store):
    response = client(store, traces=10**6).get(
        f"/tempo/api/v2/traces/{TRACE}", headers={"accept": "application/protobuf"}
    )

    fields = UnknownFieldSet(Empty.FromString(response.content))
    assert [(field.field_number, field.data) for field in fields][1:] == [
        (3, 1),
        (4, WARNING.encode()),
    ]


def test_links_beyond_the_limit_are_reported(monkeypatch):
    monkeypatch.setattr(links_and_dependencies, "MAX_LINKS", 2)
    links = {2: ((1, 1), (9, 1)), 3: ((1, 1),), 4: ((1, 1),)}
    spans = (span(number, 1, links=ends) for number, ends in links.items())
    api = client(open_store(batch(of_service("a", *spans))))

    complete = api.get(f"/api/zs/links/{trace_id(2).hex()}")
    truncated = api.get(f"/api/zs/links/{TRACE}")

    assert HEADER not in complete.headers
    assert len(complete.json()["links"]) == len(truncated.json()["links"]) == 2
    assert truncated.json()["warnings"] == [truncated.headers[HEADER]]
    assert "at most 2 links" in truncated.headers[HEADER]


def test_large_streamed_response_has_only_the_header(store, monkeypatch):
    monkeypatch.setattr(responses, "_STREAM_CHUNK_BYTES", 10)
    monkeypatch.setattr(partial_results, "_MAX_MARKED_BYTES", 50)

    partial = client(store, traces=10**6).get(f"/api/traces/{TRACE}")

    assert partial.headers[HEADER] == WARNING
    assert partial.json() == client(store).get(f"/api/traces/{TRACE}").json()
