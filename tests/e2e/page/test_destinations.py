"""Browser tests of adding, testing and removing destinations."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from kit.page.access import accessible
from kit.processes.stack import StackProcess
from kit.stack.chat_server import REPLY, SECRET, ChatServer, chat_server
from zerostate.stack.access.token_file import add_token

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

_POST = """async ([url, body, type, mode]) => {
  const options = { method: "POST", body, mode, headers: { "Content-Type": type } };
  return fetch(url, options).then(({ status }) => status, () => "blocked");
}"""


@pytest.fixture
def chat() -> Iterator[ChatServer]:
    with chat_server() as server:
        yield server


@pytest.fixture
def unwatched(browser: Browser) -> Iterator[Page]:
    """Yield a page with its own cookies, whose rejected requests do not fail the test."""
    with browser.new_context() as context:
        yield context.new_page()


def _body(chat: ChatServer) -> str:
    return json.dumps({"address": chat.url, "kind": "slack"})


def test_empty_stack_leads_to_a_delivered_test_message_and_a_saved_destination(
    phone: Page, chat: ChatServer, tmp_path: Path
) -> None:
    with StackProcess(tmp_path) as stack:
        phone.goto(stack.ready["ui"])
        phone.get_by_role("link", name="Add a destination").click()
        card = phone.get_by_test_id("destinations")
        address = card.get_by_role("textbox", name="Address")
        address.fill(f" <{chat.url}> ")
        card.get_by_role("combobox").select_option(label="Slack or Mattermost")
        chat.status = 404
        card.get_by_role("button", name="Send test").click()
        expect(card.get_by_role("alert")).to_contain_text("HTTP 404")
        expect(card).not_to_contain_text(REPLY)
        chat.status = 200
        chat.requests.clear()
        card.get_by_role("button", name="Send test").click()
        expect(card.get_by_role("status")).to_contain_text("accepted the test")
        assert chat.wait_for("Test notification").endswith(SECRET)

        card.get_by_role("button", name="Save").click()
        saved = card.get_by_test_id("destination")
        expect(saved).to_contain_text(f"Slack at {chat.host}")
        expect(address).to_have_value("")
        expect(phone.get_by_test_id("silences")).to_be_visible()
        saved.get_by_role("button", name="Send test").click()
        expect(saved).to_contain_text("Last delivery")
        assert len(chat.requests) == 2
        assert SECRET not in phone.content()
        accessible(phone)

        saved.get_by_role("button", name="Remove").dblclick()
        assert "Remov" not in card.get_by_role("status").inner_text()
        saved.get_by_role("button", name="Confirm removal").click()
        expect(saved).to_have_count(0)
        assert stack.get("/api/zs/destinations")["destinations"] == []
        phone.goto("about:blank")


def test_plain_webhook_is_saved_and_receives_the_format_of_alertmanager(
    page: Page, chat: ChatServer, tmp_path: Path
) -> None:
    with StackProcess(tmp_path) as stack:
        page.goto(f"{stack.ready['ui']}/alerts")
        card = page.get_by_test_id("destinations")
        card.get_by_role("textbox", name="Address").fill(chat.url)
        card.get_by_role("combobox").select_option("webhook")
        card.get_by_role("button", name="Save").click()
        saved = card.get_by_test_id("destination")
        expect(saved).to_contain_text(f"Webhook at {chat.host}")
        saved.get_by_role("button", name="Send test").click()
        expect(saved).to_contain_text("Last delivery")
        assert chat.wait_for("commonLabels").endswith(SECRET)
        page.goto("about:blank")


def test_reader_without_the_permission_can_neither_add_nor_test_a_destination(
    unwatched: Page, chat: ChatServer, tmp_path: Path
) -> None:
    reader = add_token(tmp_path, "reader", ["read", "write", "triage", "delete"])
    operator = add_token(tmp_path, "operator", ["read", "notify"])
    with StackProcess(tmp_path, env={"ZEROSTATE_REQUIRE_TOKENS": "1"}) as stack:
        page, ui = unwatched, stack.ready["ui"]

        def post(action: str) -> int:
            url = f"{ui}/api/zs/destinations/{action}"
            return page.evaluate(_POST, [url, _body(chat), "application/json", "cors"])

        page.goto(f"{ui}/alerts?token={operator}")
        expect(page.get_by_role("button", name="Save")).to_be_visible()
        assert post("add") == 200
        page.context.clear_cookies()
        page.goto(f"{ui}/alerts?token={reader}")

        card = page.get_by_test_id("destinations")
        expect(card).to_contain_text("Token reader lacks the notify permission")
        expect(card.get_by_test_id("destination")).to_contain_text(chat.host)
        expect(card.get_by_role("button")).to_have_count(0)
        actions = "add", "test", "saved-slack-1/test", "saved-slack-1/remove"
        assert set(map(post, actions)) == {403}
        assert chat.requests == []


@pytest.mark.threat("cross-site")
def test_page_on_another_origin_can_neither_add_nor_test_a_destination(
    unwatched: Page, chat: ChatServer, tmp_path: Path
) -> None:
    with StackProcess(tmp_path) as stack:
        for host in (chat.host, chat.host.replace("127.0.0.1", "localhost")):
            unwatched.goto(f"http://{host}/")
            for action in ("add", "test"):
                request = [
                    f"{stack.ready['ui']}/api/zs/destinations/{action}",
                    _body(chat),
                ]
                simple = unwatched.evaluate(_POST, [*request, "text/plain", "no-cors"])
                preflighted = unwatched.evaluate(
                    _POST, [*request, "application/json", "cors"]
                )
                # The first is sent, but its response is opaque.
                assert (simple, preflighted) == (0, "blocked")

        assert stack.get("/api/zs/destinations")["destinations"] == []
        assert chat.requests == []
