"""Browser tests of the Overview."""

import pytest
from playwright.sync_api import Page, expect

from kit.page.access import accessible
from kit.page.spans import MARKUP_NAME, TASK_ID

pytestmark = [pytest.mark.browser, pytest.mark.e2e]


def test_overview_links_errors_to_their_spans(page: Page, ui: str) -> None:
    page.goto(ui)
    services = page.get_by_role("table").first
    expect(services).to_contain_text(MARKUP_NAME)
    group = page.get_by_test_id("error-group").filter(has_text="the fuel ran out")
    expect(group).to_be_visible()
    expect(page.locator(f'a[href="/task/{TASK_ID}"]')).to_be_visible()
    expect(page.locator("[aria-busy]")).to_have_count(0)
    accessible(page)
    group.get_by_role("link").click()
    sample = page.locator("details[open] a[href^='/trace/']").first
    expect(sample).to_be_visible()
    expect(page.locator("[aria-busy]")).to_have_count(0)
    accessible(page)
    sample.click()
    expect(page.get_by_test_id("span-detail")).to_contain_text("execution.wasm.execute")


@pytest.mark.slow
def test_overview_fits_phone_viewport(phone: Page, ui: str) -> None:
    phone.goto(ui)
    services = phone.get_by_role("table").first
    expect(services).to_contain_text("page-executor")
    expect(phone.locator("[aria-busy]")).to_have_count(0)
    assert services.evaluate(
        "table => table.offsetWidth <= table.parentElement.clientWidth"
    )
    accessible(phone)
