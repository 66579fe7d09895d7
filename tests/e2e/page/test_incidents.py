"""Browser tests of incidents: on the Overview, on a service's page and on their own."""

import re
import time
from collections.abc import Iterator

import httpx
import pytest
from playwright.sync_api import Page, expect

from kit.page.access import accessible, fits
from kit.page.spans import send
from kit.processes.stack import StackProcess
from kit.stack.incident_traffic import incidents_at
from kit.stack.metrics import T0_S, metric_request, point
from kit.stack.traffic import DATABASE, during, traffic

pytestmark = [pytest.mark.browser, pytest.mark.e2e, pytest.mark.slow]

ROUTE = "GET /<b>*books*"


def _commit(digit: str) -> tuple[tuple[str, str], ...]:
    url = "https://me:secret@git.example/shop/api.git"
    return ("vcs.ref.head.revision", digit * 40), ("vcs.repository.url.full", url)


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Yield a stack with a stalled cache, a bad version, and a worker that is still dead."""
    faults = (
        during(0, 720, route=ROUTE, resource=_commit("a")),
        during(100, 130, query_fails=True),
        during(200, 230, cache=2_500),
        during(300, 400, version="2", own=300, resource=_commit("b")),
        during(480, 720, is_consumed=False),
    )
    spans = traffic(*faults, length_s=720, rate=1).resource_spans
    with StackProcess(tmp_path_factory.mktemp("incidents")) as stack:
        start_s = time.time() - 720 - T0_S
        send(stack, *spans, ago_min=12)
        values = {at: 40 if 100 <= at < 130 else 1 for at in range(5, 300, 10)}
        values[285] = -400
        points = [point(None, start_s + at, value) for at, value in values.items()]
        httpx.post(
            f"{stack.ready['otlp_http']}/v1/metrics",
            content=metric_request("gauge", points, resource={"service.name": "api"}),
            headers={"content-type": "application/x-protobuf"},
        ).raise_for_status()
        # Unlike the page, this waits for a round. Until then, no incident explains a finding.
        for view in ("incidents", "errors"):
            httpx.get(
                f"{stack.ready['ui']}/api/zs/{view}", timeout=60
            ).raise_for_status()
        yield stack.ready["ui"]


def _loaded(page: Page) -> None:
    expect(page.get_by_role("heading", level=1)).to_be_visible()
    expect(page.locator("[aria-busy]")).to_have_count(0)


def test_overview_states_what_the_sample_of_findings_lacks(
    page: Page, url: str
) -> None:
    limits = {"sampleEndUnixNano": str(time.time_ns()), "undersampledOperations": 3}
    ranking = {"findings": [], "analysedTraces": 9, "preview": False} | limits
    page.route("**/api/zs/findings?*", lambda route: route.fulfill(json=ranking))
    page.goto(url)
    text = r"9 traces, which ends at 20.* and may miss problems of 3 operations\."
    expect(page.get_by_text(re.compile(text))).to_be_visible()


def test_overview_leads_with_the_ongoing_incident(page: Page, url: str) -> None:
    page.goto(url)
    expect(page.get_by_test_id("verdict")).to_contain_text("1 ongoing incident")
    page.get_by_role("button", name="Live").click()
    rows = page.get_by_test_id("incident")
    expect(rows).to_contain_text(["worker", "api 2", "Redis", "PostgreSQL"])
    expect(rows.last).to_be_in_viewport(ratio=1)
    worker = page.locator(".home-services tbody tr").first
    expect(worker).to_contain_text(re.compile("worker.*silent"))
    # The slow query is a symptom of the stalled cache, and is listed only there.
    finding = page.locator('[data-kind="slow_query"]')
    expect(rows.filter(has=finding)).to_contain_text("Redis")
    expect(finding).to_have_count(1)
    expect(finding).to_be_hidden()
    # So are the errors of the failing database.
    expect(page.get_by_role("link", name="1 explained by incidents")).to_be_visible()
    expect(page.get_by_test_id("error-group")).to_have_count(0)
    expect(page.locator(".chart-deployment bdi")).to_contain_text(
        ["2 (api)", "1 rollback (api)"]
    )
    # An incident within one minute has one time, not an empty range.
    assert not any(
        re.fullmatch(r"(.*)–\1", text)  # noqa: RUF001  # the dash of a range
        for text in rows.locator("time").all_inner_texts()
    )
    _loaded(page)
    accessible(page)


def test_lanes_align_and_dragging_selects_a_range(page: Page, url: str) -> None:
    page.goto(url)
    page.get_by_role("button", name="Live").click()
    expect(page.locator(".lane .chart-period")).to_have_count(12)
    boxes = [each.bounding_box() for each in page.locator(".lane .u-over").all()]
    assert len({(box["x"], box["width"]) for box in boxes}) == 1
    assert boxes[2]["y"] < page.get_by_test_id("incident").last.bounding_box()["y"]
    box = boxes[1]
    page.mouse.move(box["x"] + box["width"] * 0.05, box["y"] + 10)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] * 0.35, box["y"] + 10, steps=3)
    page.mouse.up()
    expect(page.get_by_test_id("verdict")).to_contain_text("in the selected range")
    expect(page.get_by_test_id("incident").filter(has_text="worker")).to_have_count(0)
    page.get_by_role("link", name="Back to now").click()
    expect(page.get_by_test_id("verdict")).to_contain_text("ongoing")


def test_incident_page_has_the_evidence(page: Page, phone: Page, url: str) -> None:
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    page.goto(url)
    page.get_by_test_id("incident").filter(has_text="PostgreSQL").get_by_role(
        "link"
    ).click()
    expect(page).to_have_url(re.compile("/incidents/[0-9a-f]{16}$"))
    expect(page.locator(".incident-path li")).to_contain_text([DATABASE, ROUTE, "web"])
    expect(page.locator(".incident-path .cause")).to_have_text(DATABASE)
    affected, healthy = (page.locator(".waterfall").nth(at) for at in (0, 1))
    expect(affected.locator("[aria-current]")).to_contain_text("errorSELECT")
    expect(healthy.locator("[aria-current]")).to_contain_text("SELECT")
    expect(healthy).not_to_contain_text("error")
    metric = page.get_by_test_id("metric-change")
    expect(metric).to_contain_text("1 → 40")
    expect(metric).to_be_hidden()
    page.get_by_text("Changes at the same time").click()
    # A negative value stays inside its sparkline.
    line, frame = (metric.locator(name).bounding_box() for name in ("path", "svg"))
    assert line["height"] <= frame["height"] + 4
    accessible(page)

    page.get_by_role("button", name="Copy as Markdown").click()
    expect(page.get_by_text("Copied")).to_be_visible()
    markdown = page.evaluate("navigator.clipboard.readText()")
    assert f"[Incident page]({page.url})" in markdown
    assert r"GET /\<b\>\*books\*" in markdown
    assert "(1 → 40)" in markdown

    for address in (page.url, f"{url}/service?name=api"):
        phone.goto(address)
        _loaded(phone)
        fits(phone)


def test_first_screen_of_an_incident_leads_to_its_trace_by_keyboard(
    page: Page, phone: Page, url: str
) -> None:
    [release] = (each for each in incidents_at(url) if "api 2" in each["title"])
    for screen in (page, phone):
        screen.goto(f"{url}/incidents/{release['id']}")
        _loaded(screen)
        brief = screen.get_by_role("region", name="Brief")
        expect(brief.get_by_role("heading")).to_have_text(
            ["What happened", "Impact", "Where", "Next"]
        )
        expect(brief).to_be_in_viewport(ratio=0.99)
        for text in ("after its deployment", release["causes"][0]["evidence"]):
            expect(screen.get_by_text(text)).to_have_count(1)
        accessible(screen)

        brief.get_by_role("link", name="View traces").press("Tab")
        screen.keyboard.press("Enter")

        expect(screen.get_by_test_id("trace-id")).to_have_text(
            release["example"]["traceId"]
        )


def test_last_step_before_a_gap_is_drawn(page: Page, url: str) -> None:
    page.goto(f"{url}/about")
    width_px = page.evaluate(
        """async () => {
          const { timeChart } = await import("/static/base/chart.js");
          const series = [{ label: "a", values: [null, 1, null, null], colour: "--bad" }];
          const steps = { timesS: [0, 60, 120, 180], endS: 240 };
          const chart = timeChart({ title: "", ...steps, series, format: String });
          document.body.append(chart);
          while (!chart.querySelector("canvas")) await new Promise(requestAnimationFrame);
          await new Promise(requestAnimationFrame);
          const canvas = chart.querySelector("canvas");
          const { width, height } = canvas;
          const { data } = canvas.getContext("2d").getImageData(0, 0, width, height);
          const columns = new Set();
          for (let at = 0; at < data.length; at += 4) {
            if (data[at] > data[at + 2] + 80) columns.add((at / 4) % width);
          }
          return columns.size;
        }"""
    )
    assert 250 < width_px < 400


@pytest.mark.parametrize("path", ["/", "/service?name=api"])
def test_deployments_link_to_their_commits(page: Page, url: str, path: str) -> None:
    page.goto(url + path)
    commits = page.get_by_test_id("deployment-commits")
    expect(commits.locator("div")).to_contain_text(
        [
            "api was deployed as 2, with commits aaaaaaa..bbbbbbb",
            "api was rolled back to 1, without commits aaaaaaa..bbbbbbb",
        ]
    )
    expect(commits.get_by_role("link").first).to_have_attribute(
        "href", f"https://git.example/shop/api/compare/{'a' * 40}...{'b' * 40}"
    )


def test_incident_links_to_the_commits(page: Page, url: str) -> None:
    page.goto(url)
    row = page.get_by_test_id("incident").filter(has_text="api 2")
    page.goto(url + row.locator('a[href^="/incidents/"]').first.get_attribute("href"))
    links = page.get_by_test_id("deployment-commits").get_by_role("link")
    expect(links.first).to_have_text("aaaaaaa..bbbbbbb")


def test_service_page_lists_incidents_below_endpoints(page: Page, url: str) -> None:
    page.goto(f"{url}/service?name=api")
    titles = ["Endpoints", "Incidents", "Errors", "Queries", "Findings"]
    for at, title in enumerate(titles):
        expect(page.get_by_role("heading", level=2).nth(at)).to_have_text(title)
    expect(page.get_by_test_id("incident").filter(has_text="api 2")).to_be_visible()
    labels = page.locator(".service-charts .chart").first.locator(".chart-deployment")
    expect(labels).to_contain_text(["2", "1 rollback"])
    first, second = (each.bounding_box() for each in labels.all())
    assert first["x"] + first["width"] <= second["x"] + 1
    # Labels are above the plot, where they hide no values.
    label = labels.first.locator("bdi").bounding_box()
    plot = page.locator(".service-charts .u-over").first.bounding_box()
    assert label["y"] + label["height"] <= plot["y"] + 1


def test_phone_lists_causes_before_the_timeline(phone: Page, url: str) -> None:
    phone.goto(url)
    phone.get_by_role("button", name="Live").click()
    expect(phone.get_by_test_id("incident").nth(1)).to_be_in_viewport(ratio=1)
    lane = phone.locator(".lane").last
    title = lane.locator("figcaption").bounding_box()
    value = lane.locator(".u-value").last.bounding_box()
    assert title["x"] + title["width"] + 8 <= value["x"]
    fits(phone)


def test_range_and_environment_persist_across_views(page: Page, url: str) -> None:
    page.goto(f"{url}/?lookback=15m&environment=prod")
    navigation = page.get_by_role("navigation", name="Main")
    navigation.get_by_role("link", name="Traces").click()
    expect(page).to_have_url(re.compile("traceql=.*prod.*lookback=15m"))
    with page.expect_request(re.compile(r"/api/zs/logs\?.*environment=prod")):
        navigation.get_by_role("link", name="Logs").click()
    expect(page.get_by_label("Environment")).to_have_value("prod")
    navigation.get_by_role("link", name="Status").click()
    expect(page).to_have_url(f"{url}/about")
    page.keyboard.type("ge")
    expect(page).to_have_url(f"{url}/errors?lookback=15m&environment=prod")
    expect(navigation.locator("[aria-current]")).to_have_text("Errors")
