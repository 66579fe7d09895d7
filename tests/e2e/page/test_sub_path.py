"""The web UI and the CLI's client under a sub-path that is also the path of a view."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from playwright.sync_api import expect

from kit.page.spans import TASK_ID, sample_traces, send
from kit.processes.stack import StackProcess
from zerostate.cli.query import open_query


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    env = {"ZEROSTATE_PUBLIC_URL": "http://localhost/queries"}
    with StackProcess(tmp_path_factory.mktemp("stack") / "data", env=env) as stack:
        send(stack, *sample_traces())
        yield f"{stack.ready['ui']}/queries"


def test_links_have_the_sub_path_exactly_once(browser, url):
    with browser.new_context() as context:
        page = context.new_page()
        page.goto(url)
        link = page.get_by_label("Main").get_by_role("link", name="Queries")
        link.click()
        expect(link).to_have_attribute("aria-current", "page")
        expect(page).to_have_url(f"{url}/queries")
        for view in ("/", "/services", "/search", f"/trace/{TASK_ID}?view=statistics"):
            page.goto(url + view)
            expect(page.locator("#view a[data-nav]").first).to_be_attached()
            expect(page.locator('a[href^="/queries/queries/"]')).to_have_count(0)
            expect(page.locator('a[href^="/"]:not([href^="/queries/"])')).to_have_count(
                0
            )


@pytest.mark.parametrize("view", ["", "/queries", "/search", "/incidents/0af7"])
def test_client_finds_the_sub_path_in_the_url_of_a_view(url, view):
    async def base_url():
        async with open_query(url + view) as client:
            await client.request("/api/services")
            return client.base_url

    # Playwright runs an event loop in this thread.
    with ThreadPoolExecutor() as pool:
        assert pool.submit(asyncio.run, base_url()).result() == url
