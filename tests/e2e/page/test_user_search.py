"""Browser tests of following a user: from an incident, and from the header's search box."""

import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from playwright.sync_api import Browser, Page, expect

from kit.page.access import accessible, fits
from kit.page.spans import MARKUP_NAME, send
from kit.processes.stack import StackProcess
from kit.stack.incident_traffic import incidents_at
from kit.stack.logs import log_request, text_record
from kit.stack.recording import Recording
from kit.stack.spans import of_service, span
from zerostate.stack.otlp import SpanKind

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

UUID = "3f2b8c1e-7d4a-4e6b-9c0d-5a1f2e3d4c5b"
USERS = (4711, 4711, UUID, MARKUP_NAME, "anonymous", 9052)
LOOKALIKE = "4711" + "c" * 28
"""The id of a trace that has nothing to do with user 4711."""


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Yield a stack with 360 requests of six users in turn, of which 60 failed."""
    spans = Recording()
    for at_s in range(360):
        error = "disk is full" if 240 <= at_s < 300 else None
        ids = {"user.id": USERS[at_s % 6], "tenant.id": ("north", "south")[at_s % 2]}
        entry = spans.add("web GET /", at_s, 0.02, facts=ids, error=error and "")
        call = {"kind": SpanKind.CLIENT, "facts": {"db.system": "mysql"}}
        spans.add("web mysql", at_s, parent=entry, error=error, **call)
    now_ns = time.time_ns()
    records = (
        text_record("user 9052 signed in", time_ns=now_ns),
        text_record("cart saved", time_ns=now_ns),
    )
    records[1].attributes.add(key="user.id").value.int_value = 9052
    with StackProcess(tmp_path_factory.mktemp("users")) as stack:
        send(stack, *spans.batch().resource_spans, ago_min=20)
        send(stack, of_service("web", span(int(LOOKALIKE, 16), 1)), ago_min=20)
        httpx.post(
            f"{stack.ready['otlp_http']}/v1/logs",
            content=log_request(*records),
            headers={"Content-Type": "application/x-protobuf"},
        ).raise_for_status()
        yield stack.ready["ui"]


@pytest.fixture
def unwatched(browser: Browser) -> Iterator[Page]:
    """Yield a page on which a trace may be missing, which the browser logs as an error."""
    with browser.new_context(viewport={"width": 1_280, "height": 800}) as context:
        yield context.new_page()


def _look_up(page: Page, url: str, text: str) -> None:
    page.goto(f"{url}/about")
    page.get_by_role("textbox", name="Trace ID or any text").fill(text)
    page.keyboard.press("Enter")


def _follow(page: Page, name: str) -> None:
    page.get_by_label("Related results").get_by_role(
        "link", name=name, exact=True
    ).click()


def test_incident_lists_its_users_and_links_to_their_traces(
    phone: Page, url: str
) -> None:
    [incident] = incidents_at(url)
    phone.goto(f"{url}/incidents/{incident['id']}")

    expect(phone.get_by_label("Brief")).to_contain_text(
        "at least 4 users and 2 tenants"
    )
    users = phone.locator(".card").filter(has_text="At least 4 affected users")
    expect(users.locator("tbody tr").first).to_have_text("47112020")
    expect(users).to_contain_text("Only 50 requests could be attributed")
    fits(phone)
    accessible(phone)
    users.get_by_role("link", name=MARKUP_NAME).click()
    expect(phone.locator(".results-head")).to_contain_text("10 traces")


def test_command_lists_the_users_of_an_incident(url: str) -> None:
    [incident] = incidents_at(url)
    command = [Path(sys.executable).with_name("zerostate"), "incidents", "--url", url]

    for arguments in ([], [incident["id"]]):
        output = subprocess.check_output([*command, *arguments], text=True)
        assert "user.id, among the 50 identified: 4711 (20 affected" in output


def test_user_id_leads_to_traces_errors_and_logs(page: Page, url: str) -> None:
    _look_up(page, url, "9052")
    expect(page.locator(".results-head")).to_contain_text("60 traces")
    accessible(page)

    _follow(page, "10 failed traces")
    expect(page.locator(".results-head")).to_contain_text("10 traces")
    page.go_back()
    _follow(page, "1 log record")
    expect(page.get_by_role("main")).to_contain_text("signed in")
    page.go_back()
    _follow(page, "1 log record with this user.id")
    expect(page.get_by_role("main")).to_contain_text("cart saved")


def test_words_lead_to_the_error_group(phone: Page, url: str) -> None:
    _look_up(phone, url, "disk full")
    expect(phone.get_by_role("link", name="1 error group")).to_be_visible()
    fits(phone)

    _follow(phone, "1 error group")

    expect(phone.locator(".error-groups")).to_contain_text("disk is full")


def test_uuid_that_is_no_trace_is_searched_for(unwatched: Page, url: str) -> None:
    _look_up(unwatched, url, UUID)

    expect(unwatched.locator(".results-head")).to_contain_text("60 traces")
    _follow(unwatched, "no stored trace has this ID")
    expect(unwatched.get_by_role("main")).to_contain_text("Trace not found")


def test_user_id_takes_precedence_over_the_prefix_of_a_trace(
    page: Page, url: str
) -> None:
    _look_up(page, url, "4711")

    expect(page).to_have_url(re.compile(r"/search\?traceql=.*4711"))
    _follow(page, "a trace ID with this prefix")
    expect(page).to_have_url(f"{url}/trace/{LOOKALIKE}")


@pytest.mark.parametrize(
    "text",
    [LOOKALIKE, "4711c", "4711cccc-cccc-cccc-cccc-cccccccccccc", f"0x{LOOKALIKE}"],
)
def test_id_of_a_stored_trace_opens_it(page: Page, url: str, text: str) -> None:
    _look_up(page, url, text)

    expect(page).to_have_url(f"{url}/trace/{LOOKALIKE}")


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("user.id=9052", "60 traces"),
        ("user.id:9052", "60 traces"),
        (f'user.id = "{UUID}"', "60 traces"),
    ],
)
def test_key_and_value_find_an_attribute(
    page: Page, url: str, text: str, found: str
) -> None:
    _look_up(page, url, text)

    expect(page).to_have_url(re.compile(r"traceql=[^&]*\.user\.id(\+|%20)%3D"))
    expect(page.locator(".results-head")).to_contain_text(found)


def test_key_that_is_not_stored_is_searched_for_as_a_word(page: Page, url: str) -> None:
    _look_up(page, url, "id=4711")

    expect(page).to_have_url(re.compile("traceql=[^&]*contains"))
