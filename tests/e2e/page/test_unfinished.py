"""Browser test of a trace whose spans lack an end time."""

import pytest
from playwright.sync_api import Page, expect

from kit.page.spans import send
from kit.processes.stack import StackProcess
from kit.stack.spans import of_service, span, trace_id

pytestmark = [pytest.mark.browser, pytest.mark.e2e]


def test_span_without_end_time_is_marked(
    page: Page, ui: str, stack: StackProcess
) -> None:
    trace = 0xE0D0
    root = span(trace, 1, "workflow", duration_ms=0)  # as it is stored
    send(stack, of_service("alice", root, span(trace, 2, parent=1, duration_ms=90)))

    page.goto(f"{ui}/trace/{trace_id(trace).hex()}")

    expect(page.get_by_text("UNFINISHED", exact=True)).to_be_visible()
    expect(page.get_by_text("≥ 90 ms").first).to_be_visible()
