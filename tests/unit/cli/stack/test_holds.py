"""Holds in ``zerostate incidents`` and in the MCP tool."""

import asyncio
import json
from contextlib import asynccontextmanager
from functools import partial

import httpx
import pytest

from kit.stack.holds import hold
from zerostate.cli.main import main
from zerostate.cli.mcp.responses import MAX_RESPONSE_CHARS
from zerostate.cli.mcp.server import TraceTools
from zerostate.cli.query import QueryClient
from zerostate.cli.stack import incidents

_EMPTY = {
    "incidents": [],
    "deployments": [],
    "enoughData": True,
    "sparseServices": [],
    "analysedMinutes": 5,
    "complete": True,
    "notice": "",
    "state": "current",
}
_ENDED = hold(
    rule="warm_up",
    reason="It has just started.",
    environment="prod",
    service="api",
    operation="GET /a",
    symptom="more_calls",
    endTimeUnixNano=str(60 * 10**9),
    active=False,
    incident="a" * 16,
)
_ACTIVE_LINES = [
    "no incidents",
    "1 active hold (changes that are not notified while an explanation applies):",
    "  billing: silent",
    f"    {hold()['reason']}",
    "    since 1970-01-01 00:00:00 UTC; held until 1970-01-01 01:00:00 UTC; rule schedule",
]


@asynccontextmanager
async def _stack(fields, _url=""):
    transport = httpx.MockTransport(lambda _: httpx.Response(200, json=_EMPTY | fields))
    url = "http://127.0.0.1"
    async with httpx.AsyncClient(transport=transport, base_url=url) as client:
        yield QueryClient(client, url)


@pytest.fixture
def command(monkeypatch, capfd):
    def run(*options, **fields):
        monkeypatch.setattr(incidents, "open_query", partial(_stack, fields))
        assert main(["incidents", *options]) == 0
        return capfd.readouterr().out.splitlines()

    return run


def _tool(offset=0, **fields):
    tools = TraceTools(partial(_stack, fields))
    return asyncio.run(tools.list_incidents(offset=offset)).splitlines()


def test_command_lists_active_holds_and_counts_ended_ones(command):
    assert command(holds=[hold(), _ENDED]) == [
        *_ACTIVE_LINES,
        "1 ended hold; --holds lists all holds",
    ]


def test_holds_option_lists_ended_holds_without_a_deadline(command):
    assert command("--holds", holds=[hold(), _ENDED]) == [
        *_ACTIVE_LINES,
        "1 ended hold:",
        "  api GET /a in prod: more calls",
        "    It has just started.",
        f"    from 1970-01-01 00:00:00 UTC to 1970-01-01 00:01:00 UTC; rule warm_up; incident {'a' * 16}",
    ]


def test_holds_option_says_that_there_are_none(command):
    assert command(holds=[]) == command() == ["no incidents"]
    assert command("--holds", holds=[]) == ["no incidents", "no holds"]


def test_json_has_all_holds(command):
    holds = [hold(), _ENDED]

    assert json.loads("".join(command("--json", holds=holds)))["holds"] == holds


def test_control_characters_of_a_hold_are_escaped(command):
    names = ("rule", "reason", "environment", "service", "operation", "symptom")

    lines = command(holds=[hold(**dict.fromkeys(names, "a\x1b\nb"))])

    assert "".join(lines).count(r"a\x1b\nb") == len(names)


def test_list_incidents_has_the_notice_and_the_active_holds():
    lines = _tool(holds=[hold(), _ENDED], complete=False, notice="A part failed.")

    assert lines == ["A part failed.", *_ACTIVE_LINES, "1 ended hold"]


def test_list_incidents_pages_many_holds():
    holds = [hold(service=f"service-{number}") for number in range(200)]

    *first, notice = _tool(holds=holds)

    assert len("\n".join(first)) <= MAX_RESPONSE_CHARS
    assert notice.endswith(f"continue with offset={len(first)}")
    assert "  service-199: silent" in _tool(len(first), holds=holds)
