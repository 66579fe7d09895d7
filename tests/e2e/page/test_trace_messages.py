"""Browser tests of messages across traces, folded retries, and topics named like a service."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, expect

from kit.page.access import accessible
from kit.page.spans import send
from kit.processes.nodes import zerostate
from kit.processes.requirements import require
from kit.processes.stack import StackProcess
from kit.stack.message_spans import POISON, chain, poison
from kit.stack.spans import of_service, span

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

REQUEST, ORDER, EMAIL, RETRIED, PLAIN = range(0xE1, 0xE6)


@pytest.fixture(scope="module")
def ui(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Start a separate stack, because other tests count the services of the shared one."""
    require("chromium")
    with StackProcess(tmp_path_factory.mktemp("messages")) as stack:
        plain = of_service("checkout", span(PLAIN, 1))
        send(stack, *chain(REQUEST), *poison(RETRIED), plain, ago_min=5)
        yield stack.ready["ui"]


def test_message_leads_from_the_sender_to_the_last_consumer(page: Page, ui: str):
    page.goto(f"{ui}/trace/{REQUEST:032x}")
    messages = page.get_by_test_id("messages")
    expect(messages).to_contain_text("2 messages: 5.5 s from the first send")
    order = page.get_by_test_id("sent-message").first
    expect(order).to_contain_text("destination orders")
    expect(order).to_contain_text("waited 2 s, end to end 5.5 s")
    expect(page.get_by_test_id("linked-trace")).to_have_count(0)
    accessible(page)

    messages.get_by_role("link", name="process emails").click()

    expect(page.get_by_test_id("trace-id")).to_have_text(f"{EMAIL:032x}")
    expect(messages).to_contain_text("2 messages: 5.5 s from the first send")
    expect(page.get_by_test_id("delivery").last).to_contain_text("this trace")


def test_trace_show_lists_messages_instead_of_their_links(ui: str, tmp_path):
    _, printed, _ = zerostate(
        "trace", "show", f"{ORDER:032x}", "--url", ui, cwd=tmp_path
    )

    assert "Messages: 5.5 s from the first send" in printed
    assert f"completed in mailer at +3.01 s for 400 ms (trace {EMAIL:032x})" in printed
    assert "Linked traces" not in printed


def test_trace_without_messages_does_not_ask_for_them(page: Page, ui: str):
    with page.expect_response("**/critical-path?*"):
        page.goto(f"{ui}/trace/{PLAIN:032x}")

    urls = page.evaluate("performance.getEntriesByType('resource').map((r) => r.name)")
    assert not any(url.endswith("/messages") for url in urls)


def test_identical_retries_are_one_row_that_expands(page: Page, ui: str):
    page.goto(f"{ui}/trace/{RETRIED:032x}")
    fold = page.get_by_test_id("fold-row")
    expect(fold).to_contain_text("75 \N{MULTIPLICATION SIGN}process orders")
    expect(fold).to_contain_text("ERROR")
    expect(page.get_by_test_id("span-row")).to_have_count(1)
    page.get_by_text("1 message: 1 min 15 s").click()
    deliveries = page.get_by_test_id("delivery").filter(visible=True)
    retries = page.get_by_test_id("messages").get_by_text(POISON)
    expect(retries).to_be_visible()
    expect(deliveries).to_have_count(0)

    fold.click()
    expect(page.get_by_test_id("span-row").nth(3)).to_contain_text("process orders")
    retries.click()
    expect(deliveries).to_have_count(75)


def test_topic_and_service_with_one_name_are_told_apart(page: Page, ui: str):
    page.goto(f"{ui}/services?table=calls")
    expect(page.locator('.map-node.service[data-name="orders"]')).to_have_count(1)

    page.locator('.map-node.topic[data-name="orders"]').click()

    expect(page.locator(".map-focus strong")).to_have_text("destination orders")
    consumed = page.get_by_role("row").filter(has_text="consume")
    expect(consumed.get_by_role("rowheader")).to_have_text("destination orders")
    consumed.get_by_role("link", name="orders", exact=True).click()
    page.wait_for_url("**/service?name=orders*")
