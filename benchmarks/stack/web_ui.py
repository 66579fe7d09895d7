"""Web UI latency in headless Chromium: `python -m benchmarks.stack.web_ui`.

Opens, scrolls and zooms a trace of 50,000 spans, and searches a store of 10 million spans
(`--millions` changes that; generating them takes a minute or two). Times run from the input
event to the rendered result; a frame is the interval between requestAnimationFrame
callbacks.
The combined CPU time of stack and browser is the better guide on a busy machine, but
includes
background work. `--keep DIR` generates the store once, and each run works on a copy.
"""

import argparse
import json
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import Request, urlopen

from playwright.sync_api import Page, sync_playwright

from benchmarks.stack.trace_store import HOUR_NS, SEGMENT_SPANS, fill
from benchmarks.stack.trace_store import SERVICES as SEARCHED
from zerostate.stack.otlp import (
    Resource,
    ResourceSpans,
    Scope,
    ScopeSpans,
    Span,
    encode_protobuf,
)

TRACE_ID = bytes.fromhex("5f0c3a9e71d24b68a1e7c4d90b36f258")
TRACE_SPANS = 50_000
TRACE_NS = 60_000_000_000
REQUEST_SPANS = 2_000
SERVICES = ("web", "shop", "orders", "stock", "bank", "mail", "search", "users")
OPERATIONS = ("GET /items/{id}", "query", "get", "publish", "render", "authorise")
ROUNDS = 9
FLAGS = ["--headless", "--no-sandbox", "--disable-gpu"]

WHEN_RENDERED = """(selector) => new Promise((resolve) => {
  const look = () => {
    if (document.querySelector(selector)) setTimeout(() => resolve(performance.now()));
    else requestAnimationFrame(look);
  };
  look();
})"""
"""Resolves with the time from navigation until `selector` is rendered, in ms."""

SEARCH = """(selector) => new Promise((resolve) => {
  const before = document.querySelector(selector);
  const began = performance.now();
  const look = () => {
    const row = document.querySelector(selector);
    if (row && row !== before) setTimeout(() => resolve(performance.now() - began));
    else requestAnimationFrame(look);
  };
  document.querySelector("main button[type=submit]").click();
  look();
})"""
"""Clicks "Search" and resolves with the time until new results are rendered, in ms."""

SCROLL = """(steps) => new Promise((resolve) => {
  const frames = [];
  const height = document.documentElement.scrollHeight - innerHeight;
  let last = performance.now();
  const step = (now) => {
    frames.push(now - last);
    last = now;
    if (frames.length > steps) return resolve(frames.slice(1));
    // Three in four steps are a turn of the wheel, the fourth is a jump.
    const jump = frames.length % 4 === 0 ? height / steps * 4 : 240;
    scrollTo(0, (scrollY + jump) % height);
    requestAnimationFrame(step);
  };
  requestAnimationFrame(step);
})"""

ZOOM = """(steps) => new Promise((resolve) => {
  const frames = [];
  const buttons = [...document.querySelectorAll(".tools button")];
  let last = performance.now();
  const step = (now) => {
    frames.push(now - last);
    last = now;
    if (frames.length > steps) return resolve(frames.slice(1));
    buttons[frames.length % 8 < 4 ? 2 : 1].click();
    requestAnimationFrame(step);
  };
  requestAnimationFrame(step);
})"""


def large_trace(start_ns: int) -> Iterator[bytes]:
    """Yield requests with a trace whose calls are nested up to eight deep."""
    rng = random.Random(1)  # deterministic
    spans: dict[str, list[Span]] = {name: [] for name in SERVICES}
    pending = deque([(0, TRACE_NS, b"", 0)])
    for number in range(1, TRACE_SPANS + 1):
        begin_ns, end_ns, parent_id, depth = pending.popleft()
        span_id = number.to_bytes(8, "big")
        spans[SERVICES[(depth * 3 + rng.randrange(3)) % len(SERVICES)]].append(
            Span(
                trace_id=TRACE_ID,
                span_id=span_id,
                parent_span_id=parent_id,
                name=rng.choice(OPERATIONS),
                kind=1 + rng.randrange(5),
                start_ns=start_ns + begin_ns,
                end_ns=start_ns + end_ns,
                attributes=(
                    ("url.path", f"/api/v1/items/{number}"),
                    ("user.id", f"user-{rng.randrange(9_999)}"),
                    ("db.query.text", "SELECT id, name, price FROM items WHERE id = ?"),
                    ("http.response.status_code", 200),
                ),
            )
        )
        children = rng.choice((3, 5, 8))
        each_ns = (end_ns - begin_ns) // children
        pending.extend(
            (
                begin_ns + index * each_ns,
                begin_ns + index * each_ns + each_ns * rng.randrange(50, 99) // 100,
                span_id,
                depth + 1,
            )
            for index in range(children)
        )
    for service, service_spans in spans.items():
        for first in range(0, len(service_spans), REQUEST_SPANS):
            scope_spans = ScopeSpans(
                Scope("bench"), tuple(service_spans[first : first + REQUEST_SPANS])
            )
            resource = Resource((("service.name", service), ("host.name", service)))
            yield encode_protobuf([ResourceSpans(resource, (scope_spans,))])


@contextmanager
def running_stack(data: Path) -> Iterator[dict[str, str]]:
    """Run a stack on `data`; yield its addresses."""
    ports = ["--otlp-http", "0", "--otlp-grpc", "0", "--ui", "0", "--ready-json"]
    command = [sys.executable, "-m", "zerostate.stack", "--data", str(data), *ports]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as stack:
        try:
            assert stack.stdout is not None
            yield json.loads(stack.stdout.readline())
        finally:
            stack.terminate()


def cpu_ms() -> float:
    """Return the total CPU time of this process's descendants."""
    parents, times, child_times = {}, {}, {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            # Skip the command name, which may contain any character.
            fields = path.read_text().rpartition(")")[2].split()
        except OSError:
            continue
        pid = int(path.parent.name)
        parents[pid], times[pid] = int(fields[1]), int(fields[11]) + int(fields[12])
        # Each navigation ends a renderer process, whose time is added to its parent.
        child_times[pid] = int(fields[13]) + int(fields[14])
    descendants = {os.getpid()}
    while (
        more := {pid for pid, parent in parents.items() if parent in descendants}
        - descendants
    ):
        descendants |= more
    ticks = sum(times[pid] + child_times[pid] for pid in descendants if pid in times)
    ticks -= times.get(os.getpid(), 0)
    return ticks * 1000 / os.sysconf("SC_CLK_TCK")


def print_row(name: str, times_ms: list[float], cpu_each_ms: float) -> None:
    median, slowest = statistics.median(times_ms), max(times_ms)
    print(f"{name:34} {median:9.0f} {slowest:8.0f} {cpu_each_ms:8.0f}", flush=True)


def measure(name: str, action: Callable[[], list[float]]) -> None:
    """Print the times that `action` returns, and the CPU time per sample."""
    before_ms = cpu_ms()
    times_ms = action()
    print_row(name, times_ms, (cpu_ms() - before_ms) / len(times_ms))


def time_to_render(page: Page, address: str, selector: str) -> float:
    """Return the time in ms from navigation until `selector` is rendered."""
    page.goto("about:blank")
    page.goto(address, wait_until="commit")
    return float(page.evaluate(WHEN_RENDERED, selector))


def measure_page(page: Page, url: str) -> None:
    """Measure typical interactions."""
    trace = f"{url}/trace/{TRACE_ID.hex()}"

    def open_trace() -> float:
        time_ms = time_to_render(page, trace, "[data-testid=span-row]")
        # Wait for the critical path, whose computation would delay the next round.
        page.wait_for_selector("[data-testid=where-time-went] b")
        return time_ms

    measure(
        "open a trace of 50,000 spans", lambda: [open_trace() for _ in range(ROUNDS)]
    )
    measure("frames while scrolling", lambda: page.evaluate(SCROLL, 200))
    page.evaluate("scrollTo(0, 0)")
    measure("frames while zooming", lambda: page.evaluate(ZOOM, 60))
    # These services have traces in every segment.
    searches = [f"{url}/search?service={item}&lookback=7d" for item in SEARCHED * 2]
    result_row = "[data-testid=trace-row]"
    measure(
        "search results in a new tab",
        lambda: [time_to_render(page, item, result_row) for item in searches],
    )

    def search(service: str) -> float:
        page.get_by_label("Service").select_option(service)
        return float(page.evaluate(SEARCH, result_row))

    measure("search results after a click", lambda: list(map(search, SEARCHED * 2)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--millions", type=float, default=10)
    parser.add_argument(
        "--keep", type=Path, metavar="DIR", help="keep the store for reuse"
    )
    options = parser.parse_args()
    chromium = (
        os.environ.get("CHROMIUM")
        or shutil.which("chromium-headless-shell")
        or shutil.which("chromium")
    )
    if chromium is None:
        sys.exit(
            "benchmarks/stack/web_ui.py requires Chromium; install it or set CHROMIUM"
        )
    segments = max(1, round(options.millions * 10**6 / SEGMENT_SPANS))
    with tempfile.TemporaryDirectory() as scratch, sync_playwright() as playwright:
        data = Path(scratch)
        generated = options.keep or data
        if not (generated / "catalog.db").exists():
            fill(generated, segments, 0, HOUR_NS * SEGMENT_SPANS // 10**6)
        if options.keep:
            # Otherwise each run would add a large trace to later runs' searches.
            shutil.copytree(options.keep, data, dirs_exist_ok=True)
        browser = playwright.chromium.launch(executable_path=chromium, args=FLAGS)
        page = browser.new_page(viewport={"width": 1440, "height": 900})
        page.set_default_timeout(120_000)
        with running_stack(data) as urls:
            for body in large_trace(time.time_ns() - 2 * TRACE_NS):
                headers = {"Content-Type": "application/x-protobuf"}
                urlopen(
                    Request(f"{urls['otlp_http']}/v1/traces", body, headers)
                ).close()
            print(f"{'':34} {'median ms':>9} {'slowest':>8} {'CPU ms':>8}")
            measure_page(page, urls["ui"])
        browser.close()


if __name__ == "__main__":
    main()
