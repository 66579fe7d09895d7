"""Browser tests of the Network view."""

import pytest
from playwright.sync_api import Page, expect

from kit.page.access import accessible
from kit.page.spans import MARKUP_NAME, send
from kit.processes.stack import StackProcess
from kit.stack.peers import check, close, compared, deliver, peer, publish

pytestmark = [pytest.mark.browser, pytest.mark.e2e]


@pytest.fixture(scope="module", autouse=True)
def _peers(stack: StackProcess) -> None:
    send(
        stack,
        peer("alice", publish(1), compared(2, "bob", ahead_ms=-1_000)),
        peer("bob", deliver(2, "alice", latency_ms=-996)),
        peer(MARKUP_NAME, check(3, "alice", relay__peer__id="id-bob")),
        peer("alice", close(4, "laptop", start_ms=5)),
    )


def test_connections_and_gossip_are_shown(page: Page, ui: str) -> None:
    page.goto(f"{ui}/about")
    expect(page.get_by_role("link", name="Network", exact=True)).to_be_visible()
    page.goto(f"{ui}/network")
    connections = page.get_by_role("region", name="Connections")
    expect(connections.get_by_role("row")).to_have_count(4)
    expect(connections).to_contain_text("alice is ahead")
    expect(page.get_by_role("region", name="Deliveries")).to_contain_text("4 ms")
    expect(page.get_by_test_id("disconnected")).to_contain_text("laptop")
    expect(page.get_by_role("link", name=", disconnected")).to_have_count(1)
    accessible(page)
    page.get_by_role("link", name="bob").first.click()
    expect(connections.get_by_role("row")).to_have_count(2)
    page.go_back()
    expect(connections.get_by_role("row")).to_have_count(4)


@pytest.mark.slow
def test_network_view_fits_phone_viewport(phone: Page, ui: str) -> None:
    phone.goto(f"{ui}/network")
    expect(phone.get_by_role("region", name="Connections")).to_contain_text(MARKUP_NAME)
    accessible(phone)
