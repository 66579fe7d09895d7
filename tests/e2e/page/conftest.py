"""Shared stack and browser fixtures for the web UI tests."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest
from playwright.sync_api import Browser, Page, expect, sync_playwright

from kit.page.spans import sample_traces, send
from kit.page.watch import Watch
from kit.processes.requirements import require
from kit.processes.stack import StackProcess

CHROMIUM_FLAGS: Final = [
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
]

TIMEOUT_MS: Final = 30_000
"""Generous, because the tests share the machine with many processes."""

WatchedPage = tuple[Page, Watch]


@pytest.fixture(scope="package")
def browser() -> Iterator[Browser]:
    """Launch one browser for the package; see its ``__init__.py``."""
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=require("chromium"), args=CHROMIUM_FLAGS
        )
        expect.set_options(timeout=TIMEOUT_MS)
        yield browser
        browser.close()


@pytest.fixture(scope="session")
def stack(tmp_path_factory: pytest.TempPathFactory) -> Iterator[StackProcess]:
    """Start a stack seeded with the sample traces; add more with `send`."""
    require("chromium")
    with StackProcess(tmp_path_factory.mktemp("stack")) as stack:
        send(stack, *sample_traces())
        yield stack


@pytest.fixture(scope="session")
def ui(stack: StackProcess) -> str:
    return stack.ready["ui"]


@pytest.fixture
def own_stack(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[StackProcess]:
    """Start an empty stack. The test's pages leave it before it stops, in any order of fixtures."""
    names = {"page", "phone"}.intersection(request.fixturenames)
    pages = list(map(request.getfixturevalue, names))
    with StackProcess(tmp_path) as stack:
        yield stack
        for each in pages:
            each.goto("about:blank")


@pytest.fixture(scope="package")
def _desktop(browser: Browser) -> WatchedPage:
    return _watched(browser, viewport={"width": 1440, "height": 900})


@pytest.fixture(scope="package")
def _phone(browser: Browser) -> WatchedPage:
    return _watched(browser, viewport={"width": 390, "height": 844}, has_touch=True)


@pytest.fixture
def page(_desktop: WatchedPage) -> Iterator[Page]:
    """Yield a desktop page; fail the test on console errors or dialogs."""
    yield from _checked(*_desktop)


@pytest.fixture
def phone(_phone: WatchedPage) -> Iterator[Page]:
    """Yield a phone-sized page; fail the test on console errors or dialogs."""
    yield from _checked(*_phone)


def _watched(browser: Browser, **context: Any) -> WatchedPage:
    page = browser.new_context(**context).new_page()
    page.set_default_timeout(TIMEOUT_MS)
    watch = Watch()
    watch.attach(page)
    return page, watch


def _checked(page: Page, watch: Watch) -> Iterator[Page]:
    watch.problems.clear()
    yield page
    page.unroute_all()
    # Reuse the page: a new one would start a renderer with a cold module cache.
    page.mouse.move(0, 0)
    page.goto("about:blank")
    assert watch.problems == [], "\n".join([*watch.problems, *_stack_logs()])


def _stack_logs() -> Iterator[str]:
    for stack in StackProcess.running:
        yield f"log of the stack at {stack.ready['ui']}:\n{stack.process.stderr_tail()}"
