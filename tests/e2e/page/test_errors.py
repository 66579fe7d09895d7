"""The Errors view, and the stack traces that it shares with the span details."""

import json
import time
from pathlib import Path

import httpx
import pytest
from playwright.sync_api import expect

from kit.page.access import accessible, fits
from kit.page.spans import MARKUP_NAME, send
from kit.processes.stack import StackProcess
from kit.stack.logs import exception_record, log_request, text_record
from kit.stack.spans import T0_NS, of_service, span, span_id, trace_id
from zerostate.stack.otlp import Event, SpanKind

BUGS = json.loads((Path(__file__).parents[2] / "data/stack_traces.json").read_text())


def failure(trace, bug, route="POST /orders"):
    kind, stacktrace = BUGS[bug][-1]
    values = {"type": kind, "message": "failed", "stacktrace": stacktrace}
    event = Event(
        T0_NS, "exception", tuple((f"exception.{k}", v) for k, v in values.items())
    )
    failed = span(trace, 1, route, kind=SpanKind.SERVER, error=True, events=(event,))
    return of_service(bug.split()[0], failed)


def send_logs(stack, *records):
    httpx.post(
        f"{stack.ready['otlp_http']}/v1/logs",
        content=log_request(*records),
        headers={"Content-Type": "application/x-protobuf"},
        timeout=60,
    ).raise_for_status()


@pytest.fixture(scope="module")
def failing(tmp_path_factory):
    """Start a dedicated stack, because the tests change the states of its groups."""
    with StackProcess(tmp_path_factory.mktemp("errors")) as stack:
        java = (
            failure(1, "java future-parse"),
            failure(2, "java future-parse", "GET /cart"),
        )
        send(stack, *java, ago_min=5)
        send(stack, failure(3, "python group-parse"), failure(4, "go price"))
        record = exception_record("OSError", MARKUP_NAME, time.time_ns(), MARKUP_NAME)
        send_logs(stack, record)
        yield stack


def open_group(page, stack, text):
    page.goto(f"{stack.ready['ui']}/errors")
    group = page.get_by_test_id("error-group").filter(has_text=text)
    group.locator(".error-name").click()
    expect(group.get_by_test_id("stack-trace")).to_be_visible()
    return group


def test_group_shows_its_stack_trace_and_endpoints(page, failing):
    group = open_group(page, failing, "NumberFormatException in java")
    expect(group).to_contain_text("Affected endpoints")
    expect(group.get_by_test_id("error-line")).to_contain_text("Shop.parse")
    expect(group.get_by_role("listitem").filter(has_text="GET /cart")).to_be_visible()
    stack = group.get_by_test_id("stack-trace")
    frame = stack.locator(".stack-application").filter(has_text="Shop.parse")
    library = stack.locator(".stack-library").filter(has_text="forInputString")
    collapsed = stack.get_by_text("3 library frames")
    expect(library).to_be_hidden()
    # The layout of the group's own summary must not apply to this one.
    assert collapsed.bounding_box()["height"] < 1.5 * frame.bounding_box()["height"]
    assert stack.bounding_box()["width"] > 0.9 * group.bounding_box()["width"]
    collapsed.click()
    expect(library).to_be_visible()
    accessible(page)
    stack.get_by_role("button", name="Original text").click()
    expect(stack.locator("pre")).to_be_visible()
    expect(frame).to_be_hidden()


def test_list_is_filtered_and_sorted_through_the_url(page, failing):
    page.goto(f"{failing.ready['ui']}/errors")
    groups = page.get_by_test_id("error-group")
    expect(groups.first).to_contain_text("in java")
    page.get_by_label("Order").select_option("first-seen")
    expect(groups.first).to_contain_text("OSError")
    page.get_by_label("Filter error groups").fill("get /CART")
    expect(groups).to_have_count(1)
    page.reload()
    expect(groups).to_contain_text(["in java"])
    expect(page.get_by_label("Order")).to_have_value("first-seen")
    page.get_by_label("Filter error groups").fill("no such words")
    expect(page.get_by_text("No matching error groups")).to_be_visible()
    page.reload()
    expect(page.get_by_text("No matching error groups")).to_be_visible()
    page.get_by_label("Filter error groups").fill("")
    expect(groups.first).to_contain_text("OSError")


def test_resolved_group_is_hidden_until_it_regresses(page, failing):
    group = open_group(page, failing, "in go")
    group.get_by_role("button", name="Resolve").click()
    expect(group.get_by_role("button", name="Reopen")).to_be_focused()
    page.get_by_role("button", name="Resolved 1").click()
    expect(page.get_by_test_id("error-group")).to_contain_text(["in go"])
    page.goto(f"{failing.ready['ui']}/errors")
    expect(page.get_by_test_id("error-group")).to_have_count(3)
    send(failing, failure(5, "go price"), ago_min=0)
    # The page shows the results of the last round. This request waits for the next.
    httpx.get(f"{failing.ready['ui']}/api/zs/errors", timeout=60).raise_for_status()
    page.reload()
    expect(page.get_by_test_id("error-group").first).to_contain_text("regression")


def test_logged_exception_links_to_its_records(page, failing):
    group = open_group(page, failing, "OSError")
    expect(group.get_by_test_id("stack-trace")).to_contain_text(MARKUP_NAME)
    group.get_by_role("link", name="Search for similar log records").click()
    expect(page.locator("main")).to_contain_text("failed")
    assert "/logs?" in page.url


def test_exception_in_a_json_body_links_to_its_records(page, tmp_path):
    stack_trace = "shop.PriceException: no price\n\tat shop.Cart.total(Cart.java:12)"
    bodies = [
        {"message": "cannot pay", "stack_trace": stack_trace},
        {"message": "late"},
    ]
    records = (
        text_record(json.dumps(each), time.time_ns(), severity_number=17)
        for each in bodies
    )
    with StackProcess(tmp_path) as stack:
        send_logs(stack, *records)
        group = open_group(page, stack, "PriceException")
        group.get_by_role("link", name="Search for similar log records").click()
        expect(page.locator(".log")).to_have_count(1)
        expect(page.locator(".log")).to_contain_text("cannot pay")


def test_phone_aligns_the_facts_and_clips_nothing(phone, failing):
    open_group(phone, failing, "in java")
    fits(phone)
    columns = phone.locator(".error-fact").filter(has_text="Last seen")
    assert len({each.bounding_box()["x"] for each in columns.all()}) == 1
    assert phone.get_by_label("Filter error groups").evaluate(
        """(input) => {
          input.value = input.placeholder;
          return input.scrollWidth <= input.clientWidth;
        }"""
    )


def test_span_details_show_each_frame_on_one_line(phone, failing):
    phone.goto(
        f"{failing.ready['ui']}/trace/{trace_id(3).hex()}?span={span_id(1).hex()}"
    )
    stack = phone.get_by_test_id("stack-trace")
    frame = stack.locator(".stack-application bdi").first
    expect(frame).to_have_text("shop.py:22 in <module>")
    assert frame.bounding_box()["height"] < 20
    panel = phone.get_by_test_id("span-detail").bounding_box()
    assert stack.bounding_box()["height"] < panel["height"]
    fits(phone)


def test_link_leads_to_the_last_occurrence_of_a_group(phone, tmp_path):
    with StackProcess(tmp_path) as stack:
        send(stack, failure(1, "go price"), ago_min=3 * 1_440)
        send(stack, failure(2, "go price"), ago_min=600)
        ui = stack.ready["ui"]
        [group] = httpx.get(f"{ui}/api/zs/errors?since=24h", timeout=60).json()[
            "groups"
        ]

        phone.goto(f"{ui}/errors?group={group['id']}")
        history = phone.get_by_test_id("error-history")
        expect(history).to_contain_text("first 3 days ago")
        expect(history).to_contain_text("last 10 h ago")
        accessible(phone)

        phone.goto(f"{ui}/errors?group={group['id']}&lookback=1h")
        expect(
            phone.get_by_role("link", name="Show its last occurrence")
        ).to_be_visible()
        phone.goto(f"{ui}/errors?group={'0' * len(group['id'])}")
        expect(phone.get_by_role("main")).to_contain_text("has expired or was deleted")
        phone.goto("about:blank")


def test_phone_shows_the_message_after_long_operations(phone, tmp_path):
    route = "GET /api/warehouses/{warehouse}/shelves/{shelf}/reservations/{reservation}"
    with StackProcess(tmp_path) as stack:
        send(stack, failure(1, "go price", route))
        phone.goto(f"{stack.ready['ui']}/errors")
        evidence = phone.locator(".error-name .evidence").first
        assert evidence.evaluate("(text) => text.scrollHeight <= text.clientHeight")
        phone.goto("about:blank")
