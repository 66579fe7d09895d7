"""``zerostate run`` with real programs."""

import os
import re
import signal
import subprocess
import sys
import sysconfig
import urllib.request
from pathlib import Path

import pytest

from kit.systems import IS_WINDOWS, needs_signals, needs_windows
from zerostate.cli.run.interpreter import resolve_command
from zerostate.cli.run.launcher import main
from zerostate.telemetry.program.command_line import describe_program

pytestmark = pytest.mark.e2e

INTERRUPTED = 0xC000013A if IS_WINDOWS else -signal.SIGINT

# The sampler wakes up by itself, so this waits until it has been inside `slow`.
SLOW = """
import threading
from zerostate.telemetry.profiling.stacks import Samples
def slow():
    sampled, add = threading.Event(), Samples.add
    def observed(self, sites, *times):
        add(self, sites, *times)
        if sites and sites[-1].code.co_name == "wait":
            sampled.set()
    Samples.add = observed
    sampled.wait()  # slow line
"""


def start(directory, source, *arguments):
    (directory / "job.py").write_text(source)
    environ = {k: v for k, v in os.environ.items() if not k.startswith("OTEL_")}
    environ["TMPDIR"] = str(directory)
    environ["OTEL_PYTHON_DISABLED_INSTRUMENTATIONS"] = "aws-lambda"
    return subprocess.Popen(
        [sys.executable, "-m", "zerostate.run", "--tree", *arguments],
        cwd=directory,
        env=environ,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        encoding="utf-8",
    )


def test_script_keeps_its_output_and_gets_one_trace_with_its_subprocess(tmp_path):
    source = f"""{SLOW}
import sqlite3, subprocess, sys
from opentelemetry import trace
if sys.argv[1] == "--tree":
    print(sys.argv, __name__)
    with trace.get_tracer("job").start_as_current_span("step"):
        subprocess.run([sys.executable, "job.py", "child"])
    raise KeyError("sku")
slow()
"""
    process = start(tmp_path, source, "job.py", "--tree")
    out, err = process.communicate()
    assert (out, process.returncode) == ("['job.py', '--tree'] __main__\n", 1)
    assert "is not traced" not in err
    assert 'Traceback (most recent call last):\n  File "' + str(tmp_path) in err
    assert re.search(
        r"3 spans\njob.py .* ERROR: KeyError: 'sku'\n└─ step .*\n   └─ job.py ", err
    )
    assert "in slow: sampled.wait()  # slow line" in err
    assert not list(tmp_path.glob("zerostate-run-*"))


@needs_signals
def test_sigterm_ends_open_spans_and_still_kills_the_module(tmp_path):
    source = "import threading; print(flush=True); threading.Event().wait()"
    process = start(tmp_path, source, "-m", "job")
    process.stdout.readline()
    process.terminate()
    _, err = process.communicate()
    assert process.returncode == -signal.SIGTERM
    assert re.search(r"\njob .* ERROR: terminated by SIGTERM", err)


def test_threads_and_exit_code_belong_to_the_script(tmp_path):
    source = """
import socket, sys, threading
from opentelemetry import trace
span = trace.get_tracer("job").start_span
listener = socket.create_server(("127.0.0.1", 0))
def serve():
    listener.accept()
    span("request").end()
for target in (lambda: span("work").end(), serve):
    client = socket.create_connection(listener.getsockname())
    thread = threading.Thread(target=target)
    thread.start()
    thread.join()
span("last").end()
try:
    sys.exit(3)
finally:
    print("cleanup")
"""
    process = start(tmp_path, source, "job.py")
    _, err = process.communicate()
    assert process.returncode == 3
    assert re.search(r"1 span\nrequest ", err)
    assert re.search(r"3 spans\njob.py .*exit code 3\n├─ work .*\n└─ last ", err)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "code", "status"),
    [
        ("try: sys.exit(3)\nexcept SystemExit as e: pickle.dumps(e)", 0, None),
        ("try: sys.exit(3)\nexcept SystemExit: sys.exit(0)", 0, None),
        ("sys.exit('no input')", 1, "exit code 1"),
        ("raise KeyboardInterrupt", INTERRUPTED, "KeyboardInterrupt"),
    ],
    ids=["caught", "replaced", "message", "interrupt"],
)
def test_exit_status_is_kept_and_recorded(tmp_path, source, code, status):
    process = start(tmp_path, f"import pickle, sys\n{source}", "-m", "job")
    _, err = process.communicate()
    assert process.returncode == code
    [root] = re.findall(r"1 span\n(job .*)", err)
    assert status in root if status else "ERROR" not in root


FLASK = """
import flask, werkzeug.serving
app = flask.Flask("job")
app.get("/ping")(lambda: "pong")
server = werkzeug.serving.make_server("127.0.0.1", 0, app)
print(server.port, flush=True)
for _ in range(2):
    server.handle_request()
"""

DJANGO = """
import os, wsgiref.simple_server
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path
ROOT_URLCONF, ALLOWED_HOSTS, SECRET_KEY = "job", ["*"], "x"
urlpatterns = [path("ping", lambda request: HttpResponse("pong"))]
if __name__ == "__main__":
    os.environ["DJANGO_SETTINGS_MODULE"] = "job"
    server = wsgiref.simple_server.make_server("127.0.0.1", 0, get_wsgi_application())
    print(server.server_port, flush=True)
    for _ in range(2):
        server.handle_request()
"""


@pytest.mark.slow
@pytest.mark.parametrize("source", [FLASK, DJANGO], ids=["flask", "django"])
def test_script_that_serves_gets_one_trace_per_request(tmp_path, source):
    process = start(tmp_path, source, "job.py")
    url = f"http://127.0.0.1:{int(process.stdout.readline())}/ping"
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for _ in range(2):
        with opener.open(url) as response:
            assert response.read() == b"pong"
    _, err = process.communicate()
    assert len(re.findall(r"1 span\nGET /?ping .* SERVER", err)) == 2, err


def test_missing_program_exits_like_a_shell(capfd):
    assert main(["no-such-script.py"]) == 127
    assert "no-such-script.py: no such script or command" in capfd.readouterr().err


def test_command_is_found_without_an_activated_environment(monkeypatch):
    monkeypatch.setenv("PATH", "")
    command = Path(resolve_command(["zerostate", "-h"])[0])
    assert command.with_suffix("") == Path(sysconfig.get_path("scripts"), "zerostate")


@pytest.mark.parametrize(
    ("command", "name", "service", "is_server"),
    [
        ("-u -W error jobs/load.py -m x", "load.py", "load", False),
        ("-um shop.load", "shop.load", "shop", False),
        ("-c pass", "python -c", "python", False),
        ("bin/gunicorn -b localhost:80 shop.wsgi:app", "gunicorn", "shop", True),
        ("-m uvicorn orders:app", "uvicorn", "orders", True),
        pytest.param(
            r"C:\env\Scripts\flask.exe run", "flask", "flask", True, marks=needs_windows
        ),
        ("manage.py runserver", "manage.py", "manage", True),
        ("manage.py migrate", "manage.py", "manage", False),
    ],
)
def test_describe_program(command, name, service, is_server):
    assert describe_program(["python", *command.split()])[:3] == (
        name,
        service,
        is_server,
    )
