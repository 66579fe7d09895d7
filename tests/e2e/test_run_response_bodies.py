"""The span of an HTTP call under ``zerostate run`` lasts until its body has been read."""

import gzip
import json
import subprocess
import sys
import textwrap
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

import pytest

from e2e.test_run_transparency import run
from kit.systems import needs_fork, needs_signals

pytestmark = pytest.mark.e2e

DELAY_S = 0.3
"""Time between the parts of a slow body."""

MIN_WAIT_S = DELAY_S / 3
"""The rest of the delay may pass before a program on a busy machine starts to read."""

IDLE_S = 30
"""Time that a program spends between reads, by advancing the clock of the spans."""

LINES = b"one\n", b"two\n"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def respond(self, status, parts, **headers):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        for number, part in enumerate(parts):
            if number:
                # The program must really wait, because its span has real times.
                self.server.is_closing.wait(DELAY_S)
            self.wfile.write(part)

    def do_HEAD(self):
        self.respond(200, (), Content_Length=8)

    def do_GET(self):
        match self.path:
            case "/slow":
                self.respond(200, LINES, Content_Length=8)
            case "/error":
                self.respond(500, LINES, Content_Length=8)
            case "/chunked":
                parts = b"4\r\none\n\r\n", b"4\r\ntwo\n\r\n0\r\n\r\n"
                self.respond(200, parts, Transfer_Encoding="chunked")
            case "/gzip":
                body = gzip.compress(b"".join(LINES), mtime=0)
                parts = body[:12], body[12:]
                self.respond(
                    200, parts, Content_Length=len(body), Content_Encoding="gzip"
                )
            case "/redirect":
                self.respond(302, (), Content_Length=0, Location="/slow")
            case "/empty":
                self.respond(204, ())
            case "/port":
                self.respond(200, [b"%5d" % self.client_address[1]], Content_Length=5)
            case "/broken":
                self.respond(
                    200, (b"4\r\none\n\r\n4", b""), Transfer_Encoding="chunked"
                )
                self.close_connection = True
            case "/stalled":
                self.respond(200, LINES[:1], Content_Length=8)
                self.server.is_closing.wait()

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def url():
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.is_closing = threading.Event()
        server.handle_error = lambda *_: None  # a client has closed its connection
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.is_closing.set()
        server.shutdown()


PRELUDE = f"""
import asyncio, contextlib, gc, os, sys, time, traceback
from opentelemetry import trace
URL = os.environ["URL"]
tracer = trace.get_tracer("job")

def idle():
    if fetching := sys.modules.get("zerostate.telemetry.program.fetching"):
        clock = fetching.time_ns
        fetching.time_ns = lambda: clock() + {IDLE_S} * 10**9

@contextlib.contextmanager
def step(name):
    try:
        with tracer.start_as_current_span(name):
            yield
    except Exception as error:
        frames = traceback.extract_tb(error.__traceback__)
        print(name, type(error), [(f.filename, f.lineno) for f in frames])
    finally:
        if fetching := sys.modules.get("zerostate.telemetry.program.fetching"):
            fetching.time_ns = time.time_ns
"""

# Each defines `call`, which returns after the headers, and `READS`, the ways to read a body.
# They are asynchronous for all clients, so that one program serves them.
SYNC = """
async def call(path, method="GET", timeout=60): return start(URL + path, method, timeout)
async def first(response): return read_first(response)
async def close(response): response.close()
async def read(response, way=0): return READS[way](response)
async def finish(): pass
"""
HTTPX = """
import {package} as httpx
client = httpx.Client(follow_redirects=True)
def start(url, method, timeout):
    return client.send(client.build_request(method, url, timeout=timeout), stream=True)
def read_first(response):
    response.chunks = response.iter_raw()
    return next(response.chunks)
READS = [
    lambda r: b"".join(r.chunks) if hasattr(r, "chunks") else r.read(),
    lambda r: list(r.iter_bytes(3)),
    lambda r: list(r.iter_lines()),
]
"""
ASYNC_HTTPX = """
import {package} as httpx
client = httpx.AsyncClient(follow_redirects=True)
async def call(path, method="GET", timeout=60):
    request = client.build_request(method, URL + path, timeout=timeout)
    return await client.send(request, stream=True)
async def first(response):
    response.chunks = response.aiter_raw()
    return await anext(response.chunks)
async def close(response): await response.aclose()
async def collect(chunks): return [chunk async for chunk in chunks]
async def read(response, way=0): return await READS[way](response)
async def finish(): await client.aclose()
READS = [
    lambda r: collect(r.chunks) if hasattr(r, "chunks") else r.aread(),
    lambda r: collect(r.aiter_bytes(3)),
    lambda r: collect(r.aiter_lines()),
]
"""
AIOHTTP = """
import aiohttp, functools
session = functools.cache(aiohttp.ClientSession)
async def call(path, method="GET", timeout=60):
    limit = aiohttp.ClientTimeout(sock_read=timeout)
    return await session().request(method, URL + path, timeout=limit)
async def first(response): return await response.content.readline()
async def close(response): response.close()
async def collect(chunks): return [chunk async for chunk in chunks]
async def join(chunks): return b"".join([chunk async for chunk, _ in chunks])
async def read(response, way=0): return await READS[way](response)
async def finish(): await session().close()
READS = [
    lambda r: r.read(),
    lambda r: collect(r.content),
    lambda r: collect(r.content.iter_chunked(4)),
    lambda r: join(r.content.iter_chunks()),
    lambda r: r.content.readexactly(8),
]
"""
URLLIB = """
import urllib.error, urllib.request
def start(url, method, timeout):
    try:
        return urllib.request.urlopen(urllib.request.Request(url, method=method), timeout=timeout)
    except urllib.error.HTTPError as error:
        return error
def read_first(response): return response.readline()
READS = [
    lambda r: r.read(),
    list,
    lambda r: b"".join(iter(r.read1, b"")),
    lambda r: r.readinto(bytearray(8)),
]
"""
URLLIB3 = """
import urllib3
pool = urllib3.PoolManager()
def start(url, method, timeout):
    return pool.request(method, url, timeout=timeout, preload_content=False)
def read_first(response): return response.read(4)
READS = [lambda r: r.read(), list, lambda r: list(r.stream(4)), lambda r: r.drain_conn()]
"""
REQUESTS = """
import requests
session = requests.Session()
def start(url, method, timeout):
    return session.request(method, url, timeout=timeout, stream=True)
def read_first(response): return response.raw.read(4)
READS = [lambda r: r.content, lambda r: list(r.iter_lines()), lambda r: r.raw.read()]
"""
CLIENTS = {
    "aiohttp": AIOHTTP,
    "httpx": HTTPX.format(package="httpx") + SYNC,
    "httpx async": ASYNC_HTTPX.format(package="httpx"),
    "httpx2": HTTPX.format(package="httpx2") + SYNC,
    "httpx2 async": ASYNC_HTTPX.format(package="httpx2"),
    "requests": REQUESTS + SYNC,
    "urllib": URLLIB + SYNC,
    "urllib3": URLLIB3 + SYNC,
}

SCENARIOS = """
for way in range(len(READS)):
    for path in "/slow", "/chunked":
        with step(f"waits {path} {way}"):
            print(await read(await call(path), way))
for path in "/gzip", "/error", "/redirect":
    with step(f"waits {path}"):
        print(type(response := await call(path)), await read(response))
with step("waits between reads"):
    caller = trace.get_current_span()
    print(await first(response := await call("/slow")))
    idle()
    assert trace.get_current_span() is caller
    print(await read(response))
with step("waits after its parent"):
    response = await call("/slow")
print(await read(response))
for method, path in ("HEAD", "/slow"), ("GET", "/empty"):
    with step(f"is short {method}"):
        response = await call(path, method)
        idle()
        print(await read(response))
with step("is short kept"):
    kept = await call("/stalled")
    idle()
with step("is short closed"):
    print(await first(response := await call("/stalled")))
    idle()
    await close(response)
with step("is short dropped"):
    await call("/stalled")
    idle()
    gc.collect()
with step("fails broken"):
    await read(await call("/broken"))
with step("fails stalled"):
    await read(await call("/stalled", timeout=1))
if "start" not in globals():  # an asynchronous client
    with step("waits until it is cancelled"):
        response = await call("/stalled")
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(read(response), 0.3)
        idle()
        await close(response)
print(await read(await call("/port")) == await read(await call("/port")))
await close(kept)
await finish()
"""


class Call(NamedTuple):
    duration_s: float
    is_failed: bool
    exceptions: int
    attributes: dict


def program(client, body):
    main = textwrap.indent(textwrap.dedent(body), "    ")
    return f"{PRELUDE}{CLIENTS[client]}\nasync def main():{main}\nasyncio.run(main())"


def traced(directory, url, source, **variables):
    """Return the finished process, and its calls by the name of their parent."""
    command = "--output", "run.jsonl", "job.py"
    done = run(directory, {"job.py": source}, *command, URL=url, **variables)
    spans = [
        span
        for line in (directory / "run.jsonl").read_text().splitlines()
        for block in json.loads(line)["resourceSpans"]
        for scope in block["scopeSpans"]
        for span in scope["spans"]
    ]
    names, calls = {span["spanId"]: span["name"] for span in spans}, {}
    for span in spans:
        if span["name"] in {"GET", "HEAD"}:
            call = Call(
                (int(span["endTimeUnixNano"]) - int(span["startTimeUnixNano"])) / 1e9,
                span.get("status", {}).get("code") == 2,
                sum(event["name"] == "exception" for event in span.get("events", ())),
                {pair["key"]: pair["value"] for pair in span["attributes"]},
            )
            calls.setdefault(names.get(span.get("parentSpanId")), []).append(call)
    return done, calls


@pytest.mark.slow
@pytest.mark.parametrize("client", CLIENTS)
def test_call_includes_the_waits_for_its_body_and_program_is_unchanged(
    client, url, tmp_path
):
    source = program(client, SCENARIOS)
    done, calls = traced(tmp_path, url, source, OTEL_SEMCONV_STABILITY_OPT_IN="http")
    plain = subprocess.run(
        [sys.executable, "job.py"],
        cwd=tmp_path,
        env={"URL": url},
        capture_output=True,
        text=True,
        check=True,
    )

    assert (done.stdout, done.stderr) == (plain.stdout, plain.stderr)
    assert len(calls.pop("job.py")) == 2
    assert len(calls) >= 18
    for name, (*earlier, call) in calls.items():
        # These clients have a span for each request of a redirect.
        is_repeated = "redirect" in name and client.startswith(("httpx", "urllib3"))
        assert len(earlier) == is_repeated, name
        assert call.duration_s < IDLE_S, name
        assert call.is_failed == (name.startswith("fails") or "error" in name), name
        if not name.startswith("is short"):
            assert call.duration_s >= MIN_WAIT_S, name
        if name.startswith("fails"):
            assert call.exceptions == 1, name
            assert "error.type" in call.attributes, name


@pytest.mark.parametrize("client", ["aiohttp", "httpx", "urllib", "requests"])
def test_span_ends_when_its_response_is_exhausted_closed_or_dropped_or_with_its_request(
    client, url, tmp_path
):
    body = """
    from zerostate.telemetry.export.pipeline import all_pipelines
    def count():
        for pipeline in all_pipelines():
            pipeline.force_flush()
        print(open("run.jsonl").read().count('"GET"') // 2)
    await read(exhausted := await call("/slow"))
    count()
    closed = await call("/stalled")
    count()
    await close(closed)
    count()
    with tracer.start_as_current_span("request", kind=trace.SpanKind.SERVER):
        with step("handler"):
            kept = await call("/slow")
        count()
    count()
    await call("/stalled")
    await finish()
    gc.collect()
    count()
    """
    done, _ = traced(tmp_path, url, program(client, body))

    assert done.stdout.split() == ["1", "1", "2", "2", "3", "4"], done.stderr


def test_call_has_the_waits_for_its_body_but_not_the_time_between(url, tmp_path):
    body = """
    response = await call("/slow")
    idle()
    await read(response)
    await finish()
    """
    _, calls = traced(tmp_path, url, program("httpx", body))

    [call] = calls["job.py"]
    assert MIN_WAIT_S <= call.duration_s < IDLE_S


def test_response_that_has_been_read_can_be_pickled(url, tmp_path):
    body = """
    import pickle
    await read(response := await call("/slow"))
    print(pickle.loads(pickle.dumps(response)).status)
    """
    done, _ = traced(tmp_path, url, program("urllib", body))

    assert (done.stdout.split()[-1], done.stderr) == ("200", "")


def test_ignored_http_error_ends_at_the_next_call_without_garbage_collection(
    url, tmp_path
):
    body = """
    gc.disable()
    await call("/error")
    await read(await call("/slow"))
    """
    _, calls = traced(tmp_path, url, program("urllib", body))

    assert [call.is_failed for call in calls["job.py"]] == [True, False]


def test_read_in_progress_outlasts_the_request(url, tmp_path):
    body = """
    with tracer.start_as_current_span("request", kind=trace.SpanKind.SERVER):
        reading = asyncio.create_task(read(await call("/slow")))
        await asyncio.sleep(0)
    await reading
    await finish()
    """
    _, calls = traced(tmp_path, url, program("aiohttp", body))

    assert [call.duration_s >= MIN_WAIT_S for call in calls["request"]] == [True]


@needs_fork
@pytest.mark.parametrize(
    "ending",
    [
        "os.execv(sys.executable, [sys.executable, '-c', ''])",
        "os.wait() if os.fork() else (response.read(), response.close(), os._exit(0))",
    ],
)
def test_unread_body_has_one_span_after_exec_or_fork(ending, url, tmp_path):
    body = f"\nresponse = await call('/slow')\n{ending}"
    done, calls = traced(tmp_path, url, program("urllib", body))

    assert done.stderr == ""
    assert [len(each) for each in calls.values()] == [1]


@needs_signals
def test_termination_during_a_read_fails_the_call(url, tmp_path):
    body = """
    reading = asyncio.create_task(read(await call("/stalled")))
    await asyncio.sleep(0)
    os.kill(os.getpid(), 15)
    await reading
    """
    done, calls = traced(tmp_path, url, program("aiohttp", body))

    assert "ignored" not in done.stderr
    assert [call.is_failed for call in calls["job.py"]] == [True]


OWN_PROVIDER = """
from opentelemetry.sdk.trace import TracerProvider
trace.set_tracer_provider(TracerProvider())
"""


@pytest.mark.parametrize("client", ["aiohttp", "httpx async", "urllib", "requests"])
@pytest.mark.parametrize(
    ("set_up", "sampler", "count"),
    [("", "always_off", 0), (OWN_PROVIDER, "always_on", 1)],
    ids=["unsampled", "own provider"],
)
def test_body_is_read_without_a_span_of_the_recorder(
    client, set_up, sampler, count, *, url, tmp_path
):
    body = f"{set_up}\nprint(await read(await call('/slow')))\nawait finish()"
    source = program(client, body)
    done, calls = traced(tmp_path, url, source, OTEL_TRACES_SAMPLER=sampler)

    assert done.stdout == "b'one\\ntwo\\n'\n", done.stderr
    assert sum(map(len, calls.values())) == count
