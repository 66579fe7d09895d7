"""Browser tests of holds, transitions and withdrawn incidents, with overridden responses."""

import json
import re
import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect

from kit.page.access import fits
from kit.processes.stack import StackProcess
from kit.stack.holds import hold
from kit.stack.incident_traffic import export, incidents_at
from kit.stack.traffic import during

pytestmark = [pytest.mark.browser, pytest.mark.e2e, pytest.mark.slow]

_LISTING = re.compile(r"/api/zs/incidents\?")
_MARKUP = "<b>GET</b> is slow at this time every day. It should recover within an hour."
_OTHER_ID = "b" * 16


@pytest.fixture
def url(tmp_path) -> Iterator[str]:
    """Yield a stack whose cache has been slow for 100 s."""
    with StackProcess(tmp_path) as stack:
        fault = during(500, 600, cache=500)
        export(stack.ready["otlp_http"], fault, start_s=time.time() - 600)
        yield stack.ready["ui"]


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    """Yield a page on which requests may fail, but scripts may not."""
    errors = []
    with browser.new_context() as context:
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(error.message))
        yield page
        page.unroute_all(behavior="ignoreErrors")
    assert errors == []


def _override_listing(page: Page, **fields: object) -> dict[str, object]:
    """Return the overridden fields, which a test may change."""
    fields = {"incidents": [], "state": "current", "complete": True} | fields
    page.route(
        _LISTING, lambda route: route.fulfill(json=route.fetch().json() | fields)
    )
    return fields


def _transitions(*steps: tuple[str, str]) -> list[dict[str, object]]:
    now = str(time.time_ns())
    return [
        {"sequence": number, "kind": kind, "timeUnixNano": now, "detail": detail}
        for number, (kind, detail) in enumerate(steps, 1)
    ]


def _open_incident(
    page: Page, url: str, transitions: list[dict[str, object]], **fields: object
) -> dict[str, object]:
    [incident] = incidents_at(url)
    incident |= fields
    path = f"/incidents/{incident['id']}"
    history = {"id": incident["id"], "aliases": [], "transitions": transitions}
    page.route(f"**/api/zs{path}?*", lambda route: route.fulfill(json=incident))
    page.route("**/transitions?*", lambda route: route.fulfill(json=history))
    page.goto(url + path)
    return incident


def test_every_list_shows_an_active_hold_and_the_notice(page: Page, url: str) -> None:
    start_s = int(time.time()) - 300
    active = hold(start_s, reason=_MARKUP, title="billing (<i>a) made more calls")
    ended = hold(start_s, active=False, endTimeUnixNano=str(time.time_ns()))
    _override_listing(
        page, holds=[active, ended], complete=False, notice="A part failed."
    )

    for path in ("/", "/service?name=api", "/incidents"):
        page.goto(url + path)
        row = page.locator("[data-testid=hold]:visible")
        if path != "/incidents":
            fold = page.get_by_text("1 service without recorded requests")
            expect(fold).to_be_visible()
            expect(row).to_have_count(0)
            fold.press("Enter")
        for text in ("since", active["title"], "on hold until", _MARKUP):
            expect(row).to_contain_text(text)
        expect(page.get_by_test_id("incident-notice")).to_have_text("A part failed.")

    page.get_by_text("1 ended hold").click()
    expect(page.get_by_test_id("hold").last).to_be_visible()
    expect(page.get_by_test_id("hold").last).not_to_contain_text("until")
    page.set_viewport_size({"width": 390, "height": 844})
    fits(page)


@pytest.mark.parametrize("path", ["/", "/incidents"])
def test_new_hold_appears_while_the_pointer_rests_on_no_incidents(
    page: Page, url: str, path: str
) -> None:
    fields = _override_listing(page, holds=[])
    page.goto(url + path)
    page.get_by_text(re.compile("No (ongoing )?incidents")).hover()

    fields["holds"] = [hold(int(time.time()))]

    expect(page.get_by_text("On hold").first).to_be_visible()
    expect(page.get_by_test_id("hold")).to_have_count(1)


def test_incident_page_shows_its_hold_and_history(page: Page, url: str) -> None:
    transitions = _transitions(
        ("opened", _OTHER_ID), ("escalated", ""), ("merged", _OTHER_ID), ("new", "<b>")
    )
    _open_incident(page, url, transitions, hold=hold(int(time.time()), reason=_MARKUP))

    expect(page.get_by_test_id("withheld")).to_contain_text("is withheld until")
    expect(page.get_by_test_id("withheld")).to_contain_text(_MARKUP)
    expect(page.locator("[data-testid=transition] > span")).to_have_text(
        [
            f"Opened, split from incident {_OTHER_ID}",
            "Escalated to an outage",
            f"Merged with incident {_OTHER_ID}",
            "new: <b>",
        ]
    )
    expect(page.get_by_role("link", name=_OTHER_ID).first).to_have_attribute(
        "href", f"/incidents/{_OTHER_ID}"
    )


def test_history_is_refreshed_until_it_has_the_ending(page: Page, url: str) -> None:
    transitions = []
    incident = _open_incident(page, url, transitions)
    expect(page.get_by_role("button", name="Acknowledge")).to_be_visible()
    expect(page.get_by_role("heading", name="History")).to_have_count(0)

    incident |= {"status": "recovered", "endTimeUnixNano": str(time.time_ns())}
    expect(page.locator(".incident-head")).to_contain_text("Recovered")
    transitions += _transitions(
        ("opened", ""), *[("revised", "")] * 8, ("closed", "recovered")
    )

    expect(page.get_by_test_id("transition").last).to_contain_text("Closed: recovered")
    expect(page.get_by_text("2 earlier transitions")).to_be_visible()


def test_incident_page_shows_the_silences_of_its_labels(page: Page, url: str) -> None:
    [incident] = incidents_at(url)
    own = {"cause": incident["causes"][0]["name"]}
    later = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 7_200))
    for labels, start in (
        (own, {}),
        (own, {"start": later}),
        (own | {"service": "other"}, {}),
    ):
        params = {"labels": json.dumps(labels), "duration": "1h"} | start
        assert page.request.post(f"{url}/api/zs/triage/silences/add", params=params).ok

    page.goto(f"{url}/incidents/{incident['id']}")

    expect(page.locator(".incident-states p")).to_contain_text(
        ["Silenced until", "Will be silenced from"]
    )
    expect(page.get_by_role("link", name="View silence")).to_have_count(2)


def test_withdrawn_incident_has_no_actions(page: Page, url: str) -> None:
    _open_incident(
        page,
        url,
        _transitions(("opened", ""), ("withdrawn", "")),
        status="withdrawn",
        endTimeUnixNano=str(time.time_ns()),
        series=incidents_at(url)[0]["series"] | {"values": [], "stepNano": "0"},
    )

    expect(page.locator(".incident-head")).to_contain_text("no longer shows it")
    expect(page.get_by_test_id("transition").last).to_contain_text("Withdrawn")
    expect(page.locator("[aria-busy]")).to_have_count(0)
    expect(page.locator(".incident-triage")).to_be_hidden()
    expect(page.get_by_test_id("notice-error")).to_have_count(0)


def test_traffic_loss_is_shown_although_its_history_fails(page: Page, url: str) -> None:
    example = {"traceId": "", "spanId": ""}
    fields = {"effect": "silent", "symptom": "traffic_loss", "mechanism": None}
    fields |= {"operations": [], "path": [], "example": example, "healthyExample": None}
    _open_incident(page, url, [], **fields)
    page.route("**/transitions?*", lambda route: route.fulfill(status=503, body="busy"))
    page.reload()

    expect(page.get_by_text("The history cannot be loaded. busy")).to_be_visible()
    expect(page.locator("[aria-busy]")).to_have_count(0)
    expect(page.get_by_text("last trace")).to_have_count(0)
    expect(page.get_by_test_id("notice-error")).to_have_count(0)


def test_incident_page_folds_operations_and_names_rejections(
    page: Page, url: str
) -> None:
    row = {"service": "api", "entry": True, "affected": 2, "failed": 2, "requests": 9}
    operations = [row | {"operation": f"GET /{name}"} for name in "abcdef"]
    _open_incident(page, url, [], operations=operations, outcome="rejected")

    table = page.locator(".incident-operations")
    expect(table.get_by_role("columnheader").last).to_have_text("Rejected")
    expect(table.get_by_text("GET /f")).to_be_hidden()
    page.get_by_role("button", name="Show 2 more operations").click()
    expect(table.get_by_text("GET /f")).to_be_visible()


def test_errors_of_a_lagging_analysis_are_not_called_absent(
    page: Page, url: str
) -> None:
    lag = {"groups": [], "analysedTraces": 0, "complete": False, "lagging": True}
    page.route(
        "**/api/zs/errors?*",
        lambda route: route.fulfill(json=route.fetch().json() | lag),
    )

    for path in ("/", "/errors"):
        page.goto(url + path)
        expect(page.get_by_text("still being analysed")).to_be_visible()
        expect(page.get_by_text("No error groups")).to_have_count(0)
