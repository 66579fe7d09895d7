"""Browser tests of the evidence of an incident and of a comparison."""

import pytest
from playwright.sync_api import Page, expect

from kit.page.access import accessible, fits
from kit.page.spans import send
from kit.processes.stack import StackProcess
from kit.stack.incident_traffic import export, incidents_at
from kit.stack.task_network import Network
from kit.stack.traffic import during

pytestmark = [pytest.mark.browser, pytest.mark.e2e, pytest.mark.slow]

_TENANT = '<b>a&b "c"</b>'


def test_reason_is_shown_as_text_and_links_to_the_affected_traces(
    phone: Page, tmp_path
) -> None:
    usual = during(0, 600, resource=(("tenant", "other"),))
    # One request in three, so that both instances are affected.
    faults = (
        during(at_s, at_s + 1, own=900, resource=(("tenant", _TENANT),))
        for at_s in range(400, 520, 3)
    )
    with StackProcess(tmp_path) as stack:
        url = stack.ready["ui"]
        export(stack.ready["otlp_http"], usual, *faults)
        [incident] = incidents_at(url)
        for path in (
            f"/incidents/{incident['id']}",
            "/service?name=api&lookback=6h&compare=slow",
        ):
            phone.goto(url + path)
            reason = phone.get_by_test_id("reason")
            expect(reason).to_contain_text(f"tenant = {_TENANT}")
            expect(reason).to_contain_text("slow requests, and 0 of")
            expect(phone.locator("[aria-busy]")).to_have_count(0)
            fits(phone)
            accessible(phone)

            reason.get_by_role("link", name="View traces").click()

            expect(phone.locator(".results-head")).to_contain_text("40 traces")
        # The page's remaining requests would fail when the stack stops.
        phone.goto("about:blank")


def test_peer_incident_links_to_the_lost_task_and_its_job(page: Page, tmp_path) -> None:
    network, crash = Network(), ("peer_lost", "it crashed")
    for at_s in range(198):
        network.task("bob", at_s)
    job = network.span("job.run", 190, 20, facts={"job.id": "j"})
    task = network.span(
        "task.run", 199, 1, parent=job, facts={"job.id": "j", "task.id": "t"}
    )
    network.task("bob", 199, top=task, failure=crash)
    network.check("bob", range(200, 260, 2), crash)
    with StackProcess(tmp_path) as stack:
        send(stack, *network.batch().resource_spans, ago_min=5)
        url, trace_id = stack.ready["ui"], job.trace_id.hex()
        [incident] = incidents_at(url)

        page.goto(f"{url}/incidents/{incident['id']}")

        for name, path in (
            ("Open affected task", f"/task/{trace_id}?task=t"),
            ("Open job", f"/job/{trace_id}?job=j"),
        ):
            expect(page.get_by_role("link", name=name)).to_have_attribute("href", path)
        expect(page.get_by_role("heading", name="Affected task: 1 s")).to_be_visible()
        expect(page.locator(".incident-side")).to_contain_text("task.run")
        expect(page.locator(".incident-top")).not_to_contain_text("task.executor.check")
        page.goto("about:blank")


def test_unexplained_incident_shows_what_happened_meanwhile(
    phone: Page, tmp_path
) -> None:
    with StackProcess(tmp_path) as stack:
        url = stack.ready["ui"]
        export(stack.ready["otlp_http"], during(400, 520, own=900))
        [incident] = incidents_at(url)
        assert not incident["reasons"]
        explained = incident | {"id": "b" * 16, "title": _TENANT, "reasons": [{}]}
        cpu = {"service": "api", "name": "process.cpu.utilization", "unit": "1"}
        cpu |= {"attributes": {}, "statistic": "value", "before": 0.1, "during": 0.9}
        phone.route(
            "**/api/zs/incidents?start=*",
            lambda route: route.fulfill(json={"incidents": [incident, explained]}),
        )
        phone.route(
            "**/api/zs/incidents/*/changes*",
            lambda route: route.fulfill(json=route.fetch().json() | {"metrics": [cpu]}),
        )

        phone.goto(f"{url}/incidents/{incident['id']}")

        row = phone.get_by_role("heading", name="Meanwhile").locator("..")
        expect(row).to_contain_text("Its CPU usage rose")
        overlap = row.get_by_role("link", name=_TENANT)
        expect(overlap).to_have_attribute("href", f"/incidents/{explained['id']}")
        expect(phone.locator("[aria-busy]")).to_have_count(0)
        fits(phone)
        accessible(phone)
        phone.goto("about:blank")
