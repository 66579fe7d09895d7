"""Browser tests of the outcomes of requests, and of the links behind their figures."""

import re
from datetime import datetime, timedelta
from urllib.parse import parse_qs, urlsplit

import httpx
import pytest
from playwright.sync_api import expect

from kit.page.spans import send
from kit.processes.stack import StackProcess
from kit.stack.recording import Recording
from kit.stack.request_outcomes import (
    ABORTED,
    CRASHED,
    FAILED,
    INVALID,
    MARKED_MISSING,
    MISSING,
    POLL,
    PROXIED,
    traces,
)

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

SHOP = "/service?name=outcome-shop"


@pytest.fixture(scope="module")
def ui(tmp_path_factory):
    with StackProcess(tmp_path_factory.mktemp("requests")) as stack:
        send(stack, *traces())
        # Unlike the web UI, this request waits until the traces are counted.
        httpx.get(f"{stack.ready['ui']}/api/zs/services").raise_for_status()
        yield stack.ready["ui"]


def found_by(ui, link):
    [query] = parse_qs(urlsplit(link.get_attribute("href")).query)["traceql"]
    response = httpx.get(f"{ui}/tempo/api/search", params={"q": query})
    assert response.is_success, response.text
    return {int(trace["traceID"], 16) for trace in response.json()["traces"]}


@pytest.mark.parametrize(
    ("path", "name", "expected"),
    [
        (SHOP, "mutation Pay", [{FAILED, ABORTED, PROXIED}, {INVALID}]),
        (SHOP, "GET /items/?", [{CRASHED}, {MISSING, MARKED_MISSING}]),
        (
            "/services",
            "outcome-shop",
            [{FAILED, ABORTED, PROXIED, CRASHED}, {INVALID, MISSING, MARKED_MISSING}],
        ),
        ("/services", "outcome-proxy", [{PROXIED}]),
        ("/services?table=calls", "outcome-proxy", [{PROXIED}]),
    ],
)
def test_links_find_failed_and_rejected_requests(page, ui, path, name, expected):
    page.goto(ui + path)

    links = page.locator("tr", has_text=name).locator("a.service-figure", has_text="%")

    expect(links).to_have_count(len(expected))
    assert [found_by(ui, link) for link in links.all()] == expected


def test_overview_separates_rejections_and_background_work(page, ui):
    page.goto(f"{ui}/?lookback=1h")

    expect(page.get_by_test_id("verdict")).to_contain_text(
        "3 services, 36.4% failed, 27.3% rejected"
    )
    poller = page.locator(".home-services tr", has_text="outcome-poller")
    expect(poller).to_contain_text("background")
    assert found_by(ui, poller.locator("td a").first) == {POLL}


def test_current_figures_of_the_overview_link_to_their_own_period(page, ui):
    page.goto(f"{ui}/?lookback=1h")
    expect(page.get_by_text("last 2 to 3 minutes. Trends")).to_be_visible()

    links = page.locator(".home-services td a")
    addresses = links.evaluate_all("links => links.map((each) => each.search.slice(1))")

    assert addresses
    for params in map(parse_qs, addresses):
        start, end = (datetime.fromisoformat(params[k][0]) for k in ("start", "end"))
        assert timedelta(minutes=2) <= end - start <= timedelta(minutes=3)


def test_background_work_is_not_worded_as_requests(page, ui):
    page.goto(f"{ui}/service?name=outcome-poller")

    expect(page.get_by_role("heading", name="Background work")).to_be_visible()
    expect(page.locator(".statements details")).to_contain_text("1 ms, 1 call")


def test_comparison_of_errors_omits_rejections_but_not_unmarked_errors(page, ui):
    page.goto(f"{ui}{SHOP}&operation=GET+/items/%3F&kind=server")
    selected = page.locator(".why").get_by_role("link", name="1 span", exact=True)
    assert found_by(ui, selected) == {CRASHED}

    page.goto(ui + SHOP)
    expect(page.get_by_role("link", name="Slow vs. normal")).to_be_visible()
    page.get_by_role("link", name="Errors vs. successes").click()
    selected = page.locator(".why").get_by_role("link", name="4 spans", exact=True)
    assert found_by(ui, selected) == {FAILED, ABORTED, PROXIED, CRASHED}


@pytest.mark.parametrize("path", ["/?lookback=1h", "/services", SHOP])
def test_incomplete_figures_are_marked(page, ui, path):
    def respond(route):
        route.fulfill(json=route.fetch().json() | {"incomplete": True})

    page.route(
        re.compile(r"/zs/(services|service-graph|durations)\?.*wait=false"), respond
    )
    page.goto(ui + path)

    expect(page.get_by_text("Some traces have not been read yet")).to_be_visible()


def test_health_checks_do_not_dilute_the_error_ratio(page, tmp_path):
    spans = Recording()
    for n in range(20):
        spans.add(
            "shop GET /items",
            0,
            error="" if n < 15 else None,
            resource={"service.version": str(n // 10)},
        )
    spans.serve("shop GET /healthz", [0] * 200, resource={"service.version": "1"})
    with StackProcess(tmp_path) as stack:
        send(stack, *spans.batch().resource_spans)
        ui = stack.ready["ui"]
        httpx.get(f"{ui}/api/zs/services").raise_for_status()

        for path in (
            "/?lookback=1h",
            "/services",
            "/service?name=shop&compare=versions",
        ):
            page.goto(ui + path)
            link = page.get_by_role("link", name="75%", exact=True).first
            assert len(found_by(ui, link)) == 15
            expect(page.get_by_text("health checks").first).to_be_visible()
            expect(page.get_by_text("6.8%")).to_have_count(0)
        links = page.get_by_role("table", name="Versions").get_by_role("link")
        expect(links).to_have_text(
            ["10", "50%", "10 ms", "10 ms", "10", "100%", "10 ms", "10 ms"]
        )
        page.goto("about:blank")
