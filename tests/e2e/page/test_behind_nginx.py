"""The nginx configuration of the operations guide, with a browser and the CLI."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from playwright.sync_api import expect

from kit.export.certificates import make_certificates
from kit.page.spans import TASK_ID, sample_traces, send
from kit.processes.held_ports import held_ports
from kit.processes.proxies import nginx
from kit.processes.stack import StackProcess


@pytest.fixture
def port():
    with held_ports(1) as [held]:
        yield held


@pytest.fixture
def proxied(tmp_path, port):
    """Yield the public URL, a token and the CA certificate."""
    certificates = make_certificates(tmp_path)
    # Not a loopback name, so the stack requires a token.
    env = {"ZEROSTATE_PUBLIC_URL": f"https://ops.example:{port}/traces"}
    with StackProcess(tmp_path / "data", env=env) as stack:
        send(stack, *sample_traces())
        with nginx(tmp_path, port, stack.ready["ui"], certificates):
            url = f"https://127.0.0.1:{port}/traces"
            yield url, stack.ready["token"], certificates.ca


def test_ui_and_cli_work_under_a_sub_path_with_tls(browser, proxied):
    url, token, ca = proxied
    with browser.new_context(ignore_https_errors=True) as context:
        page = context.new_page()
        requested, errors = [], []
        page.on("request", lambda request: requested.append(request.url))
        page.on("pageerror", lambda error: errors.append(error.message))
        page.goto(f"{url}/search")
        page.get_by_label("Token").fill(token)
        page.get_by_role("button", name="Sign in").click()
        page.locator(f'a[href^="/traces/trace/{TASK_ID}"]:visible').first.click()
        expect(page.get_by_role("link", name="Compare", exact=True)).to_be_visible()
        page.reload()
        expect(page.get_by_role("link", name="Compare", exact=True)).to_be_visible()
        assert page.url.startswith(f"{url}/trace/{TASK_ID}")
        unprefixed = page.locator('a[href^="/"]:not([href^="/traces/"])')
        expect(unprefixed).to_have_count(0)
        for name in (
            "Errors",
            "Running",
            "Logs",
            "Metrics",
            "Services",
            "Alerts",
            "Status",
        ):
            link = page.get_by_label("Main").get_by_role("link", name=name)
            link.click()
            expect(link).to_have_attribute("aria-current", "page")
            expect(page.locator("#view h1").first).to_be_attached()
            expect(page.get_by_test_id("notice-error")).to_have_count(0)
            expect(unprefixed).to_have_count(0)
        [cookie] = context.cookies()
    assert (cookie["path"], cookie["secure"]) == ("/traces", True)
    assert [
        each
        for each in requested
        if not each.startswith(f"{url}/") and "favicon" not in each
    ] == []
    assert errors == []
    found = subprocess.run(
        [Path(sys.executable).with_name("zerostate"), "trace", "find", "--url", url],
        env={
            **os.environ,
            "ZEROSTATE_TOKEN": token,
            "OTEL_EXPORTER_OTLP_CERTIFICATE": str(ca),
        },
        capture_output=True,
        text=True,
        check=False,
    )
    assert TASK_ID[:8] in found.stdout, found.stderr
