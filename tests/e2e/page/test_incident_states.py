"""Browser tests of incidents that may be missing, lack evidence, recur or are accepted."""

import re
import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect

from kit.page.access import accessible, fits
from kit.processes.stack import StackProcess
from kit.stack.incident_traffic import export, incidents_at
from kit.stack.traffic import during

pytestmark = [pytest.mark.browser, pytest.mark.e2e, pytest.mark.slow]

_LISTING = re.compile(r"/api/zs/incidents\?")
_CLAIM = re.compile("No (ongoing )?incidents")


@pytest.fixture
def url(tmp_path) -> Iterator[str]:
    """Yield a stack whose cache has been slow for 100 s."""
    with StackProcess(tmp_path) as stack:
        fault = during(500, 600, cache=500)
        export(stack.ready["otlp_http"], fault, start_s=time.time() - 600)
        yield stack.ready["ui"]


@pytest.fixture
def unwatched(browser: Browser) -> Iterator[Page]:
    """Yield a page on which requests may fail, which the browser logs as errors."""
    with browser.new_context() as context:
        yield context.new_page()
        context.pages[0].unroute_all(behavior="ignoreErrors")


def _override(page: Page, pattern: re.Pattern[str], **fields: object) -> None:
    page.unroute_all(behavior="ignoreErrors")
    page.route(pattern, lambda route: route.fulfill(json=route.fetch().json() | fields))


def test_notice_is_shown_and_only_a_current_state_claims_no_incidents(
    unwatched: Page, url: str
) -> None:
    page = unwatched
    for state, incidents in (
        ("failed", []),
        ("lagging", incidents_at(url)),
        ("current", []),
    ):
        _override(
            page, _LISTING, state=state, incidents=incidents, notice="The <b>reason."
        )
        for path in ("/", "/service?name=api"):
            page.goto(url + path)
            expect(page.get_by_test_id("incident-notice")).to_have_text(
                "The <b>reason."
            )
            expect(page.get_by_test_id("incident")).to_have_count(len(incidents))
            expect(page.get_by_text(_CLAIM)).to_have_count(
                1 if state == "current" else 0
            )


def test_banner_shows_the_progress_and_the_age_of_the_evaluation(
    unwatched: Page, url: str
) -> None:
    page, state = unwatched, {"current": False, "ageSeconds": 600, "progress": 0.4}
    page.route("**/api/zs/evaluation", lambda route: route.fulfill(json=state))
    page.goto(url + "/errors")
    banner = page.locator("#evaluation")

    expect(banner).to_contain_text("40% done")
    del state["progress"]
    expect(banner).to_contain_text("10 min old")
    state.update(current=True, ageSeconds=0)
    expect(banner).to_be_hidden()


def test_overview_is_not_green_while_requests_for_incidents_fail(
    unwatched: Page, url: str
) -> None:
    page, green = unwatched, unwatched.locator(".home-verdict.good")
    _override(page, _LISTING, incidents=[])
    page.goto(url)
    green.hover()

    page.route(_LISTING, lambda route: route.fulfill(status=503, body="overloaded"))
    expect(page.get_by_test_id("incident-notice")).to_contain_text("overloaded")
    expect(green).to_have_count(0)

    _override(page, _LISTING, incidents=[])
    expect(green).to_be_visible()


def test_incident_page_copes_with_episodes_and_missing_evidence(
    unwatched: Page, url: str
) -> None:
    page, [incident] = unwatched, incidents_at(url)
    start_ns = int(incident["startTimeUnixNano"]) - 3 * 86_400 * 10**9
    first = {
        "startTimeUnixNano": str(start_ns),
        "endTimeUnixNano": str(start_ns + 10**12),
    }
    _override(
        page,
        re.compile(rf"/api/zs/incidents/{incident['id']}\?"),
        startTimeUnixNano=str(start_ns),
        episodes=[first, *incident["episodes"]],
        operations=[],
        example={"traceId": "", "spanId": ""},
        healthyExample={"traceId": "e" * 32, "spanId": "e" * 16},
        series=incident["series"]
        | {"values": [], "signal": "log", "unit": "requests_per_second"},
    )
    page.goto(f"{url}/incidents/{incident['id']}")

    expect(page.locator(".incident-episodes li")).to_contain_text(
        ["for 16 min", "Since"]
    )
    expect(page.locator("[aria-busy]")).to_have_count(0)
    for text in (
        "Error log records",
        "Affected operations",
        "Affected trace",
        "Healthy",
    ):
        expect(page.get_by_text(text)).to_have_count(0)
    expect(page.get_by_test_id("notice-error")).to_have_count(0)
    accessible(page)


def test_incident_is_accepted_after_a_confirmation(phone: Page, url: str) -> None:
    [incident] = incidents_at(url)
    phone.goto(f"{url}/incidents/{incident['id']}")
    phone.get_by_role("button", name="Accept as normal").click()
    fits(phone)
    assert incidents_at(url)[0]["status"] == "ongoing"

    phone.get_by_role("button", name="Accept", exact=True).click()

    expect(phone.get_by_role("button", name="Accept")).to_have_count(0)
    expect(phone.locator(".incident-head")).to_contain_text("now counts as normal")
    # The stack stops first, which would reset the requests that are still in progress.
    expect(phone.locator("[aria-busy]")).to_have_count(0)
