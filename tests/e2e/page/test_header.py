"""Browser tests of the header: the search box and keyboard shortcuts."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, expect

from kit.page.access import accessible
from kit.page.spans import TASK_ID

pytestmark = [pytest.mark.browser, pytest.mark.e2e]


@pytest.fixture(autouse=True)
def _restore_viewport(page: Page) -> Iterator[None]:
    """Undo a test's resizing, because all browser tests share the page."""
    size = page.viewport_size
    yield
    page.set_viewport_size(size)


def test_trace_id_prefix_opens_trace(page: Page, ui: str) -> None:
    page.goto(f"{ui}/about")
    page.get_by_role("textbox", name="Trace ID").fill(TASK_ID[:12].upper())
    page.get_by_role("button", name="Look up").click()
    expect(page).to_have_url(f"{ui}/trace/{TASK_ID}")
    expect(page.get_by_test_id("trace-id")).to_have_text(TASK_ID)


def test_keyboard_shortcuts_navigate_and_open_help(page: Page, ui: str) -> None:
    page.goto(f"{ui}/about")
    expect(page.get_by_role("heading", level=1)).to_be_visible()
    page.keyboard.press("?")
    keys = page.get_by_role("dialog", name="Keyboard shortcuts")
    expect(keys).to_contain_text("Go to Alerts")
    accessible(page)
    page.keyboard.press("Escape")
    expect(keys).to_have_count(0)
    page.keyboard.press("/")
    field = page.get_by_role("textbox", name="Trace ID")
    expect(field).to_be_focused()
    page.keyboard.type("ga/?")
    expect(field).to_have_value("ga/?")
    field.blur()
    page.keyboard.press("g")
    page.keyboard.press("a")
    expect(page).to_have_url(f"{ui}/alerts")


@pytest.mark.parametrize("width", [1_024, 1_210, 1_280, 1_410])
def test_every_link_of_the_navigation_is_visible(
    page: Page, ui: str, width: int
) -> None:
    page.set_viewport_size({"width": width, "height": 800})
    page.goto(f"{ui}/about")
    navigation = page.get_by_role("navigation", name="Main")
    # The class adds the links of the task network.
    hidden_px = navigation.evaluate("""each => {
        document.body.classList.add("has-peers");
        return each.scrollWidth - each.clientWidth;
    }""")

    assert hidden_px == 0


@pytest.mark.parametrize("first_width", [390, 1_280])
@pytest.mark.parametrize("path", ["queues", "about"])
def test_current_link_is_visible_on_a_narrow_screen(
    page: Page, ui: str, path: str, first_width: int
) -> None:
    page.set_viewport_size({"width": first_width, "height": 844})
    tags = {"scopes": [{"tags": ["peer.id"]}], "metrics": {}}
    page.route("**/search/tags?scope=span", lambda route: route.fulfill(json=tags))
    page.goto(f"{ui}/{path}")
    expect(page.locator("body")).to_contain_class("has-peers")

    page.set_viewport_size({"width": 390, "height": 844})

    link = page.get_by_label("Main").locator("[aria-current]")
    expect(link).to_be_in_viewport(ratio=0.99)


def test_header_is_one_row_with_the_links_of_the_task_network(
    page: Page, ui: str
) -> None:
    page.set_viewport_size({"width": 1_280, "height": 800})
    tags = {"scopes": [{"tags": ["peer.id"]}], "metrics": {}}
    page.route("**/search/tags?scope=span", lambda route: route.fulfill(json=tags))
    page.goto(f"{ui}/about")

    expect(page.get_by_label("Main").get_by_role("link")).to_have_count(14)
    assert page.get_by_role("banner").bounding_box()["height"] < 60


def test_tab_key_follows_the_groups_of_the_navigation(page: Page, ui: str) -> None:
    page.goto(f"{ui}/about")
    page.get_by_role("link", name="Overview").focus()
    problems = page.get_by_role("group", name="Problems")
    for name in ("Incidents", "Errors", "Alerts"):
        page.keyboard.press("Tab")
        expect(problems.get_by_role("link", name=name)).to_be_focused()

    page.keyboard.press("Enter")

    expect(problems.locator("[aria-current]")).to_have_text("Alerts")
