"""Browser tests of every view, on desktop and phone, with 10 million stored spans."""

import re
import runpy
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import httpx
import pytest
import trio
from playwright.sync_api import Locator, Page, expect

from kit.page.access import fits
from kit.page.spans import sample_traces, send
from kit.processes.requirements import require
from kit.processes.stack import StackProcess
from kit.stack.logs import log_request, text_record
from kit.stack.peers import compared, peer
from kit.stack.recorded_task import TaskRecording, record_task_trace

pytestmark = [
    pytest.mark.slow,
    pytest.mark.browser,
    pytest.mark.e2e,
    # The 30 s search timeout is too short when dozens of peers run concurrently.
    pytest.mark.alone,
    # The first test also generates the store.
    pytest.mark.timeout(600),
]

GENERATOR: Final = Path(__file__).parents[3] / "benchmarks/stack/trace_store.py"
SPANS: Final = 10_000_000
SERVICES: Final = ("web", "shop", "stock", "bank", "mail")

ALL: Final = "lookback=24h"
"""The generated spans cover the last ten hours."""

RULES: Final = """
groups:
  - name: tests
    interval: 1h
    rules:
      - alert: Busy
        expr: ({ name = "operation 0" } | rate() by (resource.service.name)) > 1
"""


@pytest.fixture(scope="module")
def task(tmp_path_factory: pytest.TempPathFactory) -> TaskRecording:
    return trio.run(record_task_trace, tmp_path_factory.mktemp("task"))[0]


@pytest.fixture(scope="module")
def stack(
    task: TaskRecording, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[StackProcess]:
    """Start a stack with the benchmark spans plus a task, peers and logs."""
    require("chromium")
    folder = tmp_path_factory.mktemp("large")
    generator = runpy.run_path(str(GENERATOR))
    segment_spans = generator["SEGMENT_SPANS"]
    segment_ns = generator["HOUR_NS"] * segment_spans // 1_000_000
    generator["fill"](folder / "data", SPANS // segment_spans + 1, 0, segment_ns)
    rules = folder / "alerts.yaml"
    rules.write_text(RULES)
    with StackProcess(folder / "data", "--alerts", str(rules)) as stack:
        alice = peer("alice", compared(2, "bob", ahead_ms=-1_000))
        send(stack, *sample_traces(), alice)
        post(stack, "traces", task.payload())
        post(stack, "logs", log_request(text_record("sold out", time.time_ns())))
        yield stack


@pytest.fixture(scope="module")
def ui(stack: StackProcess) -> str:
    return stack.ready["ui"]


@pytest.fixture(params=["page", "phone"])
def screen(request: pytest.FixtureRequest) -> Page:
    page: Page = request.getfixturevalue(request.param)
    return page


def post(stack: StackProcess, signal: str, body: bytes) -> None:
    url = f"{stack.ready['otlp_http']}/v1/{signal}"
    headers = {"Content-Type": "application/x-protobuf"}
    httpx.post(url, content=body, headers=headers).raise_for_status()


def assert_loaded(page: Page) -> None:
    """Assert that every section loaded without errors or horizontal overflow."""
    expect(page.locator("main [aria-busy], main .loading")).to_have_count(0)
    expect(page.get_by_test_id("notice-error")).to_have_count(0)
    fits(page)


def assert_lists_all_services(table: Locator) -> None:
    for service in SERVICES:
        expect(table.get_by_role("link", name=service, exact=True)).to_be_visible()


def test_overview_lists_services_errors_and_tasks(
    screen: Page, ui: str, task: TaskRecording
) -> None:
    screen.goto(f"{ui}/?{ALL}")
    assert_lists_all_services(screen.get_by_role("table").first)
    groups = screen.get_by_test_id("error-group")
    expect(groups.filter(has_text="the fuel ran out")).to_be_visible()
    expect(screen.locator(f'a[href="/task/{task.trace_id}"]')).to_be_visible()
    assert_loaded(screen)


def test_trace_search_paginates(screen: Page, ui: str) -> None:
    screen.goto(f"{ui}/search?service=shop&{ALL}")
    rows = screen.get_by_test_id("trace-row")
    expect(rows).to_have_count(100)
    expect(rows.last).to_contain_text("11 spans")
    expect(screen.get_by_role("img", name="duration over time")).to_be_visible()
    assert_loaded(screen)
    screen.get_by_role("button", name="Load 100 more").click()
    expect(rows).to_have_count(200)


def test_span_search_compares_attributes_across_services(screen: Page, ui: str) -> None:
    screen.goto(f"{ui}/search?show=spans&tags=http.response.status_code=500&{ALL}")
    expect(screen.get_by_test_id("found-span")).to_have_count(100)
    screen.get_by_text("Common attributes").click()
    common = screen.locator(".in-common")
    expect(common).to_contain_text(re.compile(r"[\d,]{3,} spans vs\. [\d,]{7,} "))
    expect(common).to_contain_text("estimated from a sample of")
    expect(common).not_to_contain_text("Comparison limited to")
    assert_loaded(screen)


def test_metrics_query_returns_series_per_service(screen: Page, ui: str) -> None:
    screen.goto(f"{ui}/search?traceql={{ }} | rate() by (resource.service.name)&{ALL}")
    for service in SERVICES:
        expect(screen.get_by_role("region", name="Series")).to_contain_text(service)
    assert_loaded(screen)


def test_old_trace_renders_in_every_tab(screen: Page, ui: str) -> None:
    screen.goto(f"{ui}/search?tags=order.id=00000007-1&{ALL}")
    screen.get_by_test_id("trace-row").get_by_role("link").click()
    expect(screen.get_by_role("treegrid")).to_have_attribute("aria-rowcount", "12")
    expect(screen.get_by_test_id("where-time-went")).to_contain_text("Critical path")
    screen.get_by_test_id("span-row").first.click()
    expect(screen.get_by_test_id("span-detail")).to_contain_text("00000007-1")
    assert_loaded(screen)
    screen.keyboard.press("Escape")
    tabs = screen.get_by_role("navigation", name="Trace views")
    for tab, content in {
        "Flame graph": screen.locator("canvas.flame"),
        "Statistics": screen.locator(".span-figures").get_by_text("operation 7"),
        "Logs": screen.get_by_test_id("notice-empty"),
        "Export": screen.get_by_role("link", name="Download Jaeger JSON"),
    }.items():
        tabs.get_by_role("link", name=tab).click()
        expect(content).to_be_visible()
        assert_loaded(screen)
    screen.get_by_role("link", name="Compare").click()
    expect(screen.get_by_test_id("difference-row").first).to_contain_text("operation 0")
    assert_loaded(screen)


def test_service_map_links_to_service_and_operation(screen: Page, ui: str) -> None:
    screen.goto(f"{ui}/services?{ALL}")
    services = screen.get_by_role("table", name="Services")
    assert_lists_all_services(services)
    expect(screen.locator(".map-node").filter(has_text="bank")).to_have_count(1)
    assert_loaded(screen)
    services.get_by_role("link", name="shop", exact=True).click()
    expect(screen.locator(".heat canvas")).to_be_visible()
    expect(screen.locator(".why")).to_contain_text("baseline span")
    assert_loaded(screen)
    operations = screen.get_by_role("table", name="Endpoints")
    # The number in "operation 7" is taken for an id, so endpoints fold it.
    operations.get_by_role("link", name="operation ?").click()
    expect(screen.get_by_role("table", name="Upstream callers")).to_contain_text("web")
    expect(screen.locator(".why")).to_contain_text("baseline span")
    assert_loaded(screen)


def test_task_is_listed_and_confirmed(
    screen: Page, ui: str, task: TaskRecording
) -> None:
    screen.goto(f"{ui}/tasks?{ALL}")
    link = screen.locator(f"[data-trace='{task.trace_id}']").get_by_role("link")
    expect(link).to_be_visible()
    assert_loaded(screen)
    link.click()
    expect(screen.locator("[data-figure=price]")).to_contain_text("Confirmed")
    assert_loaded(screen)


def test_network_view_lists_peers(screen: Page, ui: str) -> None:
    screen.goto(f"{ui}/network?{ALL}")
    connections = screen.get_by_role("region", name="Connections")
    expect(connections).to_contain_text("alice is ahead")
    expect(screen.get_by_role("region", name="Deliveries")).to_contain_text("requester")
    assert_loaded(screen)


def test_logs_are_listed(screen: Page, ui: str) -> None:
    screen.goto(f"{ui}/logs?{ALL}")
    expect(screen.get_by_test_id("log")).to_contain_text("sold out")
    assert_loaded(screen)


def test_alert_rule_shows_history(screen: Page, ui: str) -> None:
    screen.goto(f"{ui}/alerts")
    rule = screen.get_by_test_id("rule")
    rule.get_by_role("link", name="Busy").click()
    expect(rule.get_by_role("figure")).to_be_visible()
    assert_loaded(screen)


def test_import_view_shows_file_input(screen: Page, ui: str) -> None:
    screen.goto(f"{ui}/import")
    expect(screen.locator("input[type=file]")).to_be_visible()
    assert_loaded(screen)


def test_status_view_shows_span_count(screen: Page, ui: str) -> None:
    screen.goto(f"{ui}/about")
    expect(screen.get_by_role("main")).to_contain_text(re.compile(r"10,0\d\d,\d{3}"))
    assert_loaded(screen)
