"""Browser tests of searches whose true results are known, and of returning to them."""

import re
import time
from collections.abc import Iterator
from urllib.parse import urlencode

import httpx
import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from playwright.sync_api import Locator, Page, Route, expect

from kit.page.spans import send
from kit.processes.stack import StackProcess
from kit.stack.logs import log_request, text_record
from kit.stack.spans import of_service, span, trace_id
from zerostate.stack.otlp import Span, SpanKind

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

MESSAGE = "expected amount > 0 (got -5)"
SQL = (
    'SELECT max("total"), a, b, c, d, e, f, g, h FROM "orders" '
    "WHERE amount > 0 AND state = 'open' ORDER BY placed LIMIT 5"
)
PLACES = (("shop", "staging"), ("shop", "prod"), ("ads", "staging"))
"""The namespaces and environments of the service ``api``."""

FAILED = (
    '{ resource.service.name = "shop" && work:kind = request && work:outcome = failed }'
)


def _request(number: int, status: int, *, error: bool = False) -> Iterator[Span]:
    http = (("http.request.method", "POST"), ("http.response.status_code", status))
    yield span(
        number, 1, "POST /refund", kind=SpanKind.SERVER, attributes=http, error=error
    )
    facts = (("tier", ("gold", "plain")[number % 2]), ("note", MESSAGE), ("sql", SQL))
    yield span(number, 2, "validate", parent=1, attributes=facts[: 1 + 2 * error])


def _log(stack: StackProcess, payload: bytes) -> None:
    httpx.post(
        f"{stack.ready['otlp_http']}/v1/logs",
        content=payload,
        headers={"Content-Type": "application/x-protobuf"},
    ).raise_for_status()


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Yield a stack with 150 requests of shop: ten with only HTTP 500, and one error."""
    spans = [
        each
        for number in range(1, 151)
        for each in _request(number, 500 if number <= 11 else 200, error=number == 11)
    ]
    now_ns = time.time_ns()
    records = (
        text_record(f"line {n}", now_ns - n, trace_id=trace_id(n))
        for n in range(1, 151)
    )
    with StackProcess(tmp_path_factory.mktemp("searches")) as stack:
        send(stack, of_service("shop", *spans))
        _log(stack, log_request(*records))
        for number, place in enumerate(PLACES, 200):
            keys = ("service.namespace", "deployment.environment.name")
            resource = tuple(zip(keys, place, strict=True))
            send(stack, of_service("api", span(number, 1, "quota"), resource=resource))
            record = text_record(f"quota of {' '.join(place)}", now_ns)
            logs = ExportLogsServiceRequest.FromString(
                log_request(record, service="api")
            )
            for key, value in resource:
                attributes = logs.resource_logs[0].resource.attributes
                attributes.add(key=key).value.string_value = value
            _log(stack, logs.SerializeToString())
        yield stack.ready["ui"]


def _look_up(page: Page, start: str, text: str) -> None:
    page.goto(start)
    page.get_by_role("textbox", name="Trace ID or any text").fill(text)
    page.keyboard.press("Enter")


def _traces(page: Page) -> Locator:
    return page.get_by_test_id("trace-row")


@pytest.mark.parametrize("text", [MESSAGE, SQL], ids=["message", "sql"])
def test_pasted_text_finds_its_trace(page: Page, url: str, text: str) -> None:
    _look_up(page, f"{url}/about", text)

    expect(_traces(page)).to_have_attribute("data-trace-id", trace_id(11).hex())


def test_failures_without_a_status_are_counted(page: Page, url: str) -> None:
    _look_up(page, f"{url}/about", "refund")
    page.get_by_role("link", name="11 failed traces").click()
    expect(_traces(page)).to_have_count(11)

    page.locator(f'[data-trace-id="{trace_id(1).hex()}"] a').click()

    expect(page.locator(".head-facts .bad")).to_have_text("Errors1")
    expect(page.get_by_test_id("where-it-failed")).to_contain_text("POST /refund")


def test_requests_are_narrowed_by_attributes_of_any_span(page: Page, url: str) -> None:
    page.goto(f"{url}/search?{urlencode({'traceql': FAILED})}")
    for key, value, count in (
        ("http.response.status_code", "500", 11),
        ("tier", "gold", 5),
    ):
        page.get_by_label("Attribute", exact=True).last.fill(key)
        with page.expect_response(re.compile(f"trace-summaries.*{key}")):
            page.get_by_label("Value", exact=True).last.fill(value)
            page.get_by_role("button", name="Search").click()
        expect(_traces(page)).to_have_count(count)

    expect(page.get_by_label("Selected filters")).to_contain_text("Failed requests of")


def test_removal_of_a_label_updates_the_results(page: Page, url: str) -> None:
    page.goto(f"{url}/search?{urlencode({'traceql': FAILED})}")
    expect(_traces(page)).to_have_count(11)

    page.get_by_label("Selected filters").get_by_role("button").click()

    expect(_traces(page)).to_have_count(100)


@pytest.mark.parametrize(("view", "row"), [("search", "trace-row"), ("logs", "log")])
def test_back_returns_to_the_same_place(
    page: Page, url: str, view: str, row: str
) -> None:
    page.goto(f"{url}/{view}?service=shop")
    page.get_by_role("button", name=re.compile("Load .*more")).click()
    rows = page.get_by_test_id(row)
    expect(rows).to_have_count(150)
    if view == "logs":
        rows.nth(120).locator("summary").click()
    expect(page.locator("[aria-busy]")).to_have_count(0)
    link = rows.nth(130).get_by_role("link")
    link.scroll_into_view_if_needed()
    top = link.evaluate("link => link.getBoundingClientRect().top")
    link.click()
    expect(page.locator(".head-facts")).to_be_visible()

    page.go_back()

    expect(rows).to_have_count(150)
    expect(page.locator("[aria-busy]")).to_have_count(0)
    page.wait_for_function(
        "([link, top]) => Math.abs(link.getBoundingClientRect().top - top) < 2",
        arg=[link.element_handle(), top],
    )


def test_environment_and_namespace_apply_to_traces_and_logs(
    page: Page, url: str
) -> None:
    _look_up(page, f"{url}/services?environment=staging", "quota")
    expect(_traces(page)).to_have_count(2)

    page.get_by_role("link", name="2 log records").click()
    page.get_by_role("combobox", name="Service").select_option("shop/api")

    expect(page.locator(".log-text")).to_have_text(["quota of shop staging"])


def test_verdict_is_updated_while_findings_load(page: Page, url: str) -> None:
    held: list[Route] = []
    page.route("**/api/zs/findings?*", lambda route: held.append(route))  # noqa: PLW0108  # Playwright cannot wrap a built-in method
    page.goto(url)
    verdict = page.locator(".home-verdict")
    verdict.evaluate("verdict => (verdict.textContent = 'outdated')")

    # A request for findings would time out only after 30 s.
    expect(verdict).not_to_have_text("outdated", timeout=20_000)

    expect(verdict).not_to_contain_text("cannot be refreshed")
