"""``zerostate run --output``."""

import json
import os
import subprocess
import sys

import pytest

from kit.systems import needs_module
from zerostate.cli.run.launcher import main

pytestmark = pytest.mark.e2e

JOB = """\
import os, subprocess, sys
from opentelemetry import trace
tracer = trace.get_tracer("job")
if sys.argv[1:]:
    tracer.start_span("SELECT", kind=trace.SpanKind.CLIENT).end()
else:
    for _ in range(5000):  # more than the usual queue holds
        tracer.start_span("step").end()
    os.chdir("/")
    subprocess.run([sys.executable, __file__, "child"], check=True)
"""


def test_output_has_every_span_of_every_process_and_the_lines_of_calls(tmp_path):
    (tmp_path / "job.py").write_text(JOB)
    output = tmp_path / "run.jsonl"
    output.write_text('{"resourceSpans": "of an earlier run"}\n')
    environ = {k: v for k, v in os.environ.items() if not k.startswith("OTEL_")}
    environ["OTEL_PYTHON_DISABLED_INSTRUMENTATIONS"] = "*"
    command = [sys.executable, "-m", "zerostate.run", "--output", "run.jsonl", "job.py"]
    result = subprocess.run(
        command, cwd=tmp_path, env=environ, capture_output=True, check=True
    )
    assert (result.stdout, result.stderr) == (b"", b"")
    spans = [
        span
        for line in output.read_text().splitlines()
        for block in json.loads(line)["resourceSpans"]
        for scope in block["scopeSpans"]
        for span in scope["spans"]
    ]
    assert len(spans) == 5003
    assert len({span["traceId"] for span in spans}) == 1
    located = {
        span["name"]: {item["key"]: item["value"] for item in span["attributes"]}
        for span in spans
        if "code.line.number" in str(span.get("attributes"))
    }
    assert located == {
        "SELECT": {
            "code.file.path": {"stringValue": "job.py"},
            "code.line.number": {"intValue": "5"},
            "code.function.name": {"stringValue": "<module>"},
            "code.stacktrace": {"stringValue": "job.py:5 in <module>"},
            "code.invocations": {"arrayValue": {"values": [{"intValue": "1"}]}},
        }
    }


def test_output_does_not_replace_a_file_that_is_not_a_run(tmp_path, capfd):
    script = tmp_path / "job.py"
    script.write_text("print()")
    assert main(["--output", str(script), str(script)]) == 2
    assert "job.py exists and is not a recorded run" in capfd.readouterr().err
    assert script.read_text() == "print()"


def test_launcher_creates_the_output_without_importing_the_library(tmp_path):
    script = (
        "import sys\n"
        "from zerostate.cli.run import launcher\n"
        "def replace(*_): sys.exit('zerostate.telemetry' in sys.modules)\n"
        "launcher.replace_process = replace\n"
        "launcher.main(['--output', 'run.jsonl', 'job.py'])\n"
    )
    (tmp_path / "job.py").touch()
    subprocess.run([sys.executable, "-c", script], cwd=tmp_path, check=True)
    assert (tmp_path / "run.jsonl").exists()


SITE = """\
import django
from django.conf import settings
from django.http import HttpResponse
from django.test import Client
from django.urls import path

settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["testserver"], MIDDLEWARE=[])
django.setup()

def view(request, name):
    if name == "moved":  # The instrumentation then fails only on the response.
        del request._current_scheme_host
        request.META["HTTP_HOST"] = "unknown.test"
    return HttpResponse(ascii(name))

urlpatterns = [path("<name>", view)]
for url, extra in [
    ("/moved", {}),
    ("/\\u4e16", {}),
    ("/host", {"HTTP_HOST": "unknown.test"}),
    ("/host", {"HTTP_HOST": "unknown.test"}),
    ("/port", {"HTTP_HOST": "testserver", "SERVER_PORT": "none"}),
]:
    print(Client().get(url, **extra).content.decode())
"""


@needs_module("opentelemetry.instrumentation.django")
def test_request_that_an_instrumentation_cannot_describe_is_served(tmp_path):
    (tmp_path / "shop.py").write_text(SITE)
    environ = {k: v for k, v in os.environ.items() if not k.startswith("OTEL_")}
    run = [sys.executable, "-m", "zerostate.run", "--output", "run.jsonl"]
    result = subprocess.run(
        [*run, "shop.py"],
        cwd=tmp_path,
        env=environ,
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.stdout.split() == [
        "'moved'",
        r"'\u4e16'",
        "'host'",
        "'host'",
        "'port'",
    ]
    assert [line for line in result.stderr.splitlines() if "raised" in line] == [
        f"zerostate: a request is not fully traced: OpenTelemetry raised {name}"
        for name in ("DisallowedHost", "ValueError")
    ]
    recording = (tmp_path / "run.jsonl").read_text()
    assert "http://testserver/%E4%B8%96" in recording
    assert recording.count('"name":"GET <name>"') == 3
    assert "Failed to detach" not in result.stderr
