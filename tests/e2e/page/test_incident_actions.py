"""Browser tests of acting on an incident, of its history, and of figures that must agree."""

import json
import re
import time
from collections.abc import Iterator

import httpx
import pytest
from playwright.sync_api import Browser, Page, expect

from kit.page.access import accessible, fits
from kit.processes.stack import StackProcess
from kit.stack.incident_traffic import export, incidents_at
from kit.stack.traffic import during

pytestmark = [pytest.mark.browser, pytest.mark.e2e, pytest.mark.slow]

_LISTING = re.compile(r"/api/zs/incidents\?")


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Yield a stack in which 40 requests of one tenant were slow, until the spans ended."""
    usual = during(0, 600, resource=(("tenant", "other"),))
    faults = (
        during(at_s, at_s + 1, own=900, resource=(("tenant", "<b>big"),))
        for at_s in range(480, 600, 3)
    )
    with StackProcess(tmp_path_factory.mktemp("actions")) as stack:
        export(stack.ready["otlp_http"], usual, *faults, start_s=time.time() - 600)
        yield stack.ready["ui"]


@pytest.fixture
def unwatched(browser: Browser) -> Iterator[Page]:
    """Yield a page on which requests may fail, which the browser logs as errors."""
    with browser.new_context() as context:
        yield context.new_page()
        context.pages[0].unroute_all(behavior="ignoreErrors")


def _open(page: Page, url: str) -> dict:
    [incident] = incidents_at(url)
    page.goto(f"{url}/incidents/{incident['id']}")
    return incident


def test_incident_is_acknowledged_and_silenced_and_both_are_undone(
    phone: Page, url: str
) -> None:
    incident = _open(phone, url)
    expect(phone.get_by_role("heading", level=1)).to_have_text(
        re.compile("^api (is|was) slow$")
    )
    states = phone.locator(".incident-states")
    phone.get_by_role("button", name="Acknowledge").click()
    expect(states).to_contain_text("Acknowledged by anonymous")
    phone.get_by_label("Duration of the silence").select_option("7d")
    phone.get_by_role("button", name="Silence").dblclick()
    expect(states).to_contain_text("Silenced until")
    [silence] = httpx.get(f"{url}/api/zs/triage/silences").json()["silences"]
    assert silence["labels"] == {"id": incident["id"]}
    assert silence["endsAt"][:10] != silence["startsAt"][:10]
    fits(phone)
    accessible(phone)

    phone.get_by_role("button", name="Expire silence").click()
    phone.get_by_role("button", name="Withdraw acknowledgement").click()
    expect(states).to_be_empty()


def test_silence_of_an_earlier_id_is_shown(page: Page, url: str) -> None:
    key = incidents_at(url)[0]["id"]
    labels = json.dumps({"id": f"{int(key[:8], 16) - 10:08x}{key[8:]}"})
    params = {"labels": labels, "duration": "1h"}
    httpx.post(f"{url}/api/zs/triage/silences/add", params=params).raise_for_status()
    _open(page, url)
    page.get_by_role("button", name="Expire silence").click()
    expect(page.locator(".incident-states")).to_be_empty()


def test_count_opens_the_affected_requests_and_attributes_are_compared(
    page: Page, url: str
) -> None:
    _open(page, url)
    row = page.locator(".why-table tr").filter(has_text="<b>big")
    expect(row).to_have_text(re.compile("tenant<b>big100%0%"))
    page.get_by_role("link", name=re.compile(r"^40 of 1\d\d$")).first.click()
    expect(page.locator(".results-head")).to_contain_text("40 spans")


def test_healthy_requests_are_those_during_the_incident_if_enough_remain(
    page: Page, url: str
) -> None:
    [incident] = incidents_at(url)
    incident = httpx.get(f"{url}/api/zs/incidents/{incident['id']}?traces=true").json()
    for each in incident["operations"]:
        each["requests"] = 70
    page.route(
        f"**/api/zs/incidents/{incident['id']}?*", lambda r: r.fulfill(json=incident)
    )
    _open(page, url)
    hint = page.get_by_text("Only the request spans are compared")
    expect(hint).not_to_contain_text("before the incident")


def test_notifications_are_listed_as_text(page: Page, url: str) -> None:
    sent = {"event": "opened", "destination": "<b>slack", "timeUnixNano": "0"}
    sent |= {"state": "dropped", "deliveredUnixNano": None, "problem": "HTTP 410"}
    page.route(
        re.compile(r"/alerts/notifications\?incident=[0-9a-f]{16}$"),
        lambda route: route.fulfill(json={"notifications": [sent]}),
    )
    _open(page, url)
    expect(page.get_by_test_id("notification")).to_contain_text(
        "opened<b>slackdroppedHTTP 410"
    )


def test_expired_incident_and_expired_spans_are_called_expired(
    unwatched: Page, url: str
) -> None:
    page = unwatched
    for key, text in (("6" + "0" * 15, "has expired"), ("nonsense", "not found")):
        page.goto(f"{url}/incidents/{key}")
        expect(page.get_by_role("heading", level=2)).to_contain_text(text)
    expired = incidents_at(url)[0] | {"spansExpired": True}
    page.route(
        f"**/api/zs/incidents/{expired['id']}?*", lambda r: r.fulfill(json=expired)
    )
    _open(page, url)
    expect(page.get_by_text("The spans of this incident have expired")).to_be_visible()
    expect(page.locator(".incident-operations a")).to_have_count(0)


def test_history_groups_recurrences_and_colours_by_impact(
    unwatched: Page, url: str
) -> None:
    page, [incident] = unwatched, incidents_at(url)
    query = {"signal": "traces", "text": "{}", "parameters": {}}
    incident["reasons"] = [{"text": "The cache was full", "query": query}]
    earlier = incident | {
        "status": "recovered",
        "failedRequests": 925,
        "outcome": "rejected",
    }
    earlier |= {"affectedRequests": 1_000, "endTimeUnixNano": str(time.time_ns())}
    other = earlier | {"environment": "staging"}
    body = {
        "incidents": [incident, earlier, other, earlier | {"reasons": []}],
        "notice": "",
        "state": "current",
    }
    page.goto(f"{url}/about")
    page.route(_LISTING, lambda route: route.fulfill(json=body))
    navigation = page.get_by_role("navigation", name="Main")
    navigation.get_by_role("link", name="Incidents").click()

    expect(page.locator(".card > .incidents > li")).to_have_count(3)
    page.get_by_text("1 earlier occurrence").click()
    mark = page.get_by_test_id("recurrences").locator(".mark.error")
    expect(mark).to_have_text("925 rejected, 75 slow")
    accessible(page)
    navigation.get_by_role("link", name="Overview").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Overview")


def test_overview_shows_health_warnings_that_arise_while_it_is_open(
    unwatched: Page, url: str
) -> None:
    page, quiet = unwatched, {"incidents": [], "state": "current", "notice": ""}
    page.route(_LISTING, lambda route: route.fulfill(json=route.fetch().json() | quiet))
    page.goto(url)
    expect(page.locator("[aria-busy]")).to_have_count(0)
    warnings = ["Nobody can be notified.", "a <b>file"]
    page.route("**/healthz", lambda route: route.fulfill(json={"warnings": warnings}))

    expect(page.locator("#damage")).to_have_text("Nobody can be notified. A <b>file.")
    expect(page.locator(".home-verdict.warn")).to_contain_text("2 problems")


def test_timeline_has_the_figures_of_the_verdict_and_the_table(
    unwatched: Page, url: str
) -> None:
    def respond(route) -> None:
        """Give the last steps no requests, and the present other figures than any step."""
        body = route.fetch().json()
        for each in body["services"]:
            each["points"] = each.get("points", [])[:-3]
        params = httpx.URL(route.request.url).params
        if int(params["end"]) - int(params["start"]) < 180 * 10**6:
            row = {"service": "api", "calls": 456, "errors": 0, "errorRatio": 0}
            body["services"] = [row | {"callsPerSecond": 3.8, "p95": 7e6}]
        route.fulfill(json=body)

    page = unwatched
    page.route(re.compile(r"/api/zs/services\?"), respond)
    page.goto(url)

    expect(page.get_by_test_id("verdict")).to_contain_text("Now: 3.8/s")
    expect(page.locator(".home-services")).to_contain_text("7 s")
    values = page.locator(".lane .u-series:last-child .u-value")
    expect(values).to_have_text(["3.8/s", "0%", "7 s"])
