"""Browser tests of pending silences and of notifications without a recipient."""

import datetime as dt
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.page.access import accessible
from kit.processes.stack import StackProcess
from zerostate.cli.main import main

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

_RULES = f"""
webhook: {{url: "http://{UNREACHABLE_ADDRESS}/", environment: production}}
groups:
  - name: tests
    interval: 1s
    query_offset: 0s
    rules:
      - alert: Quiet
        expr: "{{ }} | count_over_time() < 1"
        range: 1s
        labels: {{environment: staging}}
"""


def test_alerts_view_shows_missing_recipients_and_pending_silences(
    phone: Page, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    rules = tmp_path / "alerts.yaml"
    rules.write_text(_RULES)
    with StackProcess(tmp_path / "data", "--alerts", str(rules)) as stack:
        ui = stack.ready["ui"]

        def alerts(*words: str) -> str:
            # Playwright's event loop occupies this thread.
            with ThreadPoolExecutor() as pool:
                assert pool.submit(main, ["alerts", *words, "--url", ui]).result() == 0
            return capsys.readouterr().out

        assert "pending" in alerts("silence", "environment=staging", "--start", "1d")
        phone.goto(f"{ui}/alerts")
        warning = phone.get_by_role("alert").filter(has_text="are not sent")
        expect(warning).to_contain_text('the environment "staging"')
        card = phone.get_by_test_id("silences")
        expect(card.get_by_role("listitem")).to_contain_text("Pending")
        card.get_by_role("button", name="Expire").click()
        expect(card.get_by_role("listitem")).to_have_count(0)
        day = dt.datetime.now(dt.UTC).date() + dt.timedelta(days=3)
        card.get_by_label("Labels").fill("service=shop")
        card.get_by_label("Start").fill(f"{day}T22:00")
        card.get_by_role("button", name="Add silence").click()
        expect(card.get_by_role("listitem")).to_contain_text(f"from {day} 22:00")
        accessible(phone)
        phone.goto("about:blank")

        _, row = alerts("silences").splitlines()
        assert row.split()[1] == "pending"
