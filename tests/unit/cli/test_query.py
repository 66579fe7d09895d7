"""`QueryClient` against a scripted HTTP server."""

import asyncio
import json

import pytest

from zerostate.cli.query import LinkedTrace, open_query, trace_prefix
from zerostate.errors import (
    ConfigError,
    InvalidQueryError,
    QueryError,
    TraceNotFoundError,
)
from zerostate.stack.collector import Ledger

TRACE = "ab" * 16


def trace_of(*spans):
    scope = {"spans": [{"spanId": s, "parentSpanId": p} for s, p in spans]}
    return 200, {"result": {"resourceSpans": [{"scopeSpans": [scope]}]}}


NOT_FOUND = (404, {"error": {"httpCode": 404, "message": "No traces found"}})


def with_server(responses, scenario, *, suffix=""):
    """Run `scenario(client)` against a server that sends `responses`, repeating the last.

    Returns:
        The scenario's result, and the requests as (path, authorization).
    """
    responses = list(responses)
    requests = []
    serving = set()

    async def serve(reader, writer):
        serving.add(asyncio.current_task())
        path, token = (await reader.readline()).split()[1].decode(), None
        while (header := await reader.readline()) not in {b"\r\n", b""}:
            if header.lower().startswith(b"authorization:"):
                token = header.split(b":", 1)[1].strip().decode()
        requests.append((path, token))
        status, body = responses.pop(0) if len(responses) > 1 else responses[0]
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        head = f"HTTP/1.1 {status} X\r\nConnection: close\r\n\r\n"
        writer.write(head.encode() + data)
        writer.close()
        await writer.wait_closed()

    async def run():
        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        try:
            async with open_query(f"http://127.0.0.1:{port}{suffix}") as client:
                return await scenario(client)
        finally:
            server.close()
            await asyncio.gather(*serving)

    return asyncio.run(run()), requests


def test_trace_is_fetched():
    trace, requests = with_server([trace_of(("01", ""))], lambda c: c.trace(TRACE))

    assert [span.span_id for span in trace.spans] == ["01"]
    assert requests == [(f"/api/v3/traces/{TRACE}", None)]


def test_url_token_is_sent_as_header():
    _, requests = with_server(
        [trace_of(("01", ""))], lambda c: c.trace(TRACE), suffix="/?token=s3cret"
    )

    assert requests == [(f"/api/v3/traces/{TRACE}", "Bearer s3cret")]


def test_environment_token_is_used_without_url_token(monkeypatch):
    monkeypatch.setenv("ZEROSTATE_TOKEN", "s3cret")
    _, requests = with_server([trace_of(("01", ""))], lambda c: c.trace(TRACE))

    assert requests == [(f"/api/v3/traces/{TRACE}", "Bearer s3cret")]


def test_401_error_explains_how_to_set_token():
    with pytest.raises(
        InvalidQueryError, match="requires a token; set ZEROSTATE_TOKEN"
    ):
        with_server([(401, b"A token is needed.")], lambda c: c.trace(TRACE))


def test_403_error_includes_server_message():
    with pytest.raises(
        InvalidQueryError, match="denied access: The token shop may not read"
    ):
        with_server(
            [(403, b"The token shop may not read here.")], lambda c: c.trace(TRACE)
        )


def test_closed_connection_suggests_https():
    async def run():
        def hang_up(_, writer):
            writer.close()

        async with await asyncio.start_server(hang_up, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            async with open_query(f"http://127.0.0.1:{port}") as query:
                await query.trace(TRACE)

    with pytest.raises(QueryError, match="the URL must start with https://"):
        asyncio.run(run())


def test_trace_fetched_by_prefix_has_full_id():
    span = {"spanId": "01", "traceId": TRACE.upper()}
    response = {"result": {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]}}

    trace, _ = with_server([(200, response)], lambda c: c.trace("ab"))

    assert trace.trace_id == TRACE


def test_400_raises_invalid_query_with_server_message():
    error = {"error": {"httpCode": 400, "message": "several begin with ab: …"}}

    with pytest.raises(InvalidQueryError, match="several begin with ab"):
        with_server([(400, error)], lambda c: c.trace("ab"))


@pytest.mark.parametrize("response", [NOT_FOUND, trace_of()])
def test_missing_trace_raises_not_found(response):
    with pytest.raises(TraceNotFoundError, match=TRACE):
        with_server([response], lambda c: c.trace(TRACE))


@pytest.mark.parametrize(
    "response",
    [
        (500, b"oops"),
        (200, b"<html>"),
        (200, b"[" * 60_000),
        (404, b"[" * 60_000),
        (200, {"result": 1}),
        (403, b"no"),
        (404, {"detail": "x"}),
    ],
)
def test_unexpected_response_raises_query_error(response):
    with pytest.raises(QueryError) as caught:
        with_server([response], lambda c: c.trace(TRACE))

    assert not isinstance(caught.value, TraceNotFoundError)


def test_generic_404_is_not_trace_not_found():
    with pytest.raises(QueryError, match="does not serve the query API") as caught:
        with_server([(404, b"Not Found")], lambda c: c.trace(TRACE))

    assert not isinstance(caught.value, TraceNotFoundError)


def test_connection_error_names_url(nowhere):
    async def run(url):
        async with open_query(url) as client:
            await client.trace(TRACE)

    for url in (nowhere, nowhere.removeprefix("http://")):
        with pytest.raises(
            QueryError, match=f"cannot connect to a tracing stack at {nowhere}"
        ):
            asyncio.run(run(url))


@pytest.mark.parametrize("url", ["", "ftp://x", "http://", "http://x:99999"])
def test_invalid_url_is_rejected(url):
    async def run():
        async with open_query(url):
            raise AssertionError

    with pytest.raises(ConfigError, match="--url"):
        asyncio.run(run())


def test_wait_for_trace_polls_until_complete():
    responses = [
        NOT_FOUND,
        trace_of(("02", "01")),
        trace_of(("02", "01"), ("01", "")),
    ]

    (trace, is_complete), requests = with_server(
        responses, lambda c: c.wait_for_trace(TRACE, timeout_s=10)
    )

    assert is_complete
    assert len(trace.spans) == 2
    assert len(requests) == 3


def test_wait_for_trace_returns_partial_trace_on_timeout():
    (trace, is_complete), _ = with_server(
        [trace_of(("02", "01"))], lambda c: c.wait_for_trace(TRACE, timeout_s=0.05)
    )

    assert not is_complete
    assert len(trace.spans) == 1


@pytest.mark.parametrize(
    "spans",
    [
        pytest.param([("01", ""), ("03", "02")], id="a parent is missing"),
        pytest.param([("01", "02"), ("02", "01")], id="there is no root"),
    ],
)
def test_trace_with_missing_root_or_parent_is_incomplete(spans):
    (trace, is_complete), _ = with_server(
        [trace_of(*spans)], lambda c: c.wait_for_trace(TRACE, timeout_s=0.05)
    )

    assert not is_complete
    assert len(trace.spans) == 2


def test_wait_for_trace_returns_none_without_spans():
    result, _ = with_server(
        [NOT_FOUND], lambda c: c.wait_for_trace(TRACE, timeout_s=0.05)
    )

    assert result == (None, False)


def test_linked_traces_are_merged_by_id():
    def link(trace_id, *names):
        return {
            "traceId": trace_id,
            "spanId": "01",
            "direction": "in",
            "rootServiceName": "member",
            "rootOperationName": names[0],
            "spanNames": list(names),
        }

    links = {"links": [link("cd", "a"), link("ef", "c"), link("cd", "a", "b")]}

    linked, requests = with_server([(200, links)], lambda c: c.linked_traces(TRACE))

    assert linked == (
        LinkedTrace("cd", "a", "member", ("a", "b")),
        LinkedTrace("ef", "c", "member", ("c",)),
    )
    assert requests == [(f"/api/zs/links/{TRACE}", None)]


def test_missing_links_api_yields_no_links():
    assert with_server([NOT_FOUND], lambda c: c.linked_traces(TRACE))[0] == ()


def test_malformed_links_are_rejected():
    with pytest.raises(QueryError):
        with_server(
            [(200, {"links": [{"spanId": "1"}]})], lambda c: c.linked_traces(TRACE)
        )


def test_losses_describes_counters():
    counters = Ledger().to_json() | {
        "pipelines": {},
        "exporters": {},
        "droppedSpans": {"store_unavailable": 7},
        "refusedRequests": {"busy": 2, "too_large": 1},
        "store": {"failedWrites": 3},
    }

    losses, requests = with_server([(200, counters)], lambda c: c.losses())

    assert losses == [
        "3 disk writes failed",
        "spans dropped: store_unavailable 7",
        "requests rejected: busy 2, too_large 1",
    ]
    assert requests == [("/api/zs/ledger", None)]


@pytest.mark.parametrize(
    "response",
    [
        (404, b"not found"),
        (200, []),
        (200, {"droppedSpans": {}, "store": {"failedWrites": 0}}),
    ],
)
def test_losses_is_empty_without_loss_counts(response):
    assert with_server([response], lambda c: c.losses())[0] == []


@pytest.mark.parametrize(("typed", "is_hinted"), [("task-01ab", True), ("xyz", False)])
def test_task_id_as_trace_id_gets_hint(typed, is_hinted):
    with pytest.raises(InvalidQueryError) as failure:
        trace_prefix(typed)

    assert ("zerostate task result --details" in str(failure.value)) == is_hinted


@pytest.mark.parametrize(
    "typed",
    [
        "http://127.0.0.1:16686/trace/0AF7",
        "http://127.0.0.1:16686/job/0af7?job=job-12",
        "https://example.com/traces/trace/0af7/?next=/trace/beef#span",
        " 0af7?job=job-12\n",
    ],
)
def test_link_is_accepted_as_trace_id(typed):
    assert trace_prefix(typed) == "0af7"


@pytest.mark.parametrize(
    "typed",
    [
        "http://127.0.0.1:16686/incidents/0af7",
        "http://127.0.0.1:16686/search?next=/trace/0af7",
        "http://127.0.0.1:16686/trace/0af7...beef",
        "http://127.0.0.1:16686/trace/" + "1" * 33,
        "http://127.0.0.1:16686/trace/" + "0" * 32,
    ],
)
def test_link_to_anything_but_one_trace_is_rejected(typed):
    with pytest.raises(InvalidQueryError, match="not a trace id"):
        trace_prefix(typed)
