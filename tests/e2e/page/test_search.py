"""Browser tests of trace search."""

import re
from pathlib import Path
from urllib.parse import urlencode

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from kit.page.access import accessible
from kit.page.spans import MARKUP_NAME, TASK_ID
from kit.processes.stack import StackProcess
from zerostate.stack.selection.call_queries import call_queries
from zerostate.stack.selection.request_queries import Scope
from zerostate.stack.store import CallMetrics, Connection, Durations

pytestmark = [pytest.mark.browser, pytest.mark.e2e]


def query(page: Page) -> Locator:
    return page.get_by_label("TraceQL")


def search(page: Page) -> None:
    page.get_by_role("button", name="Search").click()
    expect(page.get_by_test_id("results")).not_to_have_attribute("aria-busy", "true")


def test_search_result_opens_trace(page: Page, ui: str) -> None:
    page.goto(f"{ui}/search")
    trace_row = page.locator(f'[data-testid=trace-row][data-trace-id="{TASK_ID}"]')
    expect(trace_row).to_contain_text("task.run")
    expect(trace_row).to_contain_text("5 spans")
    expect(trace_row).to_contain_text("1 error")
    expect(trace_row).to_contain_text("1 orphan")
    urls = page.evaluate("performance.getEntriesByType('resource').map(e => e.name)")
    assert sum("/trace-summaries" in url for url in urls) == 1
    accessible(page)
    trace_row.get_by_role("link").click()
    expect(page).to_have_url(f"{ui}/trace/{TASK_ID}")
    page.go_back()
    expect(trace_row).to_be_visible()


@pytest.mark.slow
def test_search_fits_phone_viewport(phone: Page, ui: str) -> None:
    phone.goto(f"{ui}/search?show=spans&tags=fuel=9007199254740993")
    expect(phone.get_by_test_id("found-span")).to_have_count(1)
    accessible(phone)


def test_query_builder_and_editor_stay_in_sync(page: Page, ui: str) -> None:
    page.goto(f"{ui}/search")
    page.get_by_label("Service").select_option("page-executor")
    page.get_by_label("Status").select_option("error")
    expect(query(page)).to_have_value(
        '{ resource.service.name = "page-executor" && status = error }'
    )
    query(page).fill('{ name = "execution.task" && span.fuel > 5 && duration > 1ms }')
    expect(page.get_by_label("Operation")).to_have_value("execution.task")
    expect(page.get_by_label("Min span duration")).to_have_value("1ms")
    expect(page.get_by_label("Attribute").first).to_have_value("span.fuel")
    expect(page.get_by_label("Service")).to_have_value("")
    search(page)
    expect(page.get_by_test_id("trace-row")).to_have_count(1)
    expect(page).to_have_url(re.compile("traceql="))
    query(page).fill("{ .fuel = 1 } >> { }")
    expect(page.get_by_text("cannot be shown in the query builder")).to_be_visible()
    expect(page.get_by_label("Service")).to_be_disabled()
    page.get_by_role("button", name="Reset query").click()
    expect(query(page)).to_have_value("{ }")


def test_label_of_a_figure_can_be_narrowed_and_removed(page: Page, ui: str) -> None:
    service = 'resource.service.name = "page-executor"'
    failed = f"{service} && work:outcome = failed"
    page.goto(f"{ui}/search?{urlencode({'traceql': f'{{ {failed} }}'})}")
    labels = page.get_by_role("list", name="Selected filters")
    expect(labels).to_contain_text("Failed requests and jobs of page-executor")
    accessible(page)
    page.get_by_label("Min span duration").fill("1ms")
    expect(query(page)).to_have_value(f"{{ {failed} && duration >= 1ms }}")
    labels.get_by_role("button").click()
    expect(query(page)).to_have_value(f"{{ {service} && duration >= 1ms }}")
    expect(labels).to_be_hidden()


def test_label_of_an_edge_can_be_narrowed_and_removed(page: Page, ui: str) -> None:
    edge = CallMetrics(
        minute=0,
        client="web",
        server="api",
        connection=Connection.REQUEST,
        failed=1,
        client_durations=Durations(),
        server_durations=Durations(),
        peers=("api:80",),
    )
    ends = Scope.of_service("web"), Scope.of_service("api")
    queries = call_queries(edge, *ends, has_failures=True, has_rejections=True)
    page.goto(f"{ui}/search?{urlencode({'traceql': queries['all']})}")
    labels = page.get_by_role("list", name="Selected filters")
    expect(labels).to_contain_text("Calls from web to api")
    query(page).fill(queries["rejected"])
    expect(labels).to_contain_text("Rejected calls from web to api")
    query(page).fill(queries["failed"])
    expect(labels).to_contain_text("Failed calls from web to api")
    page.get_by_label("Min span duration").fill("1ms")
    narrowed = f"{queries['failed']} | {{ duration >= 1ms }}"
    expect(query(page)).to_have_value(narrowed)
    search(page)
    expect(page.get_by_label("Min span duration")).to_have_value("1ms")
    labels.get_by_role("button").click()
    expect(query(page)).to_have_value("{ duration >= 1ms }")
    expect(labels).to_be_hidden()


def test_words_find_traces_from_builder_and_editor(page: Page, ui: str) -> None:
    page.goto(f"{ui}/search")
    words = page.get_by_label("Words")
    words.fill("7199254740993")
    words.press("Enter")
    expect(page).to_have_url(re.compile("contains"))
    expect(page.get_by_test_id("trace-row")).to_have_count(1)
    expect(page.get_by_test_id("trace-row")).to_have_attribute("data-trace-id", TASK_ID)
    query(page).fill('FUEL "<b> absent"')
    query(page).press("Enter")
    expect(query(page)).to_have_value('{ contains("FUEL") && contains("<b> absent") }')
    expect(words).to_have_value('FUEL "<b> absent"')
    page.get_by_role("link", name='Search without contains("<b> absent")').click()
    expect(words).to_have_value("FUEL")
    expect(page.locator(f'[data-trace-id="{TASK_ID}"]')).to_be_visible()
    accessible(page)


def test_autocomplete_supports_keyboard_selection(page: Page, ui: str) -> None:
    page.goto(f"{ui}/search?show=spans")
    query(page).fill("{ ")
    query(page).press_sequentially("fue")
    options = page.get_by_role("listbox").get_by_role("option")
    expect(options).to_have_text(["span.fuel"])
    page.keyboard.press("ArrowDown")
    expect(options).to_have_attribute("aria-selected", "true")
    page.keyboard.press("Enter")
    expect(query(page)).to_have_value("{ span.fuel ")
    query(page).press_sequentially("= ")
    expect(options).to_have_text(["9007199254740993"])
    accessible(page)
    options.click()
    query(page).press_sequentially(" }")
    page.keyboard.press("Enter")
    expect(page.get_by_test_id("found-span")).to_have_count(1)
    expect(query(page)).to_be_focused()


def test_truncated_lists_are_marked(page: Page, ui: str) -> None:
    values = {"tagValues": [], "metrics": {"completedJobs": 0, "totalJobs": 1}}
    page.route("**/values?*", lambda route: route.fulfill(json=values))
    page.route(
        "**/api/v3/operations?*",
        lambda route: route.fulfill(
            json={"operations": [{"name": "GET"}]},
            headers={"ZeroState-Truncated": "true"},
        ),
    )
    page.goto(f"{ui}/search")
    page.get_by_label("Service").select_option(index=1)
    expect(page.get_by_label("Operation")).to_contain_text("operations may be missing")
    query(page).fill("{ span.fuel = ")
    expect(page.get_by_role("listbox")).to_have_text("This list may be incomplete")
    accessible(page)


def test_syntax_error_is_highlighted_at_its_position(browser: Browser, ui: str) -> None:
    # Unmonitored page: the browser logs the 400 response to its console.
    page = browser.new_page()
    page.goto(f"{ui}/search?traceql=%7B%20duration%20%3E%20%7D")
    expect(page.get_by_role("alert")).to_contain_text("expected a value, found “}”")
    expect(page.locator(".t-here")).to_have_text("}")
    expect(query(page)).to_be_focused()
    page.close()


def test_empty_result_suggests_alternative_queries(page: Page, ui: str) -> None:
    page.goto(f"{ui}/search?service=page-executor&tags=fuel%3D1")
    notice = page.get_by_test_id("notice-empty")
    expect(notice).to_contain_text("No matches in any stored trace")
    notice.get_by_role("link", name=re.compile("without .fuel = 1")).click()
    expect(page.get_by_test_id("trace-row").first).to_be_visible()


def test_metrics_query_series_link_to_traces(page: Page, ui: str) -> None:
    page.goto(f"{ui}/search")
    query(page).fill("{ } | count_over_time() by (resource.service.name)")
    search(page)
    series = page.get_by_role("region", name="Series").get_by_role("row")
    expect(series.filter(has_text=MARKUP_NAME)).to_be_visible()
    accessible(page)
    series.filter(has_text="page-executor").get_by_role("link", name="Traces").click()
    expect(query(page)).to_have_value('{ resource.service.name = "page-executor" }')
    expect(page.get_by_test_id("trace-row")).to_have_count(2)
    page.get_by_label("Sort order").select_option("Longest first")
    expect(page).to_have_url(re.compile("sort=longest"))
    expect(page.get_by_test_id("trace-row").first).to_contain_text("task.run")


def test_common_attributes_compares_matches_with_baseline(page: Page, ui: str) -> None:
    page.goto(f"{ui}/search?service=page-executor&tags=error=true")
    page.get_by_text("Common attributes").click()
    expect(page.get_by_text("1 span vs. 2 baseline spans")).to_be_visible()


def test_scatter_plot_selection_narrows_search(page: Page, ui: str) -> None:
    page.goto(f"{ui}/search?show=spans&service=page-odd")
    chart = page.get_by_role("img", name="duration over time")
    box = chart.bounding_box()
    assert box is not None
    page.mouse.move(box["x"] + 80, box["y"] + 5)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] - 5, box["y"] + 185, steps=3)
    page.mouse.up()
    expect(page).to_have_url(re.compile("start=.*end="))
    expect(query(page)).to_have_value(re.compile("page-odd.*duration >= .*duration <="))
    expect(page.get_by_test_id("found-span")).to_have_count(3)


def test_operation_filter_preserves_whitespace_in_names(page: Page, ui: str) -> None:
    page.goto(f"{ui}/search?service=page-odd")
    rows = page.get_by_test_id("trace-row")
    unnamed = rows.filter(has_text="unnamed")
    expect(unnamed).to_have_count(1)
    expect(page.get_by_text("Root span missing")).to_have_count(0)
    for shown in ("GET␣", "two\\nlines"):
        page.get_by_label("Operation").select_option(label=shown)
        search(page)
        expect(rows).to_have_count(1)
        expect(rows).to_contain_text(shown)


def test_search_on_empty_store_shows_setup_hint(page: Page, tmp_path: Path) -> None:
    with StackProcess(tmp_path) as stack:
        page.goto(f"{stack.ready['ui']}/search")
        expect(page.get_by_test_id("notice-empty")).to_contain_text("zerostate doctor")
        page.goto("about:blank")
