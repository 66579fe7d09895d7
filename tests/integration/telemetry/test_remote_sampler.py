"""Forwarding of OTLP credentials by the remote sampler."""

import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from zerostate.telemetry.sampling.settings import sampler_from_environment


@pytest.fixture
def server():
    """Serve one request and record its Authorization header."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.server.shown.append(self.headers.get("authorization"))
            body = b'{"probabilisticSampling": {"samplingRate": 1}}'
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_arguments):
            """Suppress request logging."""

    with HTTPServer(("127.0.0.1", 0), Handler) as serving:
        serving.shown = []
        thread = threading.Thread(target=serving.handle_request)
        thread.start()
        yield serving
        thread.join()


@pytest.mark.parametrize(
    ("receiver", "shown"),
    [
        ("http://127.0.0.1:4318", "Bearer s3cret"),
        ("127.0.0.1:4317", "Bearer s3cret"),
        ("https://vendor.example", None),
    ],
)
def test_token_is_sent_only_to_otlp_host(server, receiver, shown):
    endpoint = f"http://127.0.0.1:{server.server_port}"
    sampler = sampler_from_environment(
        {
            "OTEL_TRACES_SAMPLER": "jaeger_remote",
            "OTEL_TRACES_SAMPLER_ARG": f"endpoint={endpoint}",
            "OTEL_EXPORTER_OTLP_ENDPOINT": receiver,
            "OTEL_EXPORTER_OTLP_HEADERS": "Authorization=Bearer%20s3cret",
        }
    )

    sampler.poll()

    assert server.shown == [shown]
