"""Browser tests of the stack samples in a trace's flame graph."""

from dataclasses import replace

import pytest
from playwright.sync_api import Page, expect

from kit.page.access import accessible
from kit.page.spans import MARKUP_NAME, send
from kit.processes.stack import StackProcess
from kit.stack.spans import MS_NS, of_service, span, trace_id
from zerostate.stack.otlp import Event, Span
from zerostate.trace_analysis.timing.profiles import (
    PROFILE_EVENT,
    Frame,
    Profile,
    Times,
    encode_profile,
)

pytestmark = [pytest.mark.browser, pytest.mark.e2e]


def sampled(plain: Span, function: str) -> Span:
    main = Frame("main", "report.py", 9, is_application=True)
    stacks = {
        (main, Frame(function, "report.py", 3, is_application=True)): Times(75 * MS_NS),
        (main, Frame(MARKUP_NAME, "lib.py", 1, is_application=False)): Times(
            25 * MS_NS
        ),
    }
    attributes = encode_profile(Profile(stacks, samples=4, has_cpu=False))
    event = Event(plain.start_ns, PROFILE_EVENT, tuple(attributes.items()))
    return replace(plain, events=(event,))


def test_trace_with_one_span_opens_its_samples(
    page: Page, phone: Page, ui: str, stack: StackProcess
) -> None:
    send(stack, of_service("report", sampled(span(0x5A1, 1, duration_ms=150), "load")))

    for each in (phone, page):
        each.goto(f"{ui}/trace/{trace_id(0x5A1).hex()}")
        expect(each.get_by_test_id("hot-line").first).to_contain_text("report.py:3")
        accessible(each)
    frames = page.get_by_test_id("samples").get_by_role("button")
    expect(frames).to_contain_text(["main", "load", MARKUP_NAME])
    assert frames.first.bounding_box()["width"] > 0.9 * page.viewport_size["width"]
    frames.first.press("Tab")
    expect(page.locator(".frame-status")).to_contain_text("load · report.py · 75 ms")
    page.keyboard.press("Enter")
    expect(frames).to_have_count(2)
    page.get_by_role("link", name="Timeline").press("Enter")
    expect(page.locator(".tabs [aria-current]")).to_have_text("Timeline")


def test_failed_span_opens_the_timeline(
    page: Page, ui: str, stack: StackProcess
) -> None:
    send(stack, of_service("report", sampled(span(0x5A2, 1, error=True), "load")))

    page.goto(f"{ui}/trace/{trace_id(0x5A2).hex()}")
    expect(page.locator(".tabs [aria-current]")).to_have_text("Timeline")


def test_flame_graph_includes_the_samples_of_each_span(
    page: Page, ui: str, stack: StackProcess
) -> None:
    root = sampled(span(0x5A3, 1, duration_ms=300), "load")
    child = sampled(span(0x5A3, 2, parent=1, duration_ms=150), "parse")
    send(stack, of_service("report", root, child))

    page.goto(f"{ui}/trace/{trace_id(0x5A3).hex()}?view=flame")
    expect(page.locator("canvas.flame")).to_be_visible()
    expect(page.get_by_test_id("hot-line").first).to_contain_text("load")
    page.get_by_label("Sampled span").press("ArrowDown")
    expect(page.get_by_test_id("hot-line").first).to_contain_text("parse")
    accessible(page)
