"""The MCP tools `diff_runs` and `search_logs`."""

import asyncio
import os
import time
from functools import partial

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)

from kit.stack.cli_client import stack_client, store_client
from kit.stack.logs import log_request, text_record
from kit.stack.spans import batch, of_service, span, trace_id
from kit.stack.temp_store import async_temporary_store
from zerostate.cli.mcp.run_tools import RunTools
from zerostate.errors import ConfigError
from zerostate.stack.otlp import SpanKind


def test_diff_runs_compares_two_stored_traces():
    query = {
        "kind": SpanKind.CLIENT,
        "attributes": (("db.statement", "SELECT a FROM t"),),
    }
    spans = [span(1, 1, "GET /"), span(2, 1, "GET /"), span(2, 2, parent=1, **query)]
    tools = RunTools(partial(stack_client, batch(of_service("shop", *spans))))
    compare = partial(tools.diff_runs, trace_id(1).hex(), trace_id(2).hex())
    text = asyncio.run(compare(service="shop"))
    assert "! new call, 0 → 1: SELECT a FROM t\n      in GET / (shop)" in text
    with pytest.raises(ConfigError, match="no spans"):
        asyncio.run(compare(environment="prod"))


def test_diff_runs_does_not_read_a_pipe_such_as_the_standard_input(tmp_path):
    os.mkfifo(pipe := tmp_path / "pipe")
    with pytest.raises(ConfigError, match="not a regular file"):
        asyncio.run(RunTools(stack_client).diff_runs(str(pipe), str(pipe)))


@pytest.mark.parametrize(
    ("arguments", "endings"),
    [
        ({}, ["card declined", "card accepted", "cart emptied"]),
        ({"words": "CARD", "severity": "error"}, ["card declined"]),
        ({"environment": "prod"}, ["card declined", "card accepted"]),
        ({"environment": "prod", "limit": 1}, ["raise limit.", "card accepted"]),
        ({"trace_id": trace_id(3).hex()}, ["cart emptied"]),
        ({"exclude": "declined cart"}, ["card accepted"]),
        ({"logger": "other"}, ["no matching log records"]),
        ({"service": "bank"}, ["no matching log records"]),
    ],
)
def test_search_logs_filters_records(arguments, endings):
    records = [
        ("card declined", 17, "deployment.environment", "prod"),
        ("card accepted", 9, "deployment.environment.name", "prod"),
        ("cart emptied", 9, "deployment.environment.name", "test"),
    ]

    async def run():
        async with async_temporary_store() as store:
            for number, (text, severity, key, value) in enumerate(records, 1):
                time_ns = time.time_ns() - (10 - number) * 10**9
                record = text_record(
                    text, time_ns, severity_number=severity, trace_id=trace_id(number)
                )
                request = ExportLogsServiceRequest.FromString(log_request(record))
                resource = request.resource_logs[0].resource
                resource.attributes.add(key=key).value.string_value = value
                await store.logs.write_protobuf(request.SerializeToString())
            return await RunTools(partial(store_client, store)).search_logs(**arguments)

    lines = asyncio.run(run()).splitlines()
    assert all(map(str.endswith, lines, endings))
    assert len(lines) == len(endings)
