"""Browser tests of the Alerts and Status views."""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import patch

import httpx
import pytest
from playwright.sync_api import Page, expect

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.page.access import accessible
from kit.page.spans import sample_traces, send
from kit.processes.stack import StackProcess
from zerostate.cli.main import main
from zerostate.stack.alerts.notifications import page_path

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

RULES = """
groups:
  - name: tests
    query_offset: 0s
    interval: 1s
    rules:
      - alert: Failures
        expr: ({ status = error } | count_over_time() by (resource.service.name)) > 0
"""


def _alerts(*words: str) -> int:
    # Playwright's event loop occupies this thread.
    with ThreadPoolExecutor() as pool:
        return pool.submit(main, ["alerts", *words]).result()


def test_firing_alert_links_to_its_traces(page: Page, tmp_path: Path) -> None:
    rules = tmp_path / "alerts.yaml"
    rules.write_text(RULES)
    with StackProcess(tmp_path / "data", "--alerts", str(rules)) as stack:
        send(stack, *sample_traces())
        page.goto(f"{stack.ready['ui']}/alerts")
        rule = page.get_by_test_id("rule")
        expect(rule).to_contain_text("threshold > 0")
        rule.get_by_role("link", name="Failures").click()
        expect(rule).to_contain_text("once the stored spans cover 5 min")
        accessible(page)
        # The view does not refresh under the pointer.
        page.mouse.move(0, 0)
        firing = rule.get_by_role("listitem").filter(has_text="page-executor")
        firing.get_by_role("link", name="Traces").click()
        expect(page.get_by_role("link", name="task.run").first).to_be_visible()
        # Leave the page first, or its refresh fails once the stack stops.
        page.goto("about:blank")


def test_silences_are_shared_by_the_view_and_the_cli(
    phone: Page, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    rules = tmp_path / "alerts.yaml"
    rules.write_text(RULES)
    with StackProcess(tmp_path / "data", "--alerts", str(rules)) as stack:
        url = "--url", stack.ready["ui"]
        send(stack, *sample_traces())
        assert _alerts("silence", "service!=shop", *url) == 2
        assert _alerts("silence", "service=page-executor", *url) == 0
        phone.goto(f"{stack.ready['ui']}/alerts")
        card = phone.get_by_test_id("silences")
        expect(phone.get_by_test_id("rule")).to_contain_text("Silenced")
        card.get_by_role("button", name="Expire").click()
        expect(phone.get_by_test_id("rule")).not_to_contain_text("Silenced")
        card.get_by_label("Labels").fill("name=GET /cart")
        card.get_by_role("button", name="Add silence").click()
        expect(card.get_by_role("alert")).to_contain_text("Expected different labels")
        card.get_by_label("Labels").fill('name="GET /cart", service = shop')
        card.get_by_label("Comment").fill("<b>upgrade</b>")
        card.get_by_role("button", name="Add silence").dblclick()
        expect(card.get_by_role("listitem")).to_contain_text("<b>upgrade</b>")
        accessible(phone)
        phone.goto("about:blank")

        capsys.readouterr()
        assert _alerts("silences", *url) == 0
        _, row = capsys.readouterr().out.splitlines()
        assert "name=GET /cart service=shop" in row
        assert _alerts("silences", "--expire", row.split()[0], *url) == 0
        assert "no active silences" in capsys.readouterr().err


def test_silence_that_matches_nothing_has_a_hint_in_the_view_and_the_cli(
    page: Page, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    rules = tmp_path / "alerts.yaml"
    rules.write_text(RULES)
    with StackProcess(tmp_path / "data", "--alerts", str(rules)) as stack:
        assert _alerts("silence", "service=a,b", "--url", stack.ready["ui"]) == 0
        assert "matches nothing so far" in capsys.readouterr().err
        page.goto(f"{stack.ready['ui']}/alerts")
        card = page.get_by_test_id("silences")
        card.get_by_label("Labels").fill("service=a,b")
        card.get_by_label("Labels").press("Enter")
        expect(card.get_by_role("alert")).to_contain_text("would match nothing")
        card.get_by_label("Labels").fill("servce=mail")
        card.get_by_label("Labels").press("Enter")
        expect(card).to_contain_text("Did you mean 'service'?")
        page.goto("about:blank")


def test_link_of_an_alert_leads_to_its_traces_without_the_rule(
    phone: Page, ui: str
) -> None:
    now_ns = time.time_ns()
    times_ns = now_ns - 7_200 * 10**9, now_ns
    path = page_path("/alerts", *times_ns, rule="gone", traceql="{ status = error }")
    phone.goto(ui + path)
    phone.get_by_role("link", name="View their traces").click()
    expect(phone.get_by_role("link", name="task.run").first).to_be_visible()


def test_failing_destination_is_reported_everywhere(
    phone: Page, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    rules = tmp_path / "alerts.yaml"
    rules.write_text(f"webhook: http://{UNREACHABLE_ADDRESS}/secret\n{RULES}")
    with StackProcess(tmp_path / "data", "--alerts", str(rules)) as stack:
        send(stack, *sample_traces())
        ui = stack.ready["ui"]
        phone.goto(f"{ui}/alerts")
        expect(phone.get_by_test_id("destination")).to_contain_text("Delivery failed")
        accessible(phone)
        phone.goto("about:blank")

        health = httpx.get(f"{ui}/healthz", timeout=60)
        assert (health.status_code, health.json()["status"]) == (200, "degraded")
        environment = {"OTEL_EXPORTER_OTLP_ENDPOINT": stack.ready["otlp_http"]}
        with patch.dict(os.environ, environment), ThreadPoolExecutor() as pool:
            assert pool.submit(main, ["doctor", "--url", ui]).result() == 3
        output = capsys.readouterr().out
        assert "notifications cannot be delivered to webhook" in output
        assert "secret" not in output + health.text


def test_alerts_view_shows_example_without_rules(phone: Page, ui: str) -> None:
    phone.goto(f"{ui}/alerts")
    example = phone.get_by_test_id("rules-example")
    example.get_by_text("Add your own conditions").click()
    expect(example).to_contain_text("alerts check")
    expect(example).to_contain_text(f"--url {ui}")
    accessible(phone)


def test_status_view_shows_endpoints_and_retention(
    phone: Page, ui: str, stack: StackProcess
) -> None:
    phone.goto(f"{ui}/about")
    expect(phone.get_by_role("main")).to_contain_text(stack.ready["otlp_grpc"])
    expect(phone.get_by_role("main")).to_contain_text("7 days --keep")
    accessible(phone)
