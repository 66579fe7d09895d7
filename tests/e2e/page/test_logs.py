"""Browser tests of log search and log-to-trace navigation."""

import json
import re
import time

import httpx
import pytest
from playwright.sync_api import Page, expect

from kit.page.access import accessible, fits
from kit.page.spans import STEP, TASK_ID
from kit.processes.stack import StackProcess
from kit.stack.logs import log_request, text_record
from kit.stack.spans import span_id
from zerostate.units import NS_PER_S

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

HOSTILE = "<img src=x onerror=alert(1)> \u202egnihton " + "x" * 9_000


@pytest.fixture
def _logged(stack: StackProcess) -> None:
    now_ns = time.time_ns()
    trace_id = bytes.fromhex(TASK_ID)
    failure = text_record("out of fuel\nafter 5 ms", now_ns, trace_id=trace_id)
    failure.span_id, failure.severity_number = span_id(STEP), 17
    failure.attributes.add(key="task.id").value.string_value = "t-1"
    other = text_record(HOSTILE, now_ns - NS_PER_S, severity_number=9)
    response = httpx.post(
        f"{stack.ready['otlp_http']}/v1/logs",
        content=log_request(failure, other, service="page-executor"),
        headers={"content-type": "application/x-protobuf"},
    )
    assert response.status_code == 200


@pytest.mark.usefixtures("_logged")
def test_log_search_result_links_to_its_span(page: Page, phone: Page, ui: str) -> None:
    page.goto(f"{ui}/logs")
    lines = page.get_by_test_id("log")
    expect(lines).to_have_count(2)
    expect(page.get_by_role("figure")).to_be_visible()
    lines.last.locator("summary").click()
    expect(lines.last).to_contain_text("Show all")
    accessible(page)

    page.get_by_role("searchbox", name="Message").fill("FUEL")
    page.get_by_role("textbox", name="Attributes").fill("task.id=t-1")
    page.get_by_role("combobox", name="Severity").select_option("Error and above")
    expect(page).to_have_url(re.compile(r"words=FUEL.*severity=error"))
    expect(lines).to_have_count(1)
    lines.get_by_role("link").click()
    detail = page.get_by_test_id("span-detail")
    expect(detail).to_have_attribute("data-span-id", span_id(STEP).hex())
    expect(detail.get_by_test_id("log")).to_contain_text("out of fuel")
    detail.get_by_role("link", name="View trace logs").click()
    expect(lines).to_contain_text("execution.wasm.execute")

    phone.goto(f"{ui}/logs")
    expect(phone.get_by_test_id("log")).to_have_count(2)
    fits(phone)


@pytest.mark.usefixtures("_logged")
def test_chart_follows_a_change_of_the_system_theme(page: Page, ui: str) -> None:
    page.goto(f"{ui}/logs")
    page.get_by_role("button", name="Live").click()
    marker = page.locator(".u-legend .u-marker").last
    light = marker.evaluate("marker => getComputedStyle(marker).borderTopColor")
    page.emulate_media(color_scheme="dark")
    expect(marker).not_to_have_css("border-top-color", light)


def test_records_are_filtered_by_their_values_and_shown_in_context(
    page: Page, phone: Page, own_stack: StackProcess
) -> None:
    now_ns = time.time_ns()
    customer = '<b>"Ann" Lee</b>'
    order = {
        "level": "error",
        "logger": "pay",
        "msg": "declined",
        "order": {"by": customer},
    }
    texts = ["start -v", "retry", "ping", json.dumps(order), "retry", "done"]
    records = (text_record(text, now_ns) for text in texts)
    response = httpx.post(
        f"{own_stack.ready['otlp_http']}/v1/logs",
        content=log_request(*records, scope="app", resource={"process.pid": 1})
        + log_request(text_record("other", now_ns), resource={"process.pid": 2}),
        headers={"content-type": "application/x-protobuf"},
    )
    assert response.status_code == 200
    page.goto(f"{own_stack.ready['ui']}/logs")
    lines, box = (
        page.get_by_test_id("log"),
        page.get_by_role("searchbox", name="Message"),
    )

    for text, count in (("-ping -retry", 4), ('"-v"', 1), ("retry", 2)):
        box.fill(text)
        box.press("Enter")
        expect(lines).to_have_count(count)
        expect(box).to_have_value(text)

    # This is the older of two identical records.
    lines.last.locator("summary").click()
    page.get_by_role("button", name="Show surrounding lines").click()
    context = page.get_by_test_id("log-context").get_by_test_id("log")
    texts[3] = f"declined level=error logger=pay order.by={customer}"
    expect(context.locator(".log-text")).to_have_text(texts)
    expect(context.nth(1)).to_have_attribute("aria-current", "true")

    box.fill("")
    box.press("Enter")
    expect(lines).to_have_count(7)
    declined = lines.filter(has_text="declined").first
    expect(declined.locator(".log-logger")).to_have_text("pay")
    declined.locator("summary").click()
    page.get_by_role("link", name="Filter by order.by").click()
    expect(lines).to_have_count(1)
    declined.locator("summary").click()
    page.get_by_role("link", name="Filter by this logger").click()
    expect(page.get_by_role("textbox", name="Logger")).to_have_value("pay")
    box.fill("-ping")
    box.press("Enter")
    expect(page).to_have_url(re.compile(r"exclude=ping&logger=pay&attributes=order"))
    expect(lines).to_have_count(1)

    phone.goto(page.url)
    for each in (page, phone):
        each.get_by_test_id("log").locator("summary").click()
        each.get_by_role("button", name="Show surrounding lines").click()
        expect(each.get_by_test_id("log")).to_have_count(7)
    accessible(page)
    fits(phone)
