"""Argument validation and the shared filters of the MCP tools."""

import asyncio
import time
from functools import partial

import pytest
from mcp import Client

import kit.stack.spans as kit
from kit.stack.cli_client import store_client
from kit.stack.spans import batch, of_service, span
from kit.stack.temp_store import async_temporary_store
from zerostate.cli.mcp.arguments import restrict
from zerostate.cli.mcp.server import TraceTools, build_server
from zerostate.stack.traceql import parse


def test_every_tool_rejects_unknown_arguments_and_has_the_shared_filters():
    async def run():
        async with Client(build_server(TraceTools(None))) as client:
            tools = (await client.list_tools()).tools
            return [
                (tool, await client.call_tool(tool.name, {"servce": "shop"}))
                for tool in tools
            ]

    for tool, result in asyncio.run(run()):
        arguments = tool.input_schema["properties"].keys()
        assert result.is_error
        assert f"{tool.name} does not accept servce" in result.content[0].text
        assert tool.input_schema["additionalProperties"] is False
        assert "trace_id" in arguments or {"service", "environment"} <= arguments


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("", "{ S }"),
        ("{ /* all */ } | rate()", "{ S } | rate()"),
        ('{ name = "}{" || .a } // {x}', '{ (name = "}{" || .a) && S }'),
        ("{ .a // }\n } >> { name = `{` }", "{ .a && S } >> { name = `{` && S }"),
    ],
)
def test_restrict_extends_each_span_filter(query, expected):
    condition = r'resource.service.name = "a\"}"'

    assert parse(restrict(query, 'a"}', "")) == parse(expected.replace("S", condition))


def test_tools_agree_on_service_and_environment():
    ago_ms = (time.time_ns() - kit.T0_NS) // kit.MS_NS - 60_000
    owners = [("shop", "eu", "prod"), ("shop", "eu", "test"), ("shop", "us", "prod")]
    groups = [
        of_service(
            name,
            span(2 * n + 1, 1, f"op-{n}", start_ms=ago_ms, attributes=(("a", 1),)),
            span(2 * n + 2, 1, f"op-{n}", start_ms=ago_ms),
            resource=(("service.namespace", space), ("deployment.environment", place)),
        )
        for n, (name, space, place) in enumerate([*owners, ("bank", "eu", "prod")])
    ]
    filters = {"service": "eu/shop", "environment": "prod"}

    async def run():
        async with async_temporary_store(batch(*groups)) as store:
            tools = TraceTools(partial(store_client, store))
            return (
                await tools.list_services(**filters),
                await tools.find_traces(**filters),
                await tools.query_metrics("{} | rate() by (name)", **filters),
                await tools.compare_spans("{ span.a = 1 }", **filters),
                await tools.compare_spans('{ name = "op-0" }', **filters),
            )

    *listings, by_attribute, by_name = asyncio.run(run())

    for text in listings:
        assert [n for n in range(4) if f"op-{n}" in text] == [0]
    assert by_attribute.startswith("1 span, compared with 1 other")
    assert by_name.startswith("2 spans, compared with 0 others")
