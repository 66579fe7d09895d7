"""Browser tests that follow every linked figure of every view, and count what they find."""

import csv
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from importlib import resources
from operator import itemgetter
from urllib.parse import unquote_plus, urlsplit

import pytest
from playwright.sync_api import Browser, Page, expect

from kit.page import every_view
from kit.page.figure_checks import FigureChecks
from kit.page.figures import linked_figures, wait_until_loaded
from kit.page.listings import Listings
from kit.page.watch import Watch
from kit.processes.stack import StackProcess
from kit.stack.incident_traffic import incidents_at

pytestmark = [pytest.mark.browser, pytest.mark.e2e, pytest.mark.slow]

_VISITS = [
    ("/", "Recent traces", 15),
    ("/?{range}", "Recent traces", 18),
    ("/search?traceql=disk", "Also matching", 4),
    ("/search?traceql={{ status = error }}&show=spans", "Common attributes", 1),
    ("/trace/{report}", "GET /price", 0),
    ("/trace/{report}?view=statistics", "GET /price", 4),
    ("/trace/{report}?view=flame", "GET /price", 0),
    ("/compare?a={report}&b={other_report}", "GET /price", 8),
    ("/import", "Import", 0),
    ("/incidents", "mysql", 0),
    ("/incidents/{incident}", "130 affected users", 14),
    ("/errors", "disk is full", 0),
    ("/errors?group={group}", "Search for similar traces", 0),
    ("/queries", "UPDATE stock", 0),
    ("/queues", "Scheduled jobs", 12),
    ("/queues?queue={queue}", "Partition 1", 27),
    ("/running", "export", 2),
    ("/logs", "disk is full", 0),
    ("/services", "Health checks", 51),
    ("/services?table=calls", "postgresql", 48),
    ("/service?name=shop&compare=errors", "baseline spans", 23),
    ("/service?name=prices&compare=versions", "baseline spans", 26),
    ("/service?name=prices&operation=GET /price&compare=slow", "baseline spans", 8),
    ("/service?name=gateway", "baseline spans", 24),
    ("/service?name=mailer", "baseline spans", 18),
    ("/service-metrics?service=shop", "orders.late", 0),
    ("/tasks", "render", 0),
    ("/task/{task}", "Execution on bob", 0),
    ("/job/{job}", "part-13.csv", 0),
    ("/network", "Gossip propagation", 1),
    ("/alerts", "Failures", 0),
    ("/about", "Storage", 0),
]
"""The path of a view, a text that shows that it has data, and its least number of figures."""

_EXPAND = """sections => Promise.all(sections.filter((each) => !each.open).map((each) =>
  new Promise((resolve) => {
    each.addEventListener("toggle", () => resolve());
    each.open = true;
  })))"""


@dataclass(frozen=True)
class Site:
    """A populated stack, the values for the paths of its views, and a page that shows them."""

    url: str
    values: dict[str, str]
    page: Page
    checks: FigureChecks

    def open(self, path: str) -> Page:
        self.page.goto(self.url + path.format_map(self.values))
        return self.page


@pytest.fixture(scope="module")
def site(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    directory = tmp_path_factory.mktemp("counts")
    rules = directory / "alerts.yaml"
    rules.write_text(every_view.RULES)
    with (
        StackProcess(directory / "data", "--alerts", str(rules)) as stack,
        # The shared page cannot be used, because a clock cannot be uninstalled.
        browser.new_context(viewport={"width": 1440, "height": 900}) as context,
    ):
        end_s = every_view.populate(stack)
        # Relative ranges then cover the same spans, however long the tests take.
        context.clock.set_fixed_time(end_s + 10)
        page, watch = context.new_page(), Watch()
        watch.attach(page)
        checks = FigureChecks(Listings(page), end_s - every_view.LENGTH_S)
        yield Site(stack.ready["ui"], _path_values(stack, end_s), page, checks)
        assert watch.problems == []


def _path_values(stack: StackProcess, end_s: int) -> dict[str, str]:
    incidents = incidents_at(stack.ready["ui"])
    outage = max(incidents, key=itemgetter("affectedRequests"))
    groups = stack.get("/api/zs/errors")["groups"]
    [queue] = (
        q for q in stack.get("/api/zs/queues")["queues"] if q["queue"] == "mails"
    )
    start, end = (
        datetime.fromtimestamp(at_s, UTC).strftime("%FT%TZ")
        for at_s in (end_s - 600, end_s - 300)
    )
    return {
        "range": f"start={start}&end={end}",
        "incident": outage["id"],
        "group": next(each["id"] for each in groups if "disk" in str(each)),
        "queue": queue["id"],
        "report": every_view.REPORT_IDS[0],
        "other_report": every_view.REPORT_IDS[1],
        "task": every_view.TASK_ID,
        "job": every_view.JOB_ID,
    }


def test_every_view_of_the_router_is_visited() -> None:
    router = resources.files("zerostate.stack.ui").joinpath("static/app.js").read_text()
    views = re.search(r"const VIEWS = \[\n(.*?)\n\];", router, re.DOTALL)[1]
    patterns = re.findall(r"\[/(\^.*\$)/,", views)
    paths = [urlsplit(path).path for path, _, _ in _VISITS]

    assert len(patterns) == views.count("import(")
    assert [p for p in patterns if not any(re.match(p, path) for path in paths)] == []


@pytest.mark.parametrize(
    ("path", "text", "least"), _VISITS, ids=[v[0] for v in _VISITS]
)
def test_linked_figures_find_what_they_state(
    site: Site, path: str, text: str, least: int
) -> None:
    page = site.open(path)
    expect(page.locator("main")).to_contain_text(text)
    wait_until_loaded(page)
    # Some sections request their data when they are expanded.
    page.locator("main details").evaluate_all(_EXPAND)
    wait_until_loaded(page)
    expect(page.get_by_test_id("notice-error")).to_have_count(0)
    figures = linked_figures(page)

    faults = []
    for figure in figures:
        try:
            site.checks.check(figure)
        except AssertionError as error:
            link = unquote_plus(figure.url.removeprefix(site.url))
            faults.append(f"{figure.label} '{figure.text}': {error}\n    {link}")

    assert not faults, "\n".join(faults)
    assert len(figures) >= least


def test_show_more_lists_all_affected_users(site: Site) -> None:
    page = site.open("/incidents/{incident}")
    card = page.locator(".card").filter(has_text="130 affected users")
    more = card.get_by_role("button", name="Show more users")
    users = card.get_by_role("rowheader")
    expect(more).to_be_visible()

    while more.is_visible():
        shown = users.count()
        more.click()
        expect(users).not_to_have_count(shown)

    assert sorted(users.all_text_contents()) == sorted(every_view.USERS)
    failed = [int(n) for n in card.locator("td:last-child").all_text_contents()]
    assert sum(failed) == every_view.FAILURES
    [*_, last] = (each for each in linked_figures(page) if each.label == "Failed")
    site.checks.check(last)


def test_download_has_all_affected_users(site: Site) -> None:
    page = site.open("/incidents/{incident}")

    with page.expect_download() as download:
        page.get_by_role("link", name="Download all as CSV").click()

    _, *rows = csv.reader(download.value.path().read_text("utf-8-sig").splitlines())
    assert sorted(row[0] for row in rows) == sorted(every_view.USERS)
    assert sum(int(row[-1]) for row in rows) == every_view.FAILURES
