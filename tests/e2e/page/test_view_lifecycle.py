"""Browser tests of navigation between views, and of what a removed view leaves behind."""

import re

import pytest
from playwright.sync_api import expect

from kit.page.access import fits
from kit.page.spans import send
from kit.processes.stack import StackProcess
from kit.stack.spans import of_service, span
from zerostate.stack.otlp import SpanKind

pytestmark = [pytest.mark.browser, pytest.mark.e2e, pytest.mark.slow]

COUNT_OBSERVERS = """() => {
  const active = (window.observers = new Set());
  const { observe, disconnect } = MutationObserver.prototype;
  MutationObserver.prototype.observe = function (target, options) {
    if (options.attributeFilter?.includes("data-theme")) active.add(this);
    observe.call(this, target, options);
  };
  MutationObserver.prototype.disconnect = function () {
    active.delete(this);
    disconnect.call(this);
  };
}"""


def go(page, name):
    page.get_by_role("navigation", name="Main").get_by_role("link", name=name).click()


def test_search_needs_no_secure_context_and_releases_its_chart(page, ui):
    page.goto(f"{ui}/about")
    page.evaluate("() => delete Crypto.prototype.randomUUID")
    page.evaluate(COUNT_OBSERVERS)
    go(page, "Traces")
    page.wait_for_function("() => observers.size === 1")
    go(page, "Status")
    page.wait_for_function("() => observers.size === 0")


def test_previous_view_is_inert_while_the_next_one_loads(page, ui):
    page.goto(f"{ui}/services")
    held = []
    page.route("**/api/zs/metrics?*", lambda route: held.append(route))  # noqa: PLW0108  # Playwright cannot wrap a built-in method
    with page.expect_request("**/api/zs/metrics?*"):
        go(page, "Metrics")
    expect(page.locator("main > :not([inert])")).to_have_count(0)


def test_typed_time_is_applied_on_enter(page, ui):
    url = f"{ui}/logs?start=2023-11-14T10:00:00Z&end=2023-11-20T10:00:00Z"
    page.goto(url)
    page.get_by_label("From").focus()
    page.keyboard.type("10")
    assert page.url == url
    page.keyboard.press("Enter")
    expect(page).to_have_url(re.compile("start=2023-10-1"))


def test_traces_hides_background_calls_unless_there_are_no_others(page, tmp_path):
    rows = page.get_by_test_id("trace-row")
    with StackProcess(tmp_path) as stack:
        send(stack, of_service("worker", span(1, 1, "BRPOP", kind=SpanKind.CLIENT)))
        page.goto(f"{stack.ready['ui']}/search")
        expect(rows).to_contain_text(["BRPOP"])
        send(stack, of_service("web", span(2, 1, "GET /", kind=SpanKind.SERVER)))
        page.reload()
        expect(rows).to_have_text([re.compile("GET /")])
        page.get_by_label("Hide background calls").click()
        expect(rows).to_have_count(2)
        page.goto("about:blank")


def test_navigation_is_one_row_on_a_phone(phone, ui):
    phone.goto(f"{ui}/about")
    links = phone.get_by_role("navigation", name="Main").get_by_role("link")
    expect(links.last).to_be_in_viewport()
    assert links.first.bounding_box()["y"] == links.last.bounding_box()["y"]
    fits(phone)
