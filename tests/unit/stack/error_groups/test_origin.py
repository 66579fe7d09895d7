"""Tests for ``/api/zs/traces/{trace_id}/error-origin``."""

import asyncio
from contextlib import nullcontext
from dataclasses import replace

import pytest

from kit.stack.cli_client import store_client
from kit.stack.logs import log_request, text_record
from kit.stack.recording import Recording, http
from kit.stack.spans import T0_NS, batch, of_service, span, span_id, trace_id
from kit.stack.temp_store import async_temporary_store
from zerostate.cli.trace.error_origin import fetch_error_origin, origin_line
from zerostate.stack.error_groups import excerpt as error_excerpt
from zerostate.stack.error_groups import origin as error_origin
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.store.context.omissions import collect_omissions
from zerostate.stack.store.context.result_memory import ResultMemory


def _line(*groups, logs=None):
    async def run():
        async with async_temporary_store(batch(*groups)) as store:
            if logs:
                await store.logs.write_protobuf(logs)
            async with store_client(store) as query:
                trace = await query.trace(trace_id(1).hex())
                return origin_line(await fetch_error_origin(query, trace))

    return asyncio.run(run())


def _call(trace, attributes, **fields):
    attributes = tuple(attributes.items())
    return span(trace, 1, "GET", kind=SpanKind.CLIENT, attributes=attributes, **fields)


def test_exception_in_log_record_locates_origin():
    exception = [
        {"key": f"exception.{key}", "value": {"string_value": value}}
        for key, value in (("type", "KeyError"), ("message", "sku\nmore"))
    ]
    record = text_record(
        "failed", T0_NS, trace_id=trace_id(1), span_id=span_id(2), attributes=exception
    )
    spans = span(1, 1, error=True), span(1, 2, "handler", parent=1)

    line = _line(of_service("shop", *spans), logs=log_request(record))

    assert line == "Error origin in shop: handler \N{EN DASH} KeyError: sku"


@pytest.mark.parametrize(
    ("attributes", "expected"),
    [
        ({"url.full": "http://pay:80/a?b"}, "No response from payments to web: GET /a"),
        ({"url.full": "http://pay:8/a"}, "No response from pay:8 to web: GET /a"),
        (
            {"rpc.grpc.status_code": 14, "server.address": "pay", "server.port": 80},
            "No response from payments to web: GET",
        ),
        (
            {"http.url": "http://pay:80", "peer.service": "bank"},
            "No response from bank to web: GET",
        ),
        (
            {"url.full": "http://pay:80/a", "http.response.status_code": 500},
            "payments returned HTTP 500 to web: GET /a \N{EN DASH} HTTP 500",
        ),
        (
            {"url.full": "http://pay:80/a", "http.response.status_code": 404},
            "Error origin in web: GET /a \N{EN DASH} HTTP 404",
        ),
        (
            {"url.full": "http://pay:80/a", "http.response.status_code": 502},
            "payments returned HTTP 502 to web: GET /a \N{EN DASH} HTTP 502",
        ),
        (
            {
                "rpc.status_code": "UNAVAILABLE",
                "net.peer.name": "db",
                "net.peer.port": 1,
            },
            "No response from db:1 to web: GET",
        ),
    ],
)
def test_call_without_response_names_the_peer(attributes, expected):
    known = {"url.full": "http://pay:80/x", "server.address": "pay", "server.port": 80}
    failed = _call(1, attributes, start_ms=100, error=True)
    served = span(2, 2, parent=1, kind=SpanKind.SERVER)

    line = _line(
        of_service("web", _call(2, known), failed), of_service("payments", served)
    )

    assert line == expected


@pytest.mark.parametrize(
    ("attributes", "expected"),
    [
        ({"http.status_code": "429"}, "pay returned HTTP 429 to web"),
        ({"rpc.grpc.status_code": 5}, "pay returned gRPC status 5 to web"),
        ({"rpc.grpc.status_code": 4}, "Error origin in web"),
        ({"http.response.status_code": 200}, "Error origin in web"),
    ],
)
def test_error_status_is_attributed_to_the_callee(attributes, expected):
    served = span(1, 2, parent=1, kind=SpanKind.SERVER)

    line = _line(
        of_service("web", _call(1, attributes, error=True)), of_service("pay", served)
    )

    assert line.startswith(f"{expected}: GET")


@pytest.mark.parametrize(
    ("error_type", "expected"),
    [
        ("peer_lost", "bob disconnected from alice: task.result"),
        ("KeyError", "Error origin in alice: task.result"),
        ("500", "Error origin in alice: dial"),
    ],
)
def test_propagated_error_outranks_failed_recovery(error_type, expected):
    def failed(number, name, kind, *attributes, **fields):
        attributes = (("error.type", kind), *attributes)
        return span(1, number, name, attributes=attributes, error=True, **fields)

    line = _line(
        of_service(
            "alice",
            failed(1, "task.run", error_type, duration_ms=100),
            failed(2, "task.result", error_type, ("peer.id", "12D3"), parent=1),
            failed(3, "guild.create", "guild_not_formed", parent=1, start_ms=50),
            failed(4, "dial", "peer_unreachable", parent=3, start_ms=50),
        ),
        of_service("bob", span(1, 5, parent=1), resource=(("peer.id", "12D3"),)),
    )

    assert line.startswith(expected)


@pytest.fixture(params=["in a request", "in the background"])
def diagnose_both(request, monkeypatch):
    """Return a function that diagnoses a trace in full, and from at most 12 of its spans."""
    located, locate = [], error_origin.locate
    is_request = request.param == "in a request"
    memory = ResultMemory().request() if is_request else nullcontext()

    def recording(outlines, *rest):
        located.append(len(outlines))
        return locate(outlines, *rest)

    async def run(groups, logs):
        steps = [span(1, n, parent=1, start_ms=n) for n in range(100, 160)]
        async with async_temporary_store(
            batch(of_service("web", *steps), *groups)
        ) as store:
            if logs:
                await store.logs.write_protobuf(logs)
            diagnoser = error_origin.ErrorDiagnoser(store.logs, store.reader)
            whole = await diagnoser.diagnose(trace_id(1))
            monkeypatch.setattr(error_origin, "locate", recording)
            for module in (error_origin, error_excerpt):
                monkeypatch.setattr(module, "MAX_SPANS", 12)
            with memory, collect_omissions() as omissions:
                reduced = await diagnoser.diagnose(trace_id(1))
        assert max(located) <= 13  # With the root.
        assert reduced == whole
        return whole.origin, omissions

    return lambda *groups, logs=None: asyncio.run(run(groups, logs))


ROOT = span(1, 1, error=True, duration_ms=500)


def test_excerpt_keeps_logged_exception_and_its_ancestors(diagnose_both):
    exception = [{"key": "exception.type", "value": {"string_value": "KeyError"}}]
    record = text_record(
        "failed", T0_NS, trace_id=trace_id(1), span_id=span_id(4), attributes=exception
    )
    nested = (span(1, n, f"level {n}", parent=n - 1) for n in (2, 3, 4))

    origin, omissions = diagnose_both(
        of_service("shop", ROOT, *nested), logs=log_request(record)
    )

    assert (origin["operation"], omissions) == ("level 4", {})


def test_excerpt_keeps_span_with_exception_event(diagnose_both):
    event = Event(T0_NS, "exception", (("exception.type", "KeyError"),))
    raised = replace(span(1, 2, "parse", parent=1), events=(event,))

    origin, _ = diagnose_both(of_service("web", ROOT, raised))

    assert (origin["operation"], origin["message"]) == ("parse", "KeyError")


@pytest.mark.parametrize(
    ("parent", "attributes", "expected"),
    [
        (2, (("http.status_code", 429),), "pay returned HTTP 429 to web"),
        (99, (("url.full", "http://pay/"), ("peer.service", "pay")), "pay may have"),
    ],
)
def test_excerpt_keeps_callee_and_orphan(diagnose_both, parent, attributes, expected):
    call = span(1, 2, parent=1, kind=SpanKind.CLIENT, attributes=attributes, error=True)
    served, later = span(1, 3, parent=parent), span(1, 4, parent=100, start_ms=300)

    origin, _ = diagnose_both(
        of_service("web", ROOT, call), of_service("pay", served, later)
    )

    assert origin["headline"].startswith(expected)


def test_excerpt_of_too_many_failures_keeps_the_last_and_is_partial(diagnose_both):
    failed = (span(1, n, parent=1, start_ms=n, error=True) for n in range(200, 240))

    origin, omissions = diagnose_both(of_service("web", ROOT, *failed))

    assert origin["spanId"] == span_id(239).hex()
    assert list(omissions) == ["origin"]


@pytest.mark.parametrize(
    ("statuses", "impact"),
    [([404], "handled"), ([403, 403], "handled"), ([500, 404], "request")],
)
def test_error_of_a_rejected_request_is_handled(statuses, impact):
    spans, last = Recording(), None
    for status in statuses:
        last = spans.add("web GET", 0, parent=last, facts=http(status), error="raised")

    async def run():
        async with async_temporary_store(spans.batch()) as store:
            diagnoser = error_origin.ErrorDiagnoser(None, store.reader)
            return await diagnoser.diagnose(last.trace_id)

    found = asyncio.run(run())

    assert (found.impact, found.origin["headline"]) == (impact, "Error origin in web")
