"""The commands about traces, and an AI assistant, against a real stack."""

import asyncio
import json
import sys

import pytest
from mcp import Client
from mcp.client.stdio import StdioServerParameters, stdio_client

from kit.processes.stack import StackProcess
from kit.stack.spans import batch, of_service, span, trace_id
from zerostate.cli.main import main
from zerostate.stack.otlp import resource_spans_to_json

pytestmark = pytest.mark.e2e

_ID = trace_id(0xABC).hex()
_COMMAND = "from zerostate.cli import entry_point; entry_point()"


@pytest.fixture(scope="module")
def stack(tmp_path_factory):
    """Return a stack that has imported one trace from a file."""
    directory = tmp_path_factory.mktemp("stack")
    sent = of_service("shop", span(0xABC, 1, "page"), span(0xABC, 2, "price", parent=1))
    path = directory / "trace.json"
    path.write_text(json.dumps(resource_spans_to_json(batch(sent).resource_spans)))
    with StackProcess(directory / "data") as running:
        endpoint = running.ready["otlp_http"]
        assert main(["trace", "import", str(path), "--endpoint", endpoint]) == 0
        yield running


def test_traces_are_imported_into_the_stack_that_the_variable_names(
    tmp_path, monkeypatch
):
    sent = batch(of_service("shop", span(0xABC, 1, "page")))
    path = tmp_path / "trace.json"
    path.write_text(json.dumps(resource_spans_to_json(sent.resource_spans)))
    with StackProcess(tmp_path / "data") as named:
        monkeypatch.setenv("ZEROSTATE_URL", named.ready["ui"])

        assert main(["trace", "import", str(path)]) == 0
        assert main(["trace", "show", _ID]) == 0


def test_an_imported_trace_is_found_shown_and_exported(stack, tmp_path, capsys):
    url = ["--url", stack.ready["ui"]]

    assert main(["trace", "find", '{ name = "price" }', "--json", *url]) == 0
    [found] = json.loads(capsys.readouterr().out)["traces"]
    assert found["trace_id"] == _ID
    assert main(["trace", "show", "abc", *url]) == 0
    assert "└─ price" in capsys.readouterr().out
    assert main(["trace", "show", "abc", "--json", *url]) == 0
    shown = json.loads(capsys.readouterr().out)
    assert [one["critical_path_share"] for one in shown["spans"]] == [0, 1]
    assert main(["trace", "export", "abc", "-o", str(tmp_path / "out"), *url]) == 0
    assert (tmp_path / "out").read_text().count(_ID) == 2
    assert main(["services", *url]) == 0
    rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert rows[1:] == [["shop", "page", "internal"], ["price", "internal"]]


def test_an_assistant_reads_traces_over_standard_input_and_output(stack):
    command = ["-c", _COMMAND, "mcp", "--url", stack.ready["ui"]]

    async def talk():
        server = StdioServerParameters(command=sys.executable, args=command)
        # Its own choice is what standard error was when the tests were collected.
        async with Client(stdio_client(server, errlog=sys.stderr)) as client:
            tools = (await client.list_tools()).tools
            shown = await client.call_tool("show_trace", {"trace_id": "abc"})
            refused = await client.call_tool("show_trace", {"trace_id": "zz"})
        return tools, shown, refused

    tools, shown, refused = asyncio.run(talk())

    assert all(tool.annotations.read_only_hint and tool.description for tool in tools)
    assert not shown.is_error
    assert shown.content[0].text.startswith(f"Trace {_ID}, 2 spans\npage ")
    assert refused.is_error
    assert "not a trace id" in refused.content[0].text
