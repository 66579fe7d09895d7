"""Differential test: third-party programs behave the same with and without tracing.

They run in an environment without ZeroState or OpenTelemetry, so every instrumentation
of the extra is active.
"""

import json
import re
import time
from collections import Counter

import pytest

from interop.run.environments import ZEROSTATE, install, received_spans, run_in
from kit.export.receiver import Receiver

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]

# A span if the tracer is present, so that the corpus also runs without it.
STEP = """
import contextlib
try:
    from opentelemetry import trace
    step = trace.get_tracer("corpus").start_as_current_span
except ImportError:
    step = contextlib.nullcontext
"""

CELERY_TASKS = """
import os, celery
from steps import step
for name in ("queue", "results"):
    os.makedirs(f"scratch/{name}", exist_ok=True)
folders = dict.fromkeys(["data_folder_in", "data_folder_out"], "scratch/queue")
app = celery.Celery("tasks", broker="filesystem://", backend="file://scratch/results")
app.conf.broker_transport_options = {
    **folders, "control_folder": "scratch/control", "polling_interval": 0.1
}
@app.task
def square(number):
    with step("job"):
        return number * number
"""

CELERY = """
import subprocess, tasks
results = [tasks.square.delay(number) for number in range(3)]
worker = subprocess.Popen(
    "celery -q -A tasks worker -c 1 --max-tasks-per-child 1 --without-mingle"
    " --without-gossip --without-heartbeat -l error".split(),
    stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
)
try:
    print([result.get(120, interval=0.1) for result in results])
finally:
    worker.terminate()
print(worker.communicate()[0], worker.returncode)
"""

JOBLIB = """
import joblib
def square(number):
    from steps import step
    with step("job"):
        return number * number
for backend in ("loky", "multiprocessing", "threading"):
    print(joblib.Parallel(2, backend=backend)(map(joblib.delayed(square), range(2))))
"""

FLASK = """
import flask, gevent
from steps import step
app = flask.Flask("shop")
@app.get("/ping")
def ping():
    with step("job"):
        gevent.sleep(0.01)
    return "pong"
"""

GUNICORN = """
import socket, subprocess, urllib.request
listener = socket.create_server(("127.0.0.1", 0))
server = subprocess.Popen(
    f"gunicorn -k gevent -t 120 --max-requests 2 --log-level warning"
    f" -b fd://{listener.fileno()} shop:app".split(),
    pass_fds=[listener.fileno()], stderr=subprocess.PIPE, text=True,
)
try:
    for _ in range(2):
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/ping"
        print(urllib.request.urlopen(url, timeout=120).read())
finally:
    server.terminate()
print(server.communicate()[1], server.returncode)
"""

# By default, a kernel that has not exited after 2.5 s gets SIGTERM.
NBCONVERT = (
    "jupyter nbconvert --to markdown --execute --KernelManager.transport=ipc"
    " --KernelManager.shutdown_wait_time=240 a.ipynb"
)

NOTEBOOK = {
    "nbformat": 4,
    "nbformat_minor": 5,
    "metadata": {"kernelspec": {"name": "python3", "display_name": "Python"}},
    "cells": [
        {
            "id": "cell",
            "cell_type": "code",
            "metadata": {},
            "execution_count": None,
            "outputs": [],
            "source": "from steps import step\nimport sqlite3\n"
            "with step('job'): print(6 * 7)",
        }
    ],
}

TESTS = """
import datetime, subprocess, sys, freezegun, time_machine
from steps import step
def test_freezegun():
    with freezegun.freeze_time("2001-02-03"), step("job"):
        assert datetime.date.today().year == 2001
def test_time_machine():
    with time_machine.travel(datetime.date(2001, 2, 3), tick=False), step("job"):
        assert datetime.date.today().year == 2001
def test_captured_output(capfd):
    import sqlite3
    subprocess.run([sys.executable, "-c", "import sqlite3; print(1)"])
    assert capfd.readouterr() == ("1\\n", "")
def test_failure():
    assert 6 * 7 == 41
"""

SPIDER = """
import http.server, threading, scrapy
from steps import step
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(f"<h1>{self.path}</h1><a href='/next'></a>".encode())
    def log_message(self, *_): pass
server = http.server.HTTPServer(("127.0.0.1", 0), Page)
threading.Thread(target=server.serve_forever, daemon=True).start()
class Spider(scrapy.Spider):
    name = "pages"
    start_urls = [f"http://127.0.0.1:{server.server_port}/"]
    custom_settings = {"TELNETCONSOLE_ENABLED": False}
    def parse(self, response):
        with step("job"):
            title = response.css("h1::text").get()
        yield {"title": title}
        yield from response.follow_all(css="a")
"""

SHELL = """
captured=$(python -c 'import sqlite3, steps
with steps.step("job"): print("one")' 2>&1)
echo "[$captured]"
printf 'b\\na\\n' | python -c 'import sys; print(sorted(sys.stdin))' >sorted.txt 2>&1
yes | head -n 1
python -c 'raise SystemExit(7)'
"""

TRACEBACKS = """
import concurrent.futures, os, socket, subprocess, threading, traceback
for call in (
    lambda: subprocess.run(["no-such-program"]),
    lambda: os.execvp("no-such-program", ["x"]),
    lambda: socket.socket().bind(None),
):
    try:
        call()
    except Exception:
        traceback.print_exc()
with concurrent.futures.ThreadPoolExecutor() as pool:
    traceback.print_exception(pool.submit(lambda: 1 / 0).exception())
threading.Thread(target=lambda: 1 / 0, name="divide").start()
for thread in threading.enumerate():
    if thread is not threading.current_thread():
        thread.join()
print(threading.active_count())
raise KeyError("sku")
"""

CORPUS = {
    # name: command, files, exit status, number of spans named "job"
    "celery": ("python job.py", {"job.py": CELERY, "tasks.py": CELERY_TASKS}, 0, 3),
    "joblib": ("python job.py", {"job.py": JOBLIB}, 0, 6),
    "gunicorn-gevent": ("python job.py", {"job.py": GUNICORN, "shop.py": FLASK}, 0, 2),
    "nbconvert": (
        NBCONVERT,
        {"a.ipynb": json.dumps(NOTEBOOK)},
        0,
        1,
    ),
    "pytest-xdist": (
        "pytest -qq -n 2 -p no:cacheprovider --tb=short -o console_output_style=classic",
        {"test_job.py": TESTS},
        1,
        2,
    ),
    "scrapy": ("scrapy runspider -L WARNING -O items.csv job.py", {"job.py": SPIDER}, 0, 2),
    "shell": ("sh job.sh", {"job.sh": SHELL}, 7, 1),
    "tracebacks": ("python job.py", {"job.py": TRACEBACKS}, 1, 0),
}  # fmt: skip

INSTRUMENTED = {"celery": {"celery"}, "gunicorn-gevent": {"flask", "urllib"}}


def observe(environment, directory, command, files, receiver=None):
    """Run `command` in a new directory, and return everything that it produced."""
    directory.mkdir()
    for name, text in {"steps.py": STEP, **files}.items():
        (directory / name).write_text(text)
    done = run_in(environment, directory, command, receiver)
    output = done.stdout
    if "pytest" in command:
        # Any worker may get the failing test, and they report their progress in any order.
        output = re.sub(r"\[gw\d+\]", "[gw]", output)
        output = [sorted(line) for line in output.splitlines()]
    messages = done.stderr.splitlines()
    written = {
        str(path.relative_to(directory)): path.read_bytes()
        for path in directory.rglob("*")
        if path.is_file() and not {"__pycache__", "scratch"} & set(path.parts)
    }
    directory.rename(directory.with_name(f"done-{receiver is not None}"))
    errors = [line for line in messages if not line.startswith("zerostate: ")]
    return {"status": done.returncode, "out": output, "err": errors, "files": written}


@pytest.mark.parametrize("name", CORPUS)
def test_program_is_unchanged_and_completely_traced(name, tmp_path):
    environment, directory = install("programs"), tmp_path / "project"
    command, files, status, jobs = CORPUS[name]
    plain = observe(environment, directory, command.split(), files)
    assert plain["status"] == status, plain
    started_ns = time.time_ns()
    with Receiver() as receiver:
        words = [ZEROSTATE, "run", *command.split()]
        traced = observe(environment, directory, words, files, receiver)

    assert traced == plain
    spans = [span for _, span in received_spans(receiver)]
    assert Counter(span.name for span in spans)["job"] == jobs
    scopes = {scope.rpartition(".")[2] for scope, _ in received_spans(receiver)}
    assert scopes >= INSTRUMENTED.get(name, set())
    ids = {b""} | {span.span_id for span in spans}
    assert [span.name for span in spans if span.parent_span_id not in ids] == []
    assert all(
        started_ns < s.start_time_unix_nano < s.end_time_unix_nano for s in spans
    )
    failed = [s.name for s in spans if s.status.code == s.status.STATUS_CODE_ERROR]
    assert len(failed) == (status != 0), failed
