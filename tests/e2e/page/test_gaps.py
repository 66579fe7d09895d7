"""The web UI, the CLI and MCP show a gap wherever its absence would mislead."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import httpx
import pytest
from playwright.sync_api import expect

from kit.page.spans import send
from kit.processes.stack import StackProcess
from kit.stack.recording import Recording
from zerostate.cli.main import main
from zerostate.cli.mcp.server import TraceTools
from zerostate.cli.query import open_query

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

NO_ROUTES = "shop sends no HTTP routes"
NO_EXCEPTIONS = "shop sends failures of GET without an exception"
NO_QUERIES = "shop sends no database spans"
NO_CALLS = "shop sends no spans of outgoing"
NO_LOGS = "shop sends no log records"
NO_VERSION = "shop sends no version"


@pytest.fixture(scope="module")
def ui(tmp_path_factory):
    recording = Recording({"telemetry.sdk.language": "go"})
    for at_s in range(600):
        is_down = 400 <= at_s < 480
        facts = {"http.method": "GET", "http.status_code": 500 if is_down else 200}
        recording.add("shop GET", at_s, facts=facts, error="" if is_down else None)
    with StackProcess(tmp_path_factory.mktemp("gaps")) as stack:
        send(stack, *recording.batch().resource_spans, ago_min=15)
        yield stack.ready["ui"]


def in_thread(function, *arguments):
    """Call a function that starts an event loop, because Playwright runs one in this thread."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function, *arguments).result()


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("/queries", NO_QUERIES),
        ("/logs", NO_LOGS),
        ("/logs?service=shop", NO_LOGS),
        ("/services", NO_CALLS),
        ("/service?name=shop", NO_VERSION),
    ],
)
def test_view_shows_gap(page, ui, path, text):
    page.goto(ui + path)

    expect(page.get_by_text(text)).to_be_visible()


def test_error_without_message_shows_gap(page, ui):
    page.goto(f"{ui}/errors")
    page.locator("summary", has_text="HTTP 500").click()

    expect(page.get_by_test_id("gaps")).to_contain_text(NO_EXCEPTIONS)


def test_incident_without_reason_shows_gaps(page, ui):
    [incident] = httpx.get(f"{ui}/api/zs/incidents", timeout=60).json()["incidents"]

    page.goto(f"{ui}/incidents/{incident['id']}")

    expect(page.get_by_test_id("gaps")).to_contain_text(NO_QUERIES)


@pytest.mark.parametrize(
    ("command", "tool", "text"),
    [
        ("queries", "list_queries", NO_QUERIES),
        ("logs", "search_logs", NO_LOGS),
        ("services", "list_services", NO_ROUTES),
        ("services --calls", "service_graph", NO_CALLS),
        ("errors", "list_errors", NO_EXCEPTIONS),
        ("incidents", "list_incidents", NO_QUERIES),
    ],
)
def test_command_and_tool_show_gap(ui, capfd, command, tool, text):
    tools = TraceTools(partial(open_query, ui))
    call = getattr(tools.runs if tool == "search_logs" else tools, tool)

    assert in_thread(main, [*command.split(), "--url", ui]) == 0

    for output in ("".join(capfd.readouterr()), in_thread(asyncio.run, call())):
        assert text in output
        assert "no queries" not in output
        assert "try a longer" not in output


def test_doctor_lists_gaps_without_failing(ui, capfd, monkeypatch):
    monkeypatch.setenv("OTEL_TRACES_EXPORTER", "console")

    assert in_thread(main, ["doctor", "--url", ui]) == 0

    assert NO_VERSION in capfd.readouterr().out
