"""The items that the views of the web UI list, read from all their pages."""

import re
from typing import Final

import httpx
from playwright.sync_api import Page, expect

from kit.page.figures import wait_until_loaded

_LARGEST_PAGE: Final = 1500
"""That of a search. Loading thousands of results 100 at a time would render them repeatedly."""

_FOLLOW: Final = """href => {
  const link = Object.assign(document.createElement("a"), { href });
  link.dataset.nav = "";
  document.body.appendChild(link).click();
  link.remove();
}"""

_HIDE_RESULTS: Final = """
const sheet = new CSSStyleSheet();
sheet.replaceSync("[data-testid=found-span], .trace-row { display: none !important }");
document.adoptedStyleSheets.push(sheet);
"""
"""The layout of thousands of rows would take most of the time, and only their text is read."""

_ROWS: Final = {
    "/errors": "details[data-testid=error-group]",
    "/logs": "[data-testid=log]",
    "/running": "[data-testid=running-row]",
    "/services": ".service-tables tbody tr",
    "/service-metrics": 'li > a[href^="/service-metrics"]',
}


class Listings:
    """A reader of lists. It opens each URL once, because the data does not change."""

    def __init__(self, page: Page) -> None:
        page.add_init_script(_HIDE_RESULTS)
        self._page = page
        self._read: dict[httpx.URL, list[str]] = {}

    def items(self, address: str) -> list[str]:
        """Return a text for each item: the duration of a span or trace, or the wait of a message."""
        url = httpx.URL(address)
        if url.path == "/search":
            url = url.copy_set_param("limit", _LARGEST_PAGE)
        if url not in self._read:
            self._read[url] = self._items(url)
        return self._read[url]

    def open(self, address: str) -> Page:
        """Follow a link through the router, which is much cheaper than loading the page."""
        self._page.evaluate(_FOLLOW, address)
        wait_until_loaded(self._page)
        return self._page

    def _items(self, url: httpx.URL) -> list[str]:
        self.open(str(url))
        if url.path == "/search":
            return self._search_results()
        if url.path == "/queues":
            return self._messages()
        assert url.path in _ROWS, f"cannot count the items of {url.path}"
        return self._page.locator(_ROWS[url.path]).all_text_contents()

    def _search_results(self) -> list[str]:
        status = self._page.locator('//*[@class="results-status"]')
        empty = self._page.locator('//*[@data-testid="notice-empty"]')
        expect(status.or_(empty)).to_be_visible()
        if empty.count():
            return []
        while (text := status.text_content()).startswith("Newest"):
            self._page.locator("button.more").click()
            expect(status).not_to_have_text(text)
        count = re.fullmatch(r"([\d,]+) (span|trace)s?", text)
        assert count, text
        durations = self._page.locator(
            '//li/*[@class="trace-duration"] | //tr[@data-testid="found-span"]/td[1]'
        )
        stated = int(count[1].replace(",", ""))
        # Only the first rows are rendered at once, also after each live refresh.
        while len(texts := durations.all_text_contents()) != stated:
            expect(durations).to_have_count(stated)
        return texts

    def _messages(self) -> list[str]:
        table = self._page.get_by_role("table", name="Messages", exact=True)
        following = self._page.get_by_role("link", name="Next page")
        waits: list[str] = []
        while True:
            expect(self._page.get_by_text(f"Rows {len(waits) + 1} to")).to_be_visible()
            waits += table.locator('[data-label="Wait"]').all_text_contents()
            if not following.count():
                return waits
            following.click()
