"""Exceptions in the JSON bodies of log records form error groups on every backend."""

import json

import httpx
import pytest
from starlette.applications import Starlette

from contract.test_structured_logs import as_map, as_text
from kit.stack.logs import log_request, text_record
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, span_id, trace_id
from zerostate.stack.api.routes import query_routes
from zerostate.stack.store import LogQuery, TraceQuery
from zerostate.stack.store.logged_exceptions import with_logged_exceptions
from zerostate.stack.traceql import parse

JVM = "shop.PriceException: no price\n\tat shop.Cart.total(Cart.java:12)\n"
NODE = "{}: no price\n    at total (/app/cart.js:12:9)"
PYTHON = (
    'Traceback (most recent call last):\n  File "a.py", line 9, in pay\n'
    "    pay()\nException: {}"
)
GO = "main.Pay\n\t/app/pay.go:12"

BODIES = {
    "shop.PriceException: no price": {"stack_trace": JVM},
    'EcsError: no "é"': {
        "error.type": "EcsError",
        "error.message": 'no "é"',
        "error.stack_trace": NODE.format("EcsError"),
    },
    "PinoError: no price": {
        "req": {"type": "other", "message": "other"},
        "err": {
            "type": "PinoError",
            "message": "no price",
            "stack": NODE.format("Error"),
        },
    },
    "TypeError: no price": {"stack": NODE.format("TypeError")},
    "RangeError: no price": {"stack": [NODE.format("RangeError")]},
    "URIError: no price": {"err": {"stack": NODE.format("URIError").splitlines()}},
    "shop.CartException: no price": {
        "stack_trace": JVM.replace("Price", "Cart").splitlines(keepends=True)
    },
    "Exception: no cart": {"exc_info": PYTHON.format("no cart").splitlines()},
    "Exception: no user": {"exc_info": PYTHON.format("no user").splitlines()},
    "OwnError": {"exception.type": "OwnError"},
    "Exception: no stock": {"exc_info": PYTHON.format("no stock")},
    "Exception: no card": {"exc_info": PYTHON.format("no card")},
    "payment failed": {"stacktrace": GO},
}


async def groups_of(store):
    app = Starlette(routes=query_routes(store.reader, logs=store.logs))
    params = {"start": T0_NS - 1000 * MS_NS, "end": T0_NS + 60_000 * MS_NS}
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as http:
        response = await http.get("http://s/api/zs/errors", params=params)
    return response.raise_for_status().json()["groups"]


@pytest.mark.parametrize("form", [as_text, as_map])
def test_exception_in_a_body_forms_a_group(with_store, form):
    # All have the same timestamp, as with a clock that counts seconds.
    records = [
        form({"level": "error", "msg": "payment failed", **fields}, T0_NS)
        for fields in [*BODIES.values()] * 2
    ]

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(*records))
        return await groups_of(store)

    listed = sorted((each["message"], each["count"]) for each in with_store(scenario))

    assert listed == sorted((message, 2) for message in BODIES)


def test_body_without_a_stack_trace_or_below_warn_has_no_exception(with_store):
    lines = [
        json.dumps({"level": "warn", "stack": JVM}),
        json.dumps({"level": "info", "stack": JVM}),
        json.dumps({"level": "error", "stack": "prod\\new", "error": "declined"}),
        json.dumps({"level": "error", "stack": ["python", "go"]}),
        json.dumps({"level": "error", "stack": "prod", " padded": "a"}),
        json.dumps({"level": "error", "msg": json.dumps({"stack": JVM})}),
    ]
    records = [text_record(line, T0_NS) for line in lines]
    records.append(text_record(f"got {lines[0]}", T0_NS, severity_number=17))

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(*records))
        return (await store.logs.find(LogQuery(has_exception=True))).logs

    assert [log.record.body for log in with_store(scenario)] == lines[:1]


def test_warning_has_an_exception_in_a_store_without_errors(with_store):
    record = as_text({"level": "warn", "stack": JVM}, T0_NS)

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(record))
        return (await store.logs.find(LogQuery(has_exception=True))).logs

    assert len(with_store(scenario)) == 1


def test_exception_in_a_body_explains_its_span_and_is_found(with_store):
    ids = {"trace_id": trace_id(1).hex(), "span_id": span_id(1).hex()}
    record = as_text({"level": "error", "stack_trace": JVM, **ids}, T0_NS)

    async def scenario(store):
        spans = [span(n, n, "POST /pay", error=True) for n in (1, 2)]
        await store.write(batch(of_service("shop", *spans)))
        await store.log_writer.write_protobuf(log_request(record))
        groups = {each["title"]: each for each in await groups_of(store)}
        group = groups["PriceException in shop"]
        assert (len(groups), group["count"], group["impact"]) == (2, 1, "request")
        reader = with_logged_exceptions(store.reader, store.logs)
        for query in (
            group["traceql"],
            '{ event.exception.type = "shop.PriceException" }',
            '{ contains("No Price") }',
        ):
            found = await reader.find_traces(TraceQuery(traceql=parse(query).root))
            assert [trace.trace_id for trace in found] == [trace_id(1)], query

    with_store(scenario)
