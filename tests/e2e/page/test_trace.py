"""Browser tests of the trace timeline, span details and links."""

import re

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from kit.page.access import accessible, fits
from kit.page.spans import (
    HOSTILE_ID,
    LOST_PARENT,
    MARKUP,
    MARKUP_NAME,
    OTHER_ID,
    STEP,
    TASK_ID,
    WORK,
    send,
)
from kit.processes.stack import StackProcess
from kit.stack.partial_traces import PARTIAL, with_state
from kit.stack.spans import of_service, span, span_id

pytestmark = [pytest.mark.browser, pytest.mark.e2e]


def row(page: Page, name: str) -> Locator:
    return page.get_by_test_id("span-row").and_(
        page.locator(f'[data-span-name="{name}"]')
    )


def test_timeline_shows_span_tree_and_details(page: Page, ui: str) -> None:
    page.goto(f"{ui}/trace/{TASK_ID}")
    expect(page.get_by_test_id("trace-id")).to_have_text(TASK_ID)
    legend = page.get_by_test_id("service-legend")
    expect(legend).to_contain_text("page-executor")
    expect(legend).to_contain_text("page-requester")

    levels = {
        line.get_attribute("data-span-name"): line.get_attribute("aria-level")
        for line in page.get_by_test_id("span-row").all()
    }
    assert levels == {
        "task.run": "1",
        "execution.task": "2",
        "execution.wasm.execute": "3",
        MARKUP_NAME: "2",
        "orphan": "2",
    }
    missing = page.get_by_test_id("missing-parent-row")
    expect(missing).to_have_count(1)
    expect(missing).to_contain_text(f"{LOST_PARENT:016x}")
    expect(missing).to_contain_text("Span not received")

    line = row(page, "execution.wasm.execute").get_by_test_id("on-path")
    expect(line).to_have_attribute("title", "30% of the critical path")

    row(page, "execution.wasm.execute").click()
    detail = page.get_by_test_id("span-detail")
    expect(detail).to_contain_text("out of fuel")
    expect(detail).to_contain_text("RuntimeError")
    expect(detail).to_contain_text("receipt.issued")
    expect(detail).to_contain_text("+5 ms")
    expect(detail).to_contain_text("pid 4711")
    expect(page).to_have_url(re.compile(f"span={span_id(STEP).hex()}$"))


def test_attributes_preserve_int64_and_escape_markup(page: Page, ui: str) -> None:
    page.goto(f"{ui}/trace/{TASK_ID}?span={span_id(WORK).hex()}")
    detail = page.get_by_test_id("span-detail")
    expect(detail).to_contain_text("9007199254740993")
    expect(detail).to_contain_text("SERVER")
    expect(detail).not_to_contain_text("x" * 4000)
    detail.get_by_role("button", name="Show all 4,000 characters").click()
    expect(detail).to_contain_text("x" * 4000)

    row(page, MARKUP_NAME).click()
    expect(detail).to_have_attribute("data-span-id", span_id(MARKUP).hex())
    expect(detail.get_by_role("heading", level=2)).to_have_text(MARKUP_NAME)
    expect(detail).to_contain_text("<script>alert(2)</script>")
    expect(detail).to_contain_text("<b onmouseover=alert(3)>bold</b>")
    expect(page.locator("img[src=x], main script, b[onmouseover]")).to_have_count(0)


def test_timeline_keyboard_navigation(page: Page, ui: str) -> None:
    page.goto(f"{ui}/trace/{TASK_ID}")
    detail = page.get_by_test_id("span-detail")
    row(page, "task.run").focus()
    page.keyboard.press("ArrowDown")
    expect(row(page, "execution.task")).to_be_focused()
    page.keyboard.press("Enter")
    expect(detail).to_have_attribute("data-span-id", span_id(WORK).hex())
    page.keyboard.press("Escape")
    expect(detail).to_have_count(0)
    expect(row(page, "execution.task")).to_be_focused()
    page.keyboard.press("ArrowLeft")
    expect(row(page, "execution.task")).to_have_attribute("aria-expanded", "false")
    expect(row(page, "execution.wasm.execute")).to_have_count(0)
    page.keyboard.press("ArrowRight")
    page.keyboard.press("ArrowRight")
    expect(row(page, "execution.wasm.execute")).to_be_focused()
    page.keyboard.press("ArrowUp")
    page.keyboard.press("ArrowUp")
    expect(row(page, "task.run")).to_be_focused()


def test_span_links_navigate_between_traces(page: Page, ui: str) -> None:
    page.goto(f"{ui}/trace/{TASK_ID}")
    linked = page.get_by_test_id("linked-trace")
    expect(linked).to_have_attribute("data-trace-id", OTHER_ID)
    linked.get_by_role("link").click()
    expect(page.get_by_test_id("span-detail")).to_contain_text("other.root")
    back = page.get_by_test_id("linked-trace")
    expect(back).to_have_attribute("data-trace-id", TASK_ID)
    page.go_back()
    row(page, "task.run").click()
    page.get_by_test_id("span-detail").get_by_role("link").click()
    expect(page).to_have_url(re.compile(f"/trace/{OTHER_ID}\\?span="))
    expect(page.get_by_test_id("span-detail")).to_contain_text("other.root")


def test_unknown_trace_shows_not_found(browser: Browser, ui: str) -> None:
    # Unmonitored page: the browser logs the 404 response to its console.
    page = browser.new_page()
    page.goto(f"{ui}/trace/{'ab' * 16}")
    expect(page.get_by_test_id("notice-error")).to_contain_text("Trace not found")
    page.close()


@pytest.mark.slow
def test_timeline_virtualises_rows(page: Page, ui: str, stack: StackProcess) -> None:
    calls = [
        span(0xB16, n, f"call {n}", parent=1, start_ms=n, error=n < 100)
        for n in range(2, 2001)
    ]
    root = span(0xB16, 1, "all", duration_ms=2001)
    # Backdated so that these errors do not crowd out those of other tests.
    send(stack, of_service("many", root, *calls), ago_min=120)
    page.goto(f"{ui}/trace/{0xB16:032x}")
    grid = page.get_by_role("treegrid")
    expect(grid).to_have_attribute("aria-rowcount", "2001")
    row(page, "all").focus()
    page.keyboard.press("End")
    expect(row(page, "call 2000")).to_be_focused()
    expect(row(page, "call 2000")).to_have_attribute("aria-rowindex", "2001")
    expect(row(page, "call 1990")).to_be_in_viewport()
    expect(row(page, "call 2")).to_have_count(0)
    assert page.get_by_test_id("span-row").count() < 100
    # Recycled rows retain no state from their previous spans.
    expect(grid.get_by_text("ERROR")).to_have_count(0)
    expect(grid.locator(".failed, [aria-expanded]")).to_have_count(0)
    names = grid.locator(".span-name").all_text_contents()
    assert names == [f"call {n}" for n in range(2001 - len(names), 2001)]
    page.keyboard.press("Home")
    expect(row(page, "call 2")).to_be_in_viewport()


@pytest.mark.slow
def test_filters_keep_ancestors_and_search_matches_attributes(
    page: Page, ui: str
) -> None:
    page.goto(f"{ui}/trace/{TASK_ID}")
    rows = page.get_by_test_id("span-row")
    page.get_by_role("button", name="Errors only").click()
    expect(rows).to_have_count(3)
    expect(page).to_have_url(re.compile("only=errors"))
    page.reload()
    expect(rows).to_have_count(3)
    page.get_by_role("button", name="Errors only").click()
    page.get_by_test_id("service-legend").get_by_text("page-executor").click()
    expect(row(page, MARKUP_NAME)).to_have_count(0)
    expect(row(page, "task.run")).to_be_visible()

    # The match is in an attribute of a span that the filter hides.
    search = page.get_by_role("searchbox", name="Find in trace")
    search.fill("ONMOUSEOVER")
    expect(page.locator(".find-count")).to_have_text("1")
    search.press("Enter")
    expect(row(page, MARKUP_NAME)).to_have_attribute("aria-selected", "true")


def test_minimap_drag_zooms_and_updates_url(page: Page, ui: str) -> None:
    page.goto(f"{ui}/trace/{TASK_ID}")
    expect(row(page, "task.run")).to_be_visible()
    # Linked traces and findings load later and shift the layout.
    expect(page.get_by_test_id("linked-trace")).to_be_visible()
    expect(page.get_by_role("region", name="Findings")).to_contain_text("Incomplete")
    page.locator(".overview").scroll_into_view_if_needed()
    box = page.locator(".overview").bounding_box()
    assert box is not None
    page.mouse.move(box["x"] + box["width"] * 0.5, box["y"] + 20)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] * 0.9, box["y"] + 20, steps=3)
    page.mouse.up()
    expect(page).to_have_url(re.compile(r"part=0\.50\d*-0\.90"))
    scale = page.get_by_role("columnheader", name="Time")
    expect(scale).to_contain_text("50 ms")
    expect(scale).not_to_contain_text("100 ms")
    row(page, "task.run").focus()
    page.keyboard.press("0")
    expect(scale).to_contain_text("100 ms")


def test_header_shows_critical_path_summary(page: Page, ui: str) -> None:
    page.goto(f"{ui}/trace/{TASK_ID}")
    where = page.get_by_test_id("where-time-went")
    expect(where).to_contain_text("50% (50 ms) in page-requester: task.run")


def test_linked_span_details_show_critical_path(page: Page, ui: str) -> None:
    page.goto(f"{ui}/trace/{TASK_ID}")
    link = page.get_by_test_id("where-time-went").get_by_role("link")
    page.goto(f"{ui}{link.get_attribute('href')}")
    expect(page.get_by_test_id("span-detail")).to_contain_text("Critical path50 ms")


def test_header_links_to_error_origin(page: Page, ui: str) -> None:
    page.goto(f"{ui}/trace/{TASK_ID}")
    where = page.get_by_test_id("where-it-failed")
    expect(where).to_have_text(
        "Error origin (root span succeeded) in page-executor: "
        "execution.wasm.execute \N{EN DASH} RuntimeError: the fuel ran out"
    )
    where.get_by_role("link").click()
    expect(page.get_by_test_id("span-detail")).to_contain_text("the fuel ran out")


def test_untrusted_strings_are_accessible_on_phone(phone: Page, ui: str) -> None:
    phone.goto(f"{ui}/trace/{HOSTILE_ID}")
    expect(phone.get_by_test_id("span-row")).to_have_count(3)
    accessible(phone)
    phone.get_by_test_id("span-row").first.click()
    expect(
        phone.get_by_role("button", name="Show all 1,000,003 characters")
    ).to_be_visible()
    fits(phone)


def test_trace_distinguishes_reported_and_unshared_spans(
    page: Page, ui: str, stack: StackProcess
) -> None:
    trace, unshared = 0x2929, (("peer.shares_spans", False),)
    reported = (
        ("zerostate.reported.by", "12D3KooWBob"),
        ("zerostate.reported.clock_offset_ns", 5_000_000_000),
        ("zerostate.reported.omitted_spans", 3),
    )
    send(
        stack,
        of_service(
            "page-requester",
            span(trace, 1, "task.run"),
            span(trace, 2, "p2p.message.task_result", parent=9, attributes=unshared),
        ),
        of_service(
            "page-executor", span(trace, 3, "guild.join", parent=1), resource=reported
        ),
    )
    page.goto(f"{ui}/trace/{trace:032x}")

    expect(page.get_by_test_id("missing-parent-row")).to_contain_text("does not share")
    expect(page.locator(".head-facts")).not_to_contain_text("Orphans")
    expect(page.get_by_test_id("reporters")).to_contain_text(
        "page-executor. Incomplete"
    )
    row(page, "guild.join").click()
    expect(page.get_by_test_id("reported-by")).to_contain_text("12D3KooWBob")
    expect(page.get_by_test_id("reported-by")).to_contain_text("5 s ahead")


def test_partial_trace_says_that_it_was_not_sampled(
    page: Page, ui: str, stack: StackProcess
) -> None:
    trace = 0x2930
    failed = span(trace, 2, "charge", parent=1, error=True)
    send(stack, of_service("page-partial", with_state(failed, PARTIAL)))
    page.goto(f"{ui}/trace/{trace:032x}")

    expect(page.get_by_test_id("partial-trace")).to_contain_text("was not sampled")
    expect(page.get_by_test_id("missing-parent-row")).to_contain_text("Not sampled")
    expect(page.locator(".trace-head")).not_to_contain_text("Orphans")
    expect(page.locator(".trace-head")).not_to_contain_text("Root span missing")
