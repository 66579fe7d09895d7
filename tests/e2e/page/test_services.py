"""Browser tests of the service map and root cause analysis."""

import re
from dataclasses import replace

import pytest
from playwright.sync_api import Page, expect

from kit.page.access import accessible, fits
from kit.page.spans import LONG_NAME, MARKUP_NAME, RIGHT_TO_LEFT, send
from kit.processes.stack import StackProcess
from kit.stack.spans import of_service, span
from zerostate.stack.otlp import Resource, ResourceSpans, SpanKind

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

TRACE_IDS = 0x9E3779B97F4A7C15F39CC0605CEDC835
"""Multiples of this constant differ in every digit, like random IDs."""

REQUESTS = 60
SLOW = 10


def _shop() -> list[ResourceSpans]:
    """Build requests to a shop that publishes messages and is slow in one region."""
    topic = (("messaging.destination.name", "map-topic"),)
    web, shop, mail = [], [], []
    for number in range(REQUESTS):
        trace = (number + 1) * TRACE_IDS % 2**128
        is_slow = number < SLOW
        length_ms = 900 if is_slow else 20
        region = (("region", "south" if is_slow else "north"),)
        web.append(span(trace, 1, "GET", kind=SpanKind.CLIENT, duration_ms=length_ms))
        shop += [
            span(
                trace,
                2,
                "GET /cart",
                parent=1,
                kind=SpanKind.SERVER,
                duration_ms=length_ms,
                attributes=region,
            ),
            span(trace, 3, "send", parent=2, kind=SpanKind.PRODUCER, attributes=topic),
        ]
        mail.append(
            span(trace, 4, "got", parent=3, kind=SpanKind.CONSUMER, attributes=topic)
        )
    services = {"map-web": web, "map-shop": shop, "map-mail": mail}
    return [of_service(name, *spans) for name, spans in services.items()]


@pytest.fixture(scope="module", autouse=True)
def _sent(stack: StackProcess) -> None:
    send(stack, *_shop())


def test_service_map_focuses_on_service_and_neighbours(page: Page, ui: str) -> None:
    page.goto(f"{ui}/services")
    services = page.get_by_role("table", name="Services")
    expect(services.get_by_role("row").filter(has_text="map-shop")).to_contain_text("%")
    accessible(page)

    page.get_by_label("Filter services").fill("map-sh")
    expect(services.get_by_role("row")).to_have_count(2)
    page.get_by_label("Filter services").press("Enter")
    expect(page).to_have_url(re.compile("focus=service%3Amap-shop"))
    nodes = page.locator(".map-node")
    expect(nodes).to_have_count(3)
    names = {node.get_attribute("data-name") for node in nodes.all()}
    assert names == {"map-web", "map-shop", "map-topic"}

    page.get_by_role("link", name="2 connections").click()
    calls = page.get_by_role("table", name="Connections")
    expect(calls).to_contain_text("publish")
    calls.get_by_role("row").filter(has_text="map-web").get_by_role("link").nth(
        2
    ).click()
    expect(page).to_have_url(re.compile(r"/search\?traceql="))
    page.go_back()
    page.go_back()
    expect(nodes).to_have_count(3)


def test_costliest_endpoint_and_query_are_one_click_from_overview(
    own_stack: StackProcess, page: Page
) -> None:
    facts = (
        ("db.system", "postgresql"),
        ("db.statement", "SELECT <img> FROM books WHERE id = 1"),
        ("code.file.path", "shop/views.py"),
        ("code.line.number", 7),
    )
    spans = (
        span(1, 1, "GET /about", kind=SpanKind.SERVER, duration_ms=5),
        span(2, 1, "GET /books", kind=SpanKind.SERVER, duration_ms=90),
        span(2, 2, "SELECT", parent=1, kind=SpanKind.CLIENT, attributes=facts),
    )
    send(own_stack, of_service("library", *spans))
    ui, queries = own_stack.ready["ui"], page.get_by_role("table", name="Queries")

    page.goto(ui)
    page.locator(".home-services").get_by_role("link", name="library").first.click()
    endpoints = page.get_by_role("table", name="Endpoints").get_by_role("rowheader")
    expect(endpoints).to_have_text(["GET /books", "GET /about"])
    expect(queries).to_contain_text("shop/views.py:7")

    page.get_by_role("link", name="Queries", exact=True).click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Queries")
    expect(queries.get_by_text("shop/views.py:7").first).to_be_visible()
    accessible(page)

    page.goto(f"{ui}/services?focus=database:postgresql")
    queries.get_by_role("link", name="SELECT <img> FROM books WHERE id = ?").click()
    expect(page).to_have_url(re.compile(f"/trace/{2:032x}"))


def test_root_cause_attribute_is_shown_and_links_to_traces(page: Page, ui: str) -> None:
    page.goto(f"{ui}/services?q=map-shop")
    page.get_by_role("table", name="Services").get_by_role(
        "link", name="map-shop"
    ).click()
    page.get_by_role("link", name="GET /cart").click()
    cause = page.locator(".why-first")
    expect(cause).to_contain_text("region = south")
    expect(page.get_by_role("table", name="Upstream callers")).to_contain_text(
        "map-web"
    )
    expect(page.get_by_role("table", name="Downstream calls")).to_contain_text("got")
    accessible(page)

    heat = page.locator(".heat canvas")
    heat.scroll_into_view_if_needed()
    box = heat.bounding_box()
    assert box is not None
    # Select the full time range and the upper half of the durations.
    page.mouse.move(box["x"] + 70, box["y"] + 2)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] - 2, box["y"] + 90, steps=4)
    page.mouse.up()
    expect(page).to_have_url(re.compile("from=.*min="))
    expect(page.get_by_role("link", name="Selection vs. baseline")).to_have_attribute(
        "aria-current", "true"
    )
    expect(cause).to_contain_text("100% of selected spans have region = south")
    page.get_by_role("link", name="south").click()
    expect(page).to_have_url(re.compile(r"/search\?traceql=.*south"))
    page.go_back()
    expect(cause).to_contain_text("of selected spans")


@pytest.mark.slow
def test_service_views_fit_phone_viewport(phone: Page, ui: str) -> None:
    phone.goto(f"{ui}/services")
    expect(phone.get_by_role("table", name="Services")).to_contain_text("map-shop")
    accessible(phone)
    phone.goto(f"{ui}/service?name=map-shop")
    expect(phone.get_by_role("table", name="Endpoints")).to_contain_text("GET /cart")
    expect(phone.locator(".why-first")).to_be_visible()
    accessible(phone)


@pytest.mark.slow
def test_untrusted_service_names_render_as_text(page: Page, ui: str) -> None:
    for service in (MARKUP_NAME, RIGHT_TO_LEFT):
        page.goto(f"{ui}/services")
        page.get_by_label("Filter services").fill(service[:12])
        row = page.get_by_role("table", name="Services").get_by_role("row").nth(1)
        row.get_by_role("link").first.click()
        expect(page.get_by_role("table", name="Endpoints")).to_be_visible()
        fits(page)
    page.goto(f"{ui}/service?name={MARKUP_NAME}")
    page.get_by_role("link", name=LONG_NAME[:50]).click()
    expect(page.get_by_role("heading", level=1)).to_contain_text(LONG_NAME[:50])
    expect(page.get_by_text("No upstream callers were found.")).to_be_visible()
    fits(page)
    expect(page.locator("main img, main script")).to_have_count(0)


@pytest.mark.slow
def test_services_are_split_by_namespace_and_filtered_by_environment(
    page: Page, ui: str, stack: StackProcess
) -> None:
    groups = []
    for number, (team, environment) in enumerate(
        [("shop", "prod"), ("ads", "prod"), ("ads", "test")], 900
    ):
        server = span(
            number * TRACE_IDS % 2**128,
            1,
            f"GET /{team}/{environment}",
            kind=SpanKind.SERVER,
        )
        attributes = (
            ("service.name", "twin"),
            ("service.namespace", team),
            ("deployment.environment.name", environment),
        )
        group = of_service("twin", replace(server, trace_state="ot=th:c"))
        groups.append(replace(group, resource=Resource(attributes)))
    send(stack, *groups)

    page.goto(f"{ui}/services")
    page.get_by_label("Environment").select_option("prod")
    services = page.get_by_role("table", name="Services")
    expect(services.get_by_role("rowheader")).to_have_count(2)
    expect(page.get_by_text("estimated from sampled spans")).to_be_visible()
    services.get_by_role("link", name="ads/twin").click()
    operations = page.get_by_role("table", name="Endpoints")
    expect(operations.get_by_role("rowheader")).to_have_text(["GET /ads/prod"])
    operations.get_by_role("link", name=re.compile("^~")).click()
    expect(page).to_have_url(re.compile("/search"))
    expect(page.get_by_text("GET /ads/prod").first).to_be_visible()
    expect(page.get_by_text(re.compile("GET .(shop|ads.test)"))).to_have_count(0)

    page.goto(ui)
    page.get_by_label("Environment").select_option("test")
    expect(page.locator(".home").get_by_text(re.compile("GET ."))).to_have_text(
        ["GET /ads/test"]
    )
    expect(page.locator(".home-services").get_by_role("rowheader")).to_have_text(
        ["twin"]
    )


def test_failing_edge_links_to_calls_to_dead_service(
    page: Page, ui: str, stack: StackProcess
) -> None:
    address = {
        "kind": SpanKind.CLIENT,
        "attributes": (("url.full", "http://pay:81/a"),),
    }
    served, refused = (n * TRACE_IDS % 2**128 for n in (7001, 7002))
    calls = (
        span(served, 1, **address),
        span(refused, 1, "refused", error=True, **address),
    )
    called = span(served, 2, parent=1, kind=SpanKind.SERVER)
    send(stack, of_service("dead-web", *calls), of_service("dead-pay", called))

    page.goto(f"{ui}/services?focus=service%3Adead-pay")
    edge = page.locator(".map-edge")
    expect(edge).to_contain_text("50% errors")
    # A single background hides the line behind both lines of the label.
    background = edge.locator("rect").bounding_box()
    for line in edge.locator("text").all():
        box = line.bounding_box()
        assert background["x"] <= box["x"]
        assert box["x"] + box["width"] <= background["x"] + background["width"]

    edge.locator(".map-errors").click()
    expect(page.locator(f'a[href*="{refused:032x}"]').first).to_be_visible()
