"""With `init_tracer` alone, a request has failed even if its instrumentation misses the stop."""

import os
import subprocess
import sys

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from kit.export.receiver import Receiver

PROGRAM = """
import contextlib, gc, wsgiref.util
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.urls import path
from opentelemetry.instrumentation.django import DjangoInstrumentor
from zerostate import TelemetryConfig, init_tracer
init_tracer(TelemetryConfig(service_name="shop"))
def view(request):
    kept.append(request)
    raise SystemExit(1)
kept, urlpatterns = [], [path("", view)]
settings.configure(ROOT_URLCONF="__main__", ALLOWED_HOSTS=["*"], MIDDLEWARE=[])
DjangoInstrumentor().instrument()
def get():
    environ = {}
    wsgiref.util.setup_testing_defaults(environ)
    get_wsgi_application()(environ, print)
with contextlib.suppress(SystemExit):
    get()
"""


@pytest.mark.parametrize(
    ("ending", "message"),
    [
        ("kept.clear(); gc.collect()", "aborted without a response"),
        ("", "the process exited"),
    ],
)
def test_django_request_that_system_exit_aborts_has_failed(ending, message):
    pytest.importorskip("opentelemetry.instrumentation.django")
    with Receiver() as receiver:
        done = subprocess.run(
            [sys.executable, "-c", PROGRAM + ending],
            env=os.environ | {"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": receiver.url},
            capture_output=True,
            text=True,
            timeout=60,
            check=True,
        )

    [request] = receiver.requests
    [resource] = ExportTraceServiceRequest.FromString(request.payload).resource_spans
    [span] = resource.scope_spans[0].spans
    assert span.status.code == span.status.STATUS_CODE_ERROR
    assert span.status.message == message
    assert "telemetry:" not in done.stderr
