"""The first sentence that the UI shows for each problem in ``examples/shop``."""

import subprocess
import sys
from pathlib import Path

import pytest
from playwright.sync_api import expect

from kit.processes.stack import StackProcess
from kit.stack.shop import RECORDING

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def shop_ui(tmp_path_factory):
    with StackProcess(tmp_path_factory.mktemp("shop")) as stack:
        url = stack.ready["ui"]
        words = "trace", "import", "--shift-to-now", "--url", url, RECORDING
        # Playwright's event loop occupies this thread.
        command = [Path(sys.executable).with_name("zerostate"), *words]
        subprocess.run(command, check=True, capture_output=True)
        yield url


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/trace/aea4ba82", "Error origin in payments: POST /charge"),
        ("/trace/78509ca9", "payments may have crashed"),
        ("/service?name=payments", "url.query = sku=giftcard"),
        ("/service?name=orders", "did not respond to orders and may have crashed"),
        ("/service?name=payments&compare=slow", "x-customer = globex"),
        ("/service?name=orders&compare=slow", "x_customer = globex"),
        (
            "/service?name=orders&compare=versions",
            "GET /products/{pid} in orders is slower",
        ),
    ],
)
def test_first_sentence_names_the_cause(browser, shop_ui, path, expected):
    with browser.new_page() as page:
        page.goto(shop_ui + path)
        expect(page.locator(".where, .why-first").first).to_contain_text(expected)


def test_time_breakdown_includes_uninstrumented_peer_and_self_time(browser, shop_ui):
    with browser.new_page() as page:
        page.goto(f"{shop_ui}/service?name=payments&operation=POST+/charge&kind=server")
        rows = page.get_by_role("table", name="Downstream calls").get_by_role(
            "rowheader"
        )
        expect(rows).to_contain_text(["GET", "Self time"])


@pytest.mark.parametrize(
    ("link", "cause"),
    [
        ("FROM order_items", "40 similar queries"),
        ("x-customer = globex", "/authorize"),
        ("NullPointerException in payments", "url.query = sku=giftcard"),
        ("SELECT pg_sleep", "Waited 2 min 30 s for postgresql"),
        ("payments was unreachable", "Connection refused"),
        ("orders 1.5.0", "GET /products/{pid} spent 185 ms instead of"),
    ],
)
def test_overview_leads_to_the_cause_in_one_click(browser, shop_ui, link, cause):
    with browser.new_page() as page:
        page.goto(shop_ui)
        page.get_by_role("link", name=link).click()
        expect(page.locator(".home")).to_have_count(0)
        expect(page.locator("main")).to_contain_text(cause)


def test_link_to_a_comparison_opens_with_it(browser, shop_ui):
    with browser.new_page() as page:
        page.goto(f"{shop_ui}/service?name=orders&compare=versions")
        expect(page.get_by_role("table", name="Endpoints")).to_be_visible()
        versions = page.get_by_role("table", name="Versions")
        expect(versions).to_be_in_viewport(ratio=1)


def test_service_lists_its_incidents_and_errors_before_its_queries(browser, shop_ui):
    with browser.new_page() as page:
        page.goto(f"{shop_ui}/service?name=payments")
        expect(page.get_by_test_id("error-group").first).to_contain_text("payments")
        titles = ["Endpoints", "Incidents", "Errors", "Queries"]
        expect(page.locator(".card-head h2")).to_contain_text(titles)


def test_queries_show_their_database_and_can_be_filtered(browser, shop_ui):
    with browser.new_page() as page:
        page.goto(f"{shop_ui}/queries")
        rows = page.get_by_role("table", name="Queries").locator("tbody tr")
        page.get_by_label("Filter queries").fill("pg_sleep")
        expect(rows).to_have_count(1)
        expect(rows.locator("[data-label=Database]")).to_contain_text("postgresql")
        page.reload()
        expect(rows).to_have_count(1)


def test_trace_results_have_headings_and_rows_of_one_height(browser, shop_ui):
    with browser.new_page() as page:
        page.goto(f"{shop_ui}/search?service=storefront")
        expect(page.locator(".trace-headings")).to_contain_text("Duration")
        heights = page.get_by_test_id("trace-row").evaluate_all(
            "rows => rows.slice(0, 8).map(row => (row.scrollIntoView(), row.offsetHeight))"
        )
        assert len(set(heights)) == 1


def test_phone_shows_entire_span_names_and_tick_labels(browser, shop_ui):
    is_clipped = (
        "e => e.scrollWidth > e.clientWidth || e.scrollHeight > e.clientHeight + 2"
    )
    with browser.new_page(viewport={"width": 390, "height": 844}) as page:
        page.goto(f"{shop_ui}/trace/c7816a23")
        expect(page.get_by_test_id("span-row")).to_have_count(9)
        for label in page.locator(".span-name, .tick:visible").all():
            assert not label.evaluate(is_clipped), label.inner_text()
