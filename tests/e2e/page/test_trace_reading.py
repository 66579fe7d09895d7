"""Browser tests of trace titles, timeline annotations, log templates and logged messages."""

import re
import time

import httpx
import pytest
from playwright.sync_api import Page, expect

from kit.page.access import accessible
from kit.page.spans import send
from kit.processes.stack import StackProcess
from kit.stack.logs import log_request, text_record
from kit.stack.spans import MS_NS, T0_NS, of_service, span, span_id, trace_id
from zerostate.stack.otlp import Event, SpanKind

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

LOAN, BROKEN, CHAT = 0xD7A1, 0xD7A2, 0xD7A3
LOGGED_NS = time.time_ns() - 3 * 3600 * 10**9
"""Before the default time range, in which other tests count the records."""

CHAIN = """Traceback (most recent call last):
  File "/app/db.py", line 3, in load
KeyError: 'isbn'

The above exception was the direct cause of the following exception:

Traceback (most recent call last):
  File "/app/web.py", line 9, in show
RuntimeError: request failed"""


def proxied(trace, path, route, status, **fields):
    request = ("http.request.method", "GET"), ("url.path", path)
    attributes = *request, ("http.response.status_code", status)
    times = {"kind": SpanKind.SERVER, "duration_ms": 1400}
    resource = (("deployment.environment.name", "reading"),)
    root = span(trace, 1, "GET", attributes=attributes, error=status >= 500, **times)
    routed = (("http.route", route),)
    view = span(trace, 2, "view", parent=1, attributes=routed, **times, **fields)
    return of_service("read-proxy", root, resource=resource), of_service(
        "read-api", view
    )


def send_logs(stack, *records):
    httpx.post(
        f"{stack.ready['otlp_http']}/v1/logs",
        content=log_request(*records, service="read-api"),
        headers={"Content-Type": "application/x-protobuf"},
    ).raise_for_status()


@pytest.fixture(scope="module", autouse=True)
def _traces(stack: StackProcess) -> None:
    sql = ("db.system", "postgresql"), ("db.statement", "SELECT * FROM books")
    call = {"parent": 2, "kind": SpanKind.CLIENT, "attributes": sql}
    miss = Event(T0_NS + 700 * MS_NS, "cache miss")
    values = {"type": "RuntimeError", "message": "request failed", "stacktrace": CHAIN}
    thrown = Event(
        T0_NS, "exception", tuple((f"exception.{k}", v) for k, v in values.items())
    )
    send(
        stack,
        *proxied(LOAN, "/books/7", "/books/{id}", 200, events=(miss,)),
        of_service(
            "read-api",
            span(LOAN, 3, "orm", start_ms=10, duration_ms=1300, **call),
            scope="orm",
        ),
        of_service(
            "read-api",
            span(LOAN, 4, "driver", start_ms=11, duration_ms=1298, **call),
            scope="driver",
        ),
        of_service(
            "read-api",
            span(LOAN, 5, "cache", parent=2, error=True),
            span(
                LOAN,
                6,
                "publish",
                parent=2,
                start_ms=1390,
                duration_ms=10,
                kind=SpanKind.PRODUCER,
            ),
        ),
        of_service(
            "read-worker",
            span(
                LOAN,
                7,
                "process",
                parent=6,
                start_ms=3400,
                duration_ms=20,
                kind=SpanKind.CONSUMER,
            ),
        ),
        *proxied(BROKEN, "/authors", "/authors", 500, error=True, events=(thrown,)),
    )


def test_search_titles_traces_and_marks_only_failed_requests_red(page: Page, ui: str):
    page.goto(f"{ui}/search?service=read-proxy")
    loan, broken = (
        page.locator(f'.trace-row[data-trace-id="{n:032x}"]') for n in (LOAN, BROKEN)
    )
    expect(loan.get_by_role("link")).to_have_text(
        "GET /books/{id}200read-api via read-proxy"
    )
    expect(loan).to_contain_text("1 error")
    expect(loan.locator(".mark.error")).to_have_count(0)
    expect(broken.locator(".mark.error")).to_have_text(["500", "2 errors"])
    assert loan.locator(".root-service").evaluate("e => e.scrollWidth <= e.clientWidth")


def test_header_has_title_and_root_cause(page: Page, ui: str):
    page.goto(f"{ui}/trace/{BROKEN:032x}")
    expect(page.get_by_role("heading", level=1)).to_contain_text("GET /authors500")
    expect(page.get_by_test_id("where-it-failed")).to_contain_text("KeyError: 'isbn'")
    expect(page.locator(".head-facts .bad")).to_have_count(1)
    expect(page.locator(".where.within")).to_have_count(0)


def test_timeline_shows_waits_events_and_duplicates(page: Page, ui: str):
    page.goto(f"{ui}/trace/{LOAN:032x}")
    expect(page.locator(".where.within")).to_contain_text("root span succeeded")
    expect(page.get_by_test_id("finding").first).to_be_visible()
    expect(page.locator(".head-facts .bad")).to_have_count(0)
    assert page.locator(".timeline").bounding_box()["y"] < 900 / 3
    accessible(page)

    def row(name):
        return page.locator(f'[data-span-name="{name}"]')

    expect(row("process").locator(".queue-wait")).to_have_text("queued 2 s")
    wait, label = (
        row("process").locator(s).bounding_box() for s in (".queue-wait", ".bar-label")
    )
    assert not wait["x"] - label["width"] < label["x"] < wait["x"] + 100, (
        "labels overlap"
    )
    marker = row("view").get_by_test_id("event-marker")
    expect(marker).to_have_attribute("title", "cache miss at +700 ms")
    point, bar = marker.bounding_box(), row("view").locator(".bar").bounding_box()
    assert point["x"] + point["width"] / 2 == pytest.approx(
        bar["x"] + bar["width"] / 2, abs=1
    )
    expect(row("orm")).to_contain_text("+1 duplicate")
    expect(row("driver")).to_have_count(0)
    row("orm").locator(".toggle").click()
    expect(row("driver")).to_contain_text("duplicate")


def test_phone_shows_timeline_first_and_details_on_request(phone: Page, ui: str):
    phone.goto(f"{ui}/trace/{LOAN:032x}")
    expect(phone.get_by_test_id("where-it-failed")).to_contain_text("cache")
    assert phone.locator(".timeline").bounding_box()["y"] < 844 / 3
    assert phone.evaluate("document.documentElement.scrollWidth") == 390
    phone.get_by_role("button", name="Details").click()
    for name in ("trace-id", "service-legend", "finding"):
        expect(phone.get_by_test_id(name).first).to_be_visible()
    phone.goto(f"{ui}/trace/{LOAN:032x}?service=read-api")
    expect(phone.get_by_test_id("service-legend")).to_be_visible()


def test_log_template_is_filled_in(page: Page, ui: str, stack: StackProcess):
    record = text_record("Order {OrderId} was declined", LOGGED_NS)
    record.attributes.add(key="OrderId").value.string_value = "<b>Q-7731"
    send_logs(stack, record)
    page.goto(f"{ui}/logs?words=Q-7731&lookback=6h")
    page.get_by_text("Order <b>Q-7731 was declined").click()
    expect(page.get_by_test_id("log")).to_contain_text("Order {OrderId} was declined")


def test_conversation_reads_logged_messages(page: Page, ui: str, stack: StackProcess):
    usage = {"input_tokens": 900, "cache_read.input_tokens": 800}
    attributes = (
        ("gen_ai.request.model", "m"),
        *((f"gen_ai.usage.{k}", v) for k, v in usage.items()),
    )
    send(stack, of_service("read-api", span(CHAT, 1, "chat m", attributes=attributes)))
    ids = {"trace_id": trace_id(CHAT), "span_id": span_id(1)}
    record = text_record("", LOGGED_NS, **ids)
    record.attributes.add(key="event.name").value.string_value = "gen_ai.user.message"
    record.body.kvlist_value.values.add(
        key="content"
    ).value.string_value = "Any Austen?"
    send_logs(stack, record)
    page.goto(f"{ui}/trace/{CHAT:032x}?span={1:016x}")
    expect(page.get_by_test_id("message")).to_have_text("userAny Austen?")
    page.get_by_role("link", name="Conversation").click()
    expect(page.locator(".conversation")).to_contain_text(
        re.compile(r"900 input \(800 cache read\).*Any Austen")
    )


def test_overview_lists_routes_and_counts_failed_requests(page: Page, ui: str):
    page.goto(f"{ui}/?environment=reading")
    loan, broken = (
        page.locator(
            f'.entries li:has(> a[href^="/trace/{n:032x}"]):has-text("read-proxy")'
        )
        for n in (LOAN, BROKEN)
    )
    expect(loan).to_contain_text("GET /books/{id}")
    expect(loan.locator(".mark.error")).to_have_count(0)
    expect(broken.locator(".mark.error")).to_have_text("failed")


def test_phone_search_gives_whole_line_to_title(phone: Page, ui: str):
    phone.goto(f"{ui}/search?service=read-proxy")
    name = phone.locator(f'.trace-row[data-trace-id="{LOAN:032x}"] .root-name')
    name.scroll_into_view_if_needed()
    assert name.evaluate("e => e.scrollWidth <= e.clientWidth")
    expect(phone.locator(".root-service:visible")).to_have_count(0)


@pytest.mark.parametrize("callers", [1, 2])
def test_request_without_its_caller_is_titled_by_route(
    page: Page, ui: str, stack: StackProcess, callers
):
    trace = 0xD7B0 + callers
    attributes = ("http.request.method", "GET"), ("http.route", "/loans/{id}")
    fields = {"parent": 9, "kind": SpanKind.SERVER, "attributes": attributes}
    spans = [span(trace, 1 + at, "GET", **fields) for at in range(callers)]
    send(stack, of_service("read-api", *spans), ago_min=180)

    page.goto(f"{ui}/trace/{trace:032x}")

    expect(page.locator("h1 .title-name")).to_have_text("GET /loans/{id}")
    expect(page.locator("h1")).to_contain_text("Root span missing")


def test_linked_job_shows_its_recorded_wait(page: Page, tmp_path):
    wait = (("zerostate.queue.wait_s", 2.5),)
    job = span(1, 1, "mail", kind=SpanKind.CONSUMER, attributes=wait)
    with StackProcess(tmp_path) as stack:
        send(stack, of_service("worker", job))
        page.goto(f"{stack.ready['ui']}/trace/{1:032x}?span={1:016x}")
        expect(page.locator("dl.facts")).to_contain_text("Queue wait2.5 s")
        expect(page.locator(".head-facts")).to_contain_text("Queue wait2.5 s")
        page.goto("about:blank")
