"""Browser tests of the empty stack, whose commands are run as they are shown."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from kit.export.certificates import make_certificates
from kit.page.access import accessible
from kit.processes.stack import StackProcess
from zerostate.stack.access.token_file import add_token

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

_SDK_PROGRAM = """
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor

provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(OTLPSpanExporter()))
provider.get_tracer("test").start_span("hello").end()
"""


@pytest.mark.parametrize("is_protected", [False, True])
@pytest.mark.parametrize(
    ("title", "then", "service"),
    [
        pytest.param("Load the example", "", "orders", marks=pytest.mark.slow),
        ("Run a Python program", "", "script"),
        ("Set two variables", "python sdk.py", "my-service"),
    ],
)
def test_step_of_the_empty_stack_sends_spans_that_the_view_notices(
    browser: Browser,
    tmp_path: Path,
    *,
    title: str,
    then: str,
    service: str,
    is_protected: bool,
) -> None:
    (tmp_path / "script.py").write_text("print('hello')\n")
    (tmp_path / "sdk.py").write_text(_SDK_PROGRAM)
    data, certificates = tmp_path / "data", make_certificates(tmp_path)
    reader, writer = (add_token(data, name, [name]) for name in ("read", "write"))
    protection = {
        "ZEROSTATE_REQUIRE_TOKENS": "1",
        "ZEROSTATE_TLS_CERT": str(certificates.server),
        "ZEROSTATE_TLS_KEY": str(certificates.server_key),
    }
    with (
        StackProcess(data, env=protection if is_protected else None) as stack,
        browser.new_context(
            ignore_https_errors=True, permissions=["clipboard-read", "clipboard-write"]
        ) as context,
    ):
        page = context.new_page()
        page.goto(stack.ready["ui"] + (f"/?token={reader}" if is_protected else ""))
        expect(page.get_by_test_id("first-step")).to_have_count(3)
        accessible(page)
        step = page.get_by_test_id("first-step").filter(has_text=title)
        step.get_by_role("button", name="Copy").click()
        expect(step).to_contain_text("Copied")
        shown = page.evaluate("navigator.clipboard.readText()")
        assert shown == step.locator("pre").first.inner_text()
        script = shown.replace("CA_FILE", str(certificates.ca)).replace("TOKEN", writer)

        result = subprocess.run(
            ["/bin/sh", "-ec", f"{script}\n{then}"],
            cwd=tmp_path,
            env={"PATH": f"{Path(sys.executable).parent}:{os.defpath}"},
            capture_output=True,
            check=False,
            timeout=120,
        )

        assert result.returncode == 0, result.stderr
        expect(page.get_by_role("heading", name="Overview")).to_be_visible()
        expect(page.get_by_role("main")).to_contain_text(service)


def test_views_of_the_empty_stack_suggest_a_diagnosis(
    page: Page, tmp_path: Path
) -> None:
    with StackProcess(tmp_path) as stack:
        for view in ("services", "errors"):
            page.goto(f"{stack.ready['ui']}/{view}")
            expect(page.get_by_role("main")).to_contain_text(
                "If no spans have arrived yet, run zerostate doctor"
            )
        page.goto("about:blank")
