"""The shortcuts in the HTTP instrumentations leave their telemetry unchanged."""

import json
import os
import subprocess
import sys
from types import ModuleType

import pytest

from kit.systems import needs_module
from zerostate.telemetry.program import fastapi_telemetry, shortcuts

pytestmark = needs_module("django")

PROGRAM = """
import json, os, sys
if sys.argv[1] == "shortcuts":
    from zerostate.telemetry.program.request_guards import guard_requests
    guard_requests(lambda note: None, lambda scope: True)

import django, flask
from django.conf import settings
from django.http import HttpRequest, HttpResponse
from django.test.client import Client
from django.urls import path
from opentelemetry.instrumentation.django import DjangoInstrumentor
from opentelemetry.instrumentation.flask import FlaskInstrumentor
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

exporter, reader, tracers = InMemorySpanExporter(), InMemoryMetricReader(), TracerProvider()
tracers.add_span_processor(SimpleSpanProcessor(exporter))
class UrlReader(SpanProcessor):
    def on_end(self, span):
        urls.extend(request.build_absolute_uri("/next") for request in requests)
        requests.clear()
requests = []
tracers.add_span_processor(UrlReader())
providers = {"tracer_provider": tracers, "meter_provider": MeterProvider([reader])}
built_urls, urls = [], []
build = HttpRequest.build_absolute_uri
def build_and_note(request, location=None):
    if location == "?":  # as only the instrumentation requests it
        built_urls.append("django")
    return build(request, location)
HttpRequest.build_absolute_uri = build_and_note
flask.Request.url = property(lambda self: built_urls.append("flask") or self.base_url)

def view(request, name):
    urls.append(request.build_absolute_uri())
    requests.append(request)
    return HttpResponse(headers={"X-Shelf": "7"})

urlpatterns = [path("<name>", view)]
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["testserver"], MIDDLEWARE=[])
django.setup()
hook = lambda span, request: span.set_attribute("next", request.build_absolute_uri("/next"))
DjangoInstrumentor().instrument(request_hook=hook if os.environ.get("HOOK") else None, **providers)
FlaskInstrumentor().instrument(**providers)
app = flask.Flask("shop")
app.get("/<name>")(lambda name: ("", {"X-Shelf": "7"}))

def send():
    for client in (Client(raise_request_exception=False), app.test_client()):
        for target in ("/cart?page=2", "/health", "/no/route"):
            client.get(target, headers={"X-Tenant": "a"})
        client.get("/cart", headers={"Host": "unknown.example"})
    app.test_client().open("/cart", method="PURGE")

send()
os.environ.update(json.loads(os.environ.get("LATER", "{}")))
send()
spans = [(each.name, dict(each.attributes)) for each in exporter.get_finished_spans()]
points = [
    (metric.name, dict(point.attributes), getattr(point, "count", None) or point.value)
    for scope in reader.get_metrics_data().resource_metrics[0].scope_metrics
    for metric in scope.metrics
    for point in metric.data.data_points
]
print(json.dumps({"telemetry": [spans, points, urls], "built_urls": built_urls}))
"""

RECORDED_PROGRAM = """
import json, os, sys
if sys.argv[1] == "shortcuts":
    from zerostate.telemetry.program.request_guards import guard_requests
    guard_requests(lambda note: None, lambda scope: True)

import django
from django.conf import settings
from django.http import HttpResponse
from django.test.client import Client
from django.urls import path
from opentelemetry.instrumentation.django import DjangoInstrumentor
from opentelemetry.instrumentation.django.middleware import otel_middleware
from opentelemetry.sdk.trace import SpanProcessor
from zerostate.telemetry import sampling
from zerostate.telemetry.export.ledger import SpanLedger
from zerostate.telemetry.provider import DelegatingTracerProvider
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.limits import SpanLimits

class Spans(list):
    put = list.append
class ByName(sampling.Sampler):
    description = "by name"
    def decide(self, *, name, **_):
        return sampling.KEEP if name == "GET <name>" else sampling.DROP
class Rewriter(SpanProcessor):
    def on_start(self, span, parent_context=None):
        span.set_attribute("http.method", "changed")

case, spans, resolved = os.environ["CASE"], Spans(), []
sampler = ByName() if case == "sampler" else sampling.ParentBased(sampling.AlwaysOn())
recorder = RecorderProvider(
    resource={}, sampler=sampler, sink=spans, ledger=SpanLedger(), limits=SpanLimits()
)
if case == "processor":
    recorder.add_span_processor(Rewriter())
if case == "wrapper":
    name_of = otel_middleware._DjangoMiddleware._get_span_name
    otel_middleware._DjangoMiddleware._get_span_name = staticmethod(lambda r: name_of(r).lower())
resolve = otel_middleware.resolve
otel_middleware.resolve = lambda path: resolved.append(path) or resolve(path)

urlpatterns = [path("<name>", lambda request, name: HttpResponse())]
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["testserver"], MIDDLEWARE=[])
django.setup()
provider = DelegatingTracerProvider()
provider.switch(recorder)
DjangoInstrumentor().instrument(tracer_provider=provider)
Client().get("/cart?page=2")
Client().get("/no/route")
Client().get("/unsampled", headers={"traceparent": f"00-{1:032}-{1:016}-00"})
telemetry = [(span.name, list(span.attributes.items())) for span in spans]
print(json.dumps({"telemetry": telemetry, "resolved": resolved}))
"""

CAPTURE = "OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_SERVER"
LATER = {
    f"{CAPTURE}_REQUEST": "x-tenant",
    f"{CAPTURE}_RESPONSE": "x-shelf",
    "OTEL_PYTHON_INSTRUMENTATION_HTTP_CAPTURE_ALL_METHODS": "1",
}


def run(mode, variables, program=PROGRAM):
    command = [sys.executable, "-c", program, mode]
    done = subprocess.run(
        command, env=os.environ | variables, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@pytest.mark.parametrize(
    ("variables", "evidence", "skips_urls"),
    [
        ({"LATER": json.dumps(LATER)}, "http.response.header.x_shelf", True),
        ({"OTEL_SEMCONV_STABILITY_OPT_IN": "http/dup", "HOOK": "1"}, "next", False),
        (
            {
                "OTEL_SEMCONV_STABILITY_OPT_IN": "http",
                "OTEL_PYTHON_EXCLUDED_URLS": "health",
            },
            "http.request.method",
            False,
        ),
    ],
    ids=["variables set later", "hook", "excluded URLs"],
)
def test_shortcuts_leave_spans_and_metrics_unchanged(variables, evidence, skips_urls):
    expected, actual = run("original", variables), run("shortcuts", variables)

    assert any(evidence in attributes for _, attributes in expected["telemetry"][0])
    assert actual["telemetry"] == expected["telemetry"]
    assert {"django", "flask"} <= set(expected["built_urls"])
    assert (not actual["built_urls"]) is skips_urls


@pytest.mark.parametrize(
    ("variables", "resolves_unsampled"),
    [
        ({"CASE": "default"}, False),
        ({"CASE": "default", "OTEL_PYTHON_DJANGO_TRACED_REQUEST_ATTRS": "path"}, False),
        ({"CASE": "processor"}, False),
        ({"CASE": "sampler"}, True),
        ({"CASE": "wrapper"}, True),
    ],
    ids=["default", "request attributes", "processor", "sampler", "wrapper"],
)
def test_recorded_django_spans_are_unchanged(variables, resolves_unsampled):
    expected = run("original", variables, RECORDED_PROGRAM)
    actual = run("shortcuts", variables, RECORDED_PROGRAM)

    assert expected["telemetry"][0][0].lower() == "get <name>"
    assert actual["telemetry"] == expected["telemetry"]
    assert actual["resolved"] == expected["resolved"][: 2 + resolves_unsampled]


@pytest.mark.parametrize(
    "adapt",
    [
        shortcuts._read_variables_quickly,
        fastapi_telemetry._cache_hosts,
    ],
)
def test_shortcut_is_omitted_without_the_name_that_it_replaces(adapt):
    module = ModuleType("later_release")
    before = vars(module).copy()

    adapt(module)

    assert vars(module) == before
