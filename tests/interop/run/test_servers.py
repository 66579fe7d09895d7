"""Each server responds to each case alike with and without `zerostate run`."""

import re
import shlex
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import pytest

from interop.run.environments import install
from interop.run.exchanges import Received, Request, Server
from interop.run.served import asgi_cases, wsgi_cases

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]

APP = "served.main:app"
GUNICORN = (
    f"gunicorn {APP} --bind 127.0.0.1:{{port}} --no-control-socket --worker-class"
)
UVICORN = f"uvicorn {APP} --host 127.0.0.1 --port {{port}}"
HYPERCORN = "hypercorn --bind 127.0.0.1:{port} --workers 0"
GRANIAN = f"granian {APP} --host 127.0.0.1 --port {{port}} --interface"
PYWSGI = """
from gevent import monkey, pywsgi, signal_handler
monkey.patch_all()
from served.main import app
server = pywsgi.WSGIServer(("127.0.0.1", {port}), app)
signal_handler(15, server.stop)
server.serve_forever()
"""

SERVERS = {
    "wsgi": {
        "gunicorn-sync": f"{GUNICORN} sync",
        "gunicorn-gthread": f"{GUNICORN} gthread",
        "gunicorn-gevent": f"{GUNICORN} gevent",
        "gunicorn-pywsgi": f"{GUNICORN} gevent_pywsgi",
        "gevent": f"python -c {shlex.quote(PYWSGI)}",
        "waitress": f"waitress-serve --listen 127.0.0.1:{{port}} {APP}",
        "uvicorn": f"{UVICORN} --interface wsgi",
        "hypercorn": f"{HYPERCORN} wsgi:{APP}",
        "granian": f"{GRANIAN} wsgi --blocking-threads 1",
        "granian-gevent": f"{GRANIAN} wsgi --py-runtime gevent",
    },
    "asgi": {
        "gunicorn": f"{GUNICORN} asgi",
        "uvicorn-h11": f"{UVICORN} --http h11",
        "uvicorn-httptools": f"{UVICORN} --http httptools",
        "hypercorn": f"{HYPERCORN} asgi:{APP}",
        "granian": f"{GRANIAN} asgi",
    },
}

ASGI_CASES = [*asgi_cases.REQUESTS, *asgi_cases.SESSIONS]
CASES = {
    "wsgi": {
        "bare": [*wsgi_cases.BODIES, *wsgi_cases.PROTOCOLS],
        "flask": wsgi_cases.BODIES,
        "django": wsgi_cases.BODIES,
    },
    "asgi": {
        "bare": ASGI_CASES,
        "starlette": ASGI_CASES,
        "fastapi": ASGI_CASES,
        "django": asgi_cases.STREAMS,
    },
}
VARIED = {
    *("list", "one-chunk", "closing-list", "generator", "sized", "file"),
    *("generator-with-length", "whole", "with-length", "many-chunks", "raise-before"),
}
"""The cases that are also requested with HEAD and with HTTP/1.0."""

ENDINGS = {"close", "finally", "end"}

LAST = Request("probe", version="1.0")
"""A request whose span is not checked, because stopping the server may interrupt it."""


BELOW_LENGTH = "list-below-length generator-below-length"
MISJUDGED = {
    # Comparing a body with its Content-Length would slow every request down.
    r"wsgi-(?!uvicorn).*": BELOW_LENGTH,
    r"wsgi-hypercorn-.*": "list-above-length generator-above-length",
    r"wsgi-hypercorn-(bare|flask)": "file-at-offset-with-length",
    r"asgi-(gunicorn|granian)-(?!django).*": "below-length",
    # Flask's span ends before a body that has a Content-Length.
    r"wsgi-(?!uvicorn).*-flask": "raise-in-stream-with-length",
    # The span ends with the last chunk; these servers end the response after `close`.
    r"wsgi-(waitress|hypercorn)-(bare|flask)": "raise-in-close",
    r"wsgi-(waitress|hypercorn)-bare": "raise-in-close-of-list",
    # The server fails by itself: on a body without chunks, or on trailers in HTTP/1.1.
    r"wsgi-hypercorn-\w+": "empty-generator sized-empty status-204-generator",
    r"wsgi-hypercorn-(?!django).*": "empty status-204 status-304",
    r"wsgi-hypercorn-bare": "empty-bytes",
    r"wsgi-hypercorn-flask": "none list,HEAD one-chunk,HEAD closing-list,HEAD "
    "generator,HEAD sized,HEAD file,HEAD generator-with-length,HEAD",
    r"asgi-hypercorn-bare": "unoffered-trailers",
    # The application has failed, but the server hides it from the client.
    r"wsgi-(hypercorn|granian.*)-bare": "start-twice-after-chunk",
    r"wsgi-granian.*-bare": "start-never start-never-generator",
    r"asgi-(granian|gunicorn)-(?!django).*": "ws-no-response",
    r"asgi-granian-(?!django).*": "ws-raise-before ws-send-before-accept",
    r"asgi-(uvicorn.*|granian)-(starlette|fastapi)": "unoffered-trailers",
    # Starlette's instrumentation ends its span on a last chunk, even without a start.
    r"asgi-gunicorn-starlette": "body-before-start",
    # FastAPI fails its own span if the last message is missing, whatever the reason.
    r"asgi-.*-fastapi": "disconnect unfinished-with-length",
}
"""By setup, the requests whose span differs from the client's view of success."""

UNSUPPORTED = {("asgi", "hypercorn", "fastapi"): "str-status"}
"""Only Hypercorn accepts this invalid message, on which FastAPI's own telemetry raises."""


class Setup(NamedTuple):
    interface: str
    server: str
    framework: str

    def requests(self):
        cases = CASES[self.interface].get(self.framework, ASGI_CASES)
        # An abandoned request ends at an unknown time, so it must not be the last.
        for case in sorted(cases, key=lambda case: not Request(case).is_abandoned):
            if case not in {"probe", UNSUPPORTED.get(self)}:
                # uvicorn raises `exc_info` after the response, which a probe may overtake.
                closes = (self.server, case) == ("uvicorn", "start-twice")
                yield Request(case, expects_close=closes)
            if case in VARIED:
                yield from (Request(case, "HEAD"), Request(case, version="1.0"))

    def misjudged(self):
        found = (
            names.split()
            for pattern, names in MISJUDGED.items()
            if re.fullmatch(pattern, "-".join(self))
        )
        return {name for names in found for name in names}


SETUPS = [
    *(
        Setup(interface, server, framework)
        for interface, servers in SERVERS.items()
        for server in servers
        for framework in CASES[interface]
    ),
    # The other servers accept only version 3.
    Setup("asgi", "uvicorn-h11", "version_2"),
]


class Run(NamedTuple):
    server: Server
    received: dict[str, Received]


def serve(setup, directory, *, is_traced):
    server = Server(directory, is_asgi=setup.interface == "asgi")
    command = shlex.split(SERVERS[setup.interface][setup.server])
    application = f"served.{setup.interface}_cases:{setup.framework}"
    with server.running(install("servers"), command, application, is_traced=is_traced):
        received = {each.name: server.exchange(each) for each in setup.requests()}
        server.exchange(LAST)
    return Run(server, received)


def observations(setup, run):
    """Return the client's bytes and the application's events for each request."""
    found = {"lifespan": run.server.journal.events["lifespan"]}
    for name, received in run.received.items():
        data, events = received.data, run.server.journal.events[name]
        # Granian sends in another thread. Even without tracing, it varies how much of a
        # broken response arrives, and how much of an unneeded body is read.
        if setup.server.startswith("granian"):
            if received.is_broken:
                data = "broken"
            if received.request.method == "HEAD":
                events = sorted(each for each in events if each in ENDINGS)
        found[name] = data, events
    return found


@pytest.mark.parametrize("setup", SETUPS, ids="-".join)
def test_tracing_changes_no_response_and_gives_each_its_span(setup, tmp_path):
    with ThreadPoolExecutor() as pool:
        runs = [
            pool.submit(serve, setup, tmp_path / name, is_traced=name == "traced")
            for name in ("plain", "traced")
        ]
    plain, traced = (run.result() for run in runs)

    assert observations(setup, traced) == observations(setup, plain)
    if setup.interface == "asgi" and setup.framework in {"bare", "version_2"}:
        lifespan = traced.server.journal.events["lifespan"]
        assert lifespan == ["lifespan.startup", "lifespan.shutdown"]

    spans, misjudged = traced.server.server_spans(), setup.misjudged()
    spans.pop(LAST.trace_id, None)
    failures, expected = {}, {}
    for name, received in traced.received.items():
        failures[name] = spans.pop(received.request.trace_id, [])
        expected[name] = [received.is_failure != (name in misjudged)]
        probe = received.request._replace(is_probe=True)
        probe_spans = spans.pop(probe.trace_id, [])
        if received.is_probe_answered:
            failures[probe.name], expected[probe.name] = probe_spans, [False]
    assert failures == expected
    assert not spans
