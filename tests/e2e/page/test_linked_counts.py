"""A browser test that follows the linked counts and ratios of pages, and counts what it finds."""

import re
from collections.abc import Iterator
from functools import cache, partial
from itertools import pairwise
from random import Random

import pytest
from playwright.sync_api import Page, expect

from kit.page.spans import send
from kit.processes.stack import StackProcess
from kit.stack.incident_traffic import incidents_at
from kit.stack.recording import MYSQL, Recording, http
from zerostate.stack.otlp import SpanKind

pytestmark = [pytest.mark.browser, pytest.mark.e2e, pytest.mark.slow]

_OUTAGE_S = range(400, 640)
_ROUTES = ("GET /cart", "GET /cart", "GET /cart", "POST /pay")

_COUNT = re.compile(r"([\d,]+)(?: of [\d,]+| (?:span|trace|request)s?| failed)?")
_RATIO = re.compile(r"[\d.]+%")


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Yield a stack with an outage of 1,200 requests, of which most have no error status."""
    random, spans = Random(5), Recording()
    for number in range(760 * 5):
        at_s = number / 5
        error = "disk is full" if int(at_s) in _OUTAGE_S else None
        name, status = random.choice(_ROUTES), http(500 if error else 200)
        is_marked = error and random.random() < 0.2
        top = spans.add(
            f"shop {name}", at_s, 0.02, facts=status, error="" if is_marked else None
        )
        user = "heavy" if random.random() < 0.3 else f"user-{random.randrange(40)}"
        call = {"kind": SpanKind.CLIENT, "facts": MYSQL | {"user.id": user}}
        spans.add("shop query", at_s + 0.001, parent=top, error=error, **call)
    with StackProcess(tmp_path_factory.mktemp("counts")) as stack:
        send(stack, *spans.batch().resource_spans, ago_min=20)
        yield stack.ready["ui"]


def _links(page: Page) -> list[tuple[str, str]]:
    """Return the address and text of each link to a search, once the page has loaded."""
    expect(page.locator("main .card, main table").first).to_be_visible()
    expect(page.locator("[aria-busy]")).to_have_count(0)
    return page.locator('main a[href^="/search"]').evaluate_all(
        "links => links.map((each) => [each.href, each.textContent.trim()])"
    )


def _found(page: Page, href: str) -> int:
    """Return the number of results of a search, with all its pages."""
    page.goto(href)
    status = page.locator(".results-head")
    expect(status).to_contain_text(re.compile(r"\d (span|trace)"))
    while (text := status.inner_text()).startswith("Newest"):
        page.get_by_role("button", name=re.compile(r"^Load \d+ more")).click()
        expect(status).not_to_contain_text(text.splitlines()[0])
    return int(re.match(r"[\d,]+", text)[0].replace(",", ""))


@pytest.mark.parametrize(
    ("path", "count"),
    [
        ("/", 1),
        ("/services", 1),
        ("/service?name=shop&compare=errors", 5),
        ("/incidents/{id}", 14),
    ],
)
def test_linked_figures_find_what_they_state(
    page: Page, url: str, path: str, count: int
) -> None:
    [incident] = incidents_at(url)
    page.goto(url + path.format(id=incident["id"]))
    if "incidents" in path:
        expect(page.get_by_text("41 affected users")).to_be_visible()
    links, found = _links(page), cache(partial(_found, page))

    checked = 0
    for (previous, _), (href, text) in pairwise([("", ""), *links]):
        if match := _COUNT.fullmatch(text):
            assert f"{found(href):,}" == match[1], href
            checked += 1
        elif _RATIO.fullmatch(text):
            # The rate beside it links to all requests.
            assert f"{found(href) / found(previous):.1%}" == text, href
            checked += 1

    assert checked == count
