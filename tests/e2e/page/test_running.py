"""Running spans in the web UI."""

import time
from dataclasses import replace

import httpx
import pytest
from playwright.sync_api import expect

from kit.page.access import accessible
from kit.stack.running import heartbeat, logs_request
from kit.stack.spans import T0_NS, batch, of_service, span, trace_id

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

TRACE = 0x5E11A7C0FFEE00112233445566778899
SHIFT_NS = time.time_ns() - T0_NS


def of_orders(*spans):
    moved = (
        replace(s, start_ns=s.start_ns + SHIFT_NS, end_ns=s.end_ns + SHIFT_NS)
        for s in spans
    )
    return of_service("orders", *moved)


def post(stack, signal, body):
    httpx.post(
        f"{stack.ready['otlp_http']}/v1/{signal}",
        content=body,
        headers={"Content-Type": "application/x-protobuf"},
    ).raise_for_status()


@pytest.mark.slow
def test_live_update_keeps_position_folding_focus_and_details(page, own_stack):
    root = span(TRACE, 1, "GET /report", duration_ms=3000)
    query = span(TRACE, 2, "SELECT", parent=1, start_ms=900, duration_ms=2100)

    def report(*spans):
        beat = heartbeat(of_orders(*spans), frequency="1m")
        post(own_stack, "logs", logs_request(beat))

    def export(*spans):
        post(own_stack, "traces", batch(of_orders(*spans)).payload)

    def row(name):
        return page.locator(f'[data-span-name="{name}"]')

    report(root, query)
    page.goto(f"{own_stack.ready['ui']}/running")
    expect(page.get_by_test_id("running-row")).to_have_count(2)
    accessible(page)
    page.get_by_role("link", name="SELECT").click()
    assert trace_id(TRACE).hex() in page.url
    expect(row("SELECT")).to_contain_text("RUNNING")
    accessible(page)

    export(
        span(TRACE, 3, "folded", parent=1, start_ms=901),
        span(TRACE, 4, "hidden", parent=3, start_ms=901),
        *(
            span(TRACE, n, f"after {n}", parent=1, start_ms=1000)
            for n in range(100, 200)
        ),
    )
    row("folded").locator(".toggle").click()
    expect(row("hidden")).to_have_count(0)
    top = row("SELECT").bounding_box()["y"]

    export(
        *(span(TRACE, n, f"before {n}", parent=1, start_ms=5) for n in range(300, 360))
    )
    report(replace(query, attributes=(("phase", "sorting"),)))
    expect(page.get_by_test_id("span-detail")).to_contain_text("sorting")
    expect(page.get_by_role("treegrid")).to_have_attribute("aria-rowcount", "164")
    assert row("SELECT").bounding_box()["y"] == pytest.approx(top, abs=1)
    expect(row("folded")).to_be_focused()

    export(query)
    expect(row("SELECT")).not_to_contain_text("RUNNING")
    expect(page.get_by_test_id("span-detail")).not_to_contain_text("still running")
    assert row("SELECT").bounding_box()["y"] == pytest.approx(top, abs=1)
