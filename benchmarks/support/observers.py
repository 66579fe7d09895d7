"""The ways in which people watch a stack: notifications, and an open overview."""

import json
import shutil
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

from playwright.sync_api import Page, Playwright

from benchmarks.stack.web_ui import FLAGS
from benchmarks.support.servers import Server, running_stack


class _Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        for alert in body["alerts"]:
            self.server.receive(alert)
        self.send_response_only(204)
        self.end_headers()


@contextmanager
def notifying_stack(
    checkout: Path | None,
    receive: Callable[[dict[str, Any]], None],
    **variables: str,
) -> Iterator[Server]:
    """Run a stack whose webhook calls `receive` with each alert."""
    with (
        HTTPServer(("127.0.0.1", 0), _Webhook) as webhook,
        tempfile.NamedTemporaryFile("w", suffix=".yaml") as rules,
    ):
        webhook.receive = receive
        threading.Thread(target=webhook.serve_forever, daemon=True).start()
        print(
            f"webhook: http://127.0.0.1:{webhook.server_port}/", file=rules, flush=True
        )
        with running_stack(
            checkout, ZEROSTATE_ALERTS=rules.name, **variables
        ) as server:
            yield server
        webhook.shutdown()


def open_overview(playwright: Playwright, server: Server) -> Page:
    """Open the overview in headless Chromium, where it refreshes itself."""
    chromium = shutil.which("chromium-headless-shell") or shutil.which("chromium")
    browser = playwright.chromium.launch(executable_path=chromium, args=FLAGS)
    page = browser.new_page()
    page.goto(server.query_url)
    return page
