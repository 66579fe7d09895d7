"""Browser tests of the main pages with the responses that a busy stack publishes."""

import time
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import expect
from starlette.requests import Request

from kit.page.spans import sample_traces, send
from kit.processes.stack import StackProcess
from zerostate.stack.api.live_views import BOUNDS, DEFAULT_VIEWS, LiveView
from zerostate.stack.api.shared_views import waits

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

PAGES = {
    "overview": "/",
    "services": "/services",
    "errors": "/errors",
    "incidents": "/incidents",
}


@pytest.fixture(scope="module")
def ui(tmp_path_factory):
    with StackProcess(tmp_path_factory.mktemp("published")) as stack:
        send(stack, *sample_traces())
        yield stack.ready["ui"]


@pytest.fixture
def own_page(browser):
    """A fake clock cannot be removed, so it must not be installed on the shared page."""
    with browser.new_context() as context:
        yield context.new_page()


def view_of(url, now_ns):
    parts = urlsplit(url)
    scope = {"type": "http", "path": parts.path, "query_string": parts.query.encode()}
    request = Request(scope | {"headers": []})
    return None if waits(request) else LiveView.of(request, now_ns)


@pytest.mark.parametrize("name", PAGES)
def test_default_views_are_what_a_page_requests(own_page, ui, name):
    page, now_ns, urls = own_page, time.time_ns(), []
    # A range that ends on a whole minute would be a fixed one.
    page.clock.set_fixed_time(now_ns // 10**9 + 0.5)
    page.on("request", lambda request: urls.append(request.url))

    page.goto(ui + PAGES[name], wait_until="networkidle")

    expect(page.locator("#view h1")).to_be_visible()
    expect(page.locator("#view .loading")).to_have_count(0)
    live = [each for each in urls if urlsplit(each).path in BOUNDS]
    assert {view_of(each, now_ns) for each in live} == set(DEFAULT_VIEWS[name])


def test_outdated_page_shows_its_age_and_then_updates(page, ui):
    ages, label = ["100"], page.locator("#data-age")

    def with_age(route):
        response = route.fetch()
        route.fulfill(response=response, headers=response.headers | {"Age": ages[-1]})

    page.route("**/api/zs/service-graph?*", with_age)
    page.goto(f"{ui}/services")

    expect(label).to_contain_text("Data as of")
    ages.append("2")
    expect(label).to_be_hidden()
    expect(page.get_by_role("region", name="Service map")).to_be_visible()
