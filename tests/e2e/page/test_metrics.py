"""Browser test of the Metrics view."""

import re

import httpx
import pytest
from playwright.sync_api import Page, expect

from kit.page.access import fits
from kit.page.spans import TASK_ID
from kit.processes.stack import StackProcess
from kit.stack.metrics import metric_request, point, time_ns

pytestmark = [pytest.mark.browser, pytest.mark.e2e, pytest.mark.slow]

RANGE = "start=2023-11-14T22:14:00Z&end=2023-11-14T22:18:00Z"
"""The four minutes after `T0_S`."""


def test_metric_is_grouped_and_its_exemplar_opens_the_trace(
    page: Page, phone: Page, ui: str, stack: StackProcess
) -> None:
    exemplar = {"timeUnixNano": time_ns(30), "asDouble": 1, "traceId": TASK_ID}
    points = [
        point(0, 60, 120, {"route": "<b>/a"}, exemplars=[exemplar]),
        point(0, 60, 60, {"route": "/b"}),
    ]
    httpx.post(
        f"{stack.ready['otlp_http']}/v1/metrics",
        content=metric_request("counter", points, name="requests"),
        headers={"content-type": "application/x-protobuf"},
    ).raise_for_status()

    phone.goto(f"{ui}/service-metrics?{RANGE}")
    expect(phone.get_by_role("figure")).to_be_visible()
    fits(phone)
    page.goto(f"{ui}/service-metrics?{RANGE}")
    page.get_by_label("Group by").select_option("route")
    expect(page.get_by_role("figure")).to_contain_text("<b>/a")
    page.get_by_text("Data table").click()
    table = page.locator(".chart-values")
    expect(table.get_by_role("cell", name="/s")).to_have_text(["2/s", "1/s"])
    page.get_by_label("Filter by").select_option("route")
    page.get_by_label("Filter value").select_option(label="/b")
    expect(page.get_by_role("figure")).not_to_contain_text("<b>/a")
    page.get_by_role("button", name="route = /b").click()
    page.get_by_role("link", name=re.compile("Exemplar")).click()
    expect(page).to_have_url(re.compile(f"/trace/{TASK_ID}"))


def test_filter_offers_the_values_that_a_chart_omits(
    page: Page, ui: str, stack: StackProcess
) -> None:
    points = [point(0, 60, 30 - n, {"tenant": f"t{n}"}) for n in range(30)]
    httpx.post(
        f"{stack.ready['otlp_http']}/v1/metrics",
        content=metric_request("counter", points, name="uploads"),
        headers={"content-type": "application/x-protobuf"},
    ).raise_for_status()

    page.goto(f"{ui}/service-metrics?name=uploads&{RANGE}")
    page.get_by_label("Filter by").select_option("tenant")
    page.get_by_label("Filter value").select_option(label="t29")
    expect(page.get_by_role("figure")).to_contain_text("of 1 series")
