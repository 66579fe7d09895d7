"""``zerostate run`` neither changes a program nor loses its spans, in any environment."""

import json
import os
import re
import ssl
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
)

from kit.export.certificates import make_certificates
from kit.export.receiver import Receiver
from kit.systems import IS_WINDOWS, needs_fork, needs_signals

pytestmark = pytest.mark.e2e

ZEROSTATE = Path(sysconfig.get_path("scripts"), "zerostate")

SPAN = "from opentelemetry import trace\nspan = trace.get_tracer('job').start_span\n"


def run(directory, files, *arguments, **variables):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    environ = {"PATH": os.defpath, "TMPDIR": str(directory), **variables}
    if IS_WINDOWS:
        # Python cannot open a socket without this.
        environ["SYSTEMROOT"] = os.environ["SYSTEMROOT"]
    return subprocess.run(
        [ZEROSTATE, "run", *(arguments or ("--tree", "job.py"))],
        cwd=directory,
        env=environ,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        check=False,
    )


@needs_fork
def test_program_keeps_its_modules_threads_and_child_environments(tmp_path):
    source = f"""{SPAN}
import email, os, platform, subprocess, sys, threading
print(email.MINE, platform.MINE, threading.active_count(), len(threading.enumerate()))
os.putenv("SHAPE", "round")
with trace.use_span(step := span("step"), end_on_exit=True):
    shown = subprocess.getoutput("echo $SHAPE $TRACEPARENT")
    print(shown.split()[0], f"{{step.get_span_context().span_id:016x}}" in shown)
    print(subprocess.call("true", env=os.environb))
if not (pid := os.fork()):
    span("forked").end()
    os._exit(0)
os.waitpid(pid, 0)
raise SystemExit(4)
"""
    files = {"job.py": source, "email.py": "MINE = 1", "lib/platform.py": "MINE = 2"}
    done = run(tmp_path, files, PYTHONPATH="lib", PYTHONWARNINGS="default")

    assert (done.stdout, done.returncode) == ("1 2 1 1\nround True\n0\n", 4)
    assert re.match(
        r"\nTrace .* 3 spans\njob.py .*exit code 4\n├─ step .*\n└─ forked ", done.stderr
    )


@needs_fork
def test_exec_continues_the_root_span_until_an_immediate_exit(tmp_path):
    launcher = f"""{SPAN}
import os, sys
span("before").end()
os.execv(sys.executable, [sys.executable, "tool.py"])
"""
    tool = f"{SPAN}import os\nstill_open = span('after')\nos._exit(5)"
    done = run(tmp_path, {"job.py": launcher, "tool.py": tool})

    assert done.returncode == 5
    assert re.search(
        r"3 spans\ntool.py .*exit code 5\n├─ before .*\n└─ after .*code 5", done.stderr
    )
    assert not list(tmp_path.glob("zerostate-run-*"))


@needs_signals
def test_signal_that_the_program_resets_and_raises_still_ends_the_spans(tmp_path):
    source = """
from signal import *
print(repr(getsignal(SIGTERM)), repr(signal(SIGTERM, SIG_DFL)), flush=True)
raise_signal(SIGTERM)
"""
    done = run(tmp_path, {"job.py": source})

    assert done.stdout == "<Handlers.SIG_DFL: 0> <Handlers.SIG_DFL: 0>\n"
    assert done.returncode == -15
    assert re.search(r"job.py .*terminated by SIGTERM", done.stderr)


BLOCKED = f"""{SPAN}
import ctypes, os, signal
def block():
    span("blocked")
    # `system` resumes its wait after a signal, and `cat` ends only with this process.
    reading, _ = os.pipe()
    os.set_inheritable(reading, True)
    ctypes.CDLL(None).system(b"kill $PPID; exec cat /dev/fd/%d" % reading)
"""

needs_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs SO_PASSCRED")


@needs_linux
@pytest.mark.parametrize(
    "before",
    ["", "signal.signal(15, signal.signal(15, print)); signal.set_wakeup_fd(-1)"],
)
def test_sigterm_during_a_native_call_ends_the_spans_and_the_process(before, tmp_path):
    done = run(tmp_path, {"job.py": f"{BLOCKED}{before}\nblock()"})

    assert done.returncode == -15
    assert re.search(r"blocked .*terminated by SIGTERM", done.stderr)


@needs_linux
def test_sigterm_during_a_native_call_of_a_forked_child_spares_the_parent(tmp_path):
    source = "os.fork() or block()\nprint(os.waitstatus_to_exitcode(os.wait()[1]))"
    done = run(tmp_path, {"job.py": BLOCKED + source})

    assert (done.returncode, done.stdout) == (0, "-15\n")
    assert re.search(r"blocked .*terminated by SIGTERM", done.stderr)


@pytest.mark.slow
@needs_signals
def test_signal_during_the_final_flush_takes_effect_after_it(tmp_path):
    source = """
import signal
from opentelemetry import metrics
def observe(_):  # called for the last export
    signal.raise_signal(signal.SIGTERM)
    return []
metrics.get_meter("job").create_observable_gauge("load", [observe])
"""
    with Receiver() as receiver:
        url = f"http://127.0.0.1:{receiver.port}"
        done = run(tmp_path, {"job.py": source}, "--endpoint", url, "job.py")

    assert done.returncode == -15
    assert any(b"job.py" in request.payload for request in receiver.requests)


@pytest.mark.slow
@needs_fork
def test_exec_of_an_untraced_program_prints_the_trace_first(tmp_path):
    done = run(tmp_path, {"job.py": "import os; os.execlp('echo', 'echo', 'done')"})

    assert done.stdout == "done\n"
    assert "1 span\njob.py " in done.stderr
    assert not list(tmp_path.glob("zerostate-run-*"))


@pytest.mark.slow
def test_spawned_workers_append_to_one_file_and_keep_their_stderr(tmp_path):
    source = f"""{SPAN}
import multiprocessing, subprocess, sys
def work(barrier):
    barrier.wait()
    for _ in range(2000):
        span("item").end()
if __name__ == "__main__":
    spawn = multiprocessing.get_context("spawn")
    barrier = spawn.Barrier(2)
    workers = [spawn.Process(target=work, args=[barrier]) for _ in range(2)]
    for step in ("start", "join"):
        for worker in workers:
            getattr(worker, step)()
    note = "from zerostate.cli.run.messages import note; note('hello')"
    print(subprocess.run([sys.executable, "-c", note], capture_output=True).stderr)
"""
    done = run(tmp_path, {"job.py": source}, "--output", "my run.jsonl", "job.py")

    assert done.stdout == "b''\n"
    spans = [
        span
        for line in (tmp_path / "my run.jsonl").read_bytes().splitlines()
        for block in json.loads(line)["resourceSpans"]
        for scope in block["scopeSpans"]
        for span in scope["spans"]
    ]
    assert [span["name"] for span in spans].count("item") == 4000
    assert len({span["traceId"] for span in spans}) == 1


def test_program_with_its_own_sdk_sees_only_its_spans_and_metrics(tmp_path):
    source = f"""{SPAN}
import flask
from opentelemetry import metrics
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
orders = metrics.get_meter("job").create_counter("orders")
provider, exporter, reader = TracerProvider(), InMemorySpanExporter(), InMemoryMetricReader()
provider.add_span_processor(SimpleSpanProcessor(exporter))
trace.set_tracer_provider(provider)
metrics.set_meter_provider(MeterProvider([reader]))
span("mine").end()
orders.add(1)
print(trace.get_tracer_provider() is provider, "orders" in reader.get_metrics_data().to_json())
for path in ("/automatic", "/manual"):
    app = flask.Flask("job")
    app.add_url_rule(path, "view", lambda: "")
    if path == "/manual":
        from opentelemetry.instrumentation.flask import FlaskInstrumentor
        FlaskInstrumentor().instrument_app(app)
    app.test_client().get(path)
print([(s.name, s.parent) for s in exporter.get_finished_spans()])
"""
    with Receiver() as receiver:
        url = f"http://127.0.0.1:{receiver.port}"
        done = run(tmp_path, {"job.py": source}, "--endpoint", url, "job.py")

    assert done.stdout == "True True\n[('mine', None), ('GET /manual', None)]\n"
    assert re.fullmatch(r"zerostate: trace id: \w+\n", done.stderr)
    spans = b"".join(r.payload for r in receiver.requests if r.path == "/v1/traces")
    for name in (b"\x04mine", b"GET /automatic", b"GET /manual"):
        assert spans.count(name) == 1


@needs_fork
def test_forked_worker_reports_only_its_own_measurements(tmp_path):
    source = """
import os
from opentelemetry import metrics
orders = metrics.get_meter("job").create_counter("orders")
orders.add(10, {"password": "hunter2"})
if not (pid := os.fork()):
    orders.add(1)
    os._exit(0)
os.waitpid(pid, 0)
"""
    with Receiver() as receiver:
        url = f"http://127.0.0.1:{receiver.port}"
        run(tmp_path, {"job.py": source}, "--endpoint", url, "job.py")

    payloads = [r.payload for r in receiver.requests if r.path == "/v1/metrics"]
    metrics = [
        ExportMetricsServiceRequest.FromString(payload)
        .resource_metrics[0]
        .scope_metrics[0]
        .metrics[0]
        for payload in payloads
    ]
    assert [[p.as_int for p in m.sum.data_points] for m in metrics] == [[1], [10]]
    assert b"hunter2" not in b"".join(payloads)


@pytest.mark.slow
def test_settings_for_metrics_select_the_exporter_of_the_sdk(tmp_path):
    source = "from opentelemetry.metrics import *\n"
    source += "get_meter('job').create_counter('orders').add(1)"
    with Receiver() as receiver:
        url = f"http://127.0.0.1:{receiver.port}"
        run(
            tmp_path,
            {"job.py": source},
            *("--endpoint", url, "job.py"),
            OTEL_EXPORTER_OTLP_METRICS_ENDPOINT=f"{url}/elsewhere",
        )

    assert [b"orders" in r.payload for r in receiver.requests if "else" in r.path] == [
        True
    ]


def test_active_environment_is_used_and_not_shadowed(tmp_path):
    project = tmp_path / "env"
    venv.create(project, symlinks=not IS_WINDOWS)
    (packages,) = project.rglob("site-packages")
    (packages / "asgiref.py").write_text("MINE = True")
    source = """
import importlib.util, sys, asgiref
print(sys.prefix, asgiref.MINE, importlib.util.find_spec("flask"))
"""
    done = run(tmp_path, {"job.py": source}, VIRTUAL_ENV=str(project))

    assert done.stdout == f"{project} True None\n"
    assert "1 span\njob.py " in done.stderr


def test_instrumentation_that_starts_python_does_not_recurse(tmp_path):
    plugin = """
import os, subprocess, sys
class Instrumentor:
    def instrument(self, **options):
        print("loaded", flush=True)
        if "NESTED" not in os.environ:
            subprocess.run([sys.executable, "-c", ""], env={**os.environ, "NESTED": "1"})
"""
    files = {
        "job.py": "",
        "lib/sitecustomize.py": "print('hook', flush=True)",
        "lib/plugin.py": plugin,
        "lib/tool-1.dist-info/METADATA": "Metadata-Version: 2.1\nName: tool\n",
        "lib/tool-1.dist-info/entry_points.txt": "[opentelemetry_instrumentor]\n"
        "tool = plugin:Instrumentor",
    }
    done = run(tmp_path, files, PYTHONPATH="lib")

    # The hook runs in the launcher, the program and the nested Python.
    assert done.stdout.split() == ["hook", "hook", "loaded", "hook"]


def test_missing_module_is_reported_unless_it_is_the_instrumented_library(tmp_path):
    imports = {
        "shelf": "absent_dependency",
        "declared": "absent_dependency",
        "outdated": "opentelemetry.absent",
        "unused": "absent_library",
        "cloud_queue": "cloud.queue",
    }
    files = {"job.py": "import shelf, cloud", "lib/shelf.py": "", "lib/cloud.py": ""}
    for name, module in imports.items():
        extra = 'Requires-Dist: pytest; extra == "instruments"\n' * (name == "declared")
        files |= {
            f"lib/trace_{name}.py": f"import {module}",
            f"lib/{name}-1.dist-info/METADATA": f"Name: {name}\nVersion: 1\n{extra}",
            f"lib/{name}-1.dist-info/entry_points.txt": "[opentelemetry_instrumentor]\n"
            f"{name} = trace_{name}:Instrumentor",
        }
    done = run(tmp_path, files, PYTHONPATH="lib")

    pattern = r"(\w+) is not traced: ModuleNotFoundError: No module named '(.*)'"
    assert dict(re.findall(pattern, done.stderr)) == {
        name: imports[name] for name in ("shelf", "declared", "outdated")
    }


@pytest.mark.slow
def test_script_patched_by_gevent_exports_over_tls_without_errors(tmp_path):
    source = f"from gevent import monkey; monkey.patch_all()\n{SPAN}span('green').end()"
    certificates = make_certificates(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificates.server, certificates.server_key)
    with Receiver(context=context) as receiver:
        done = run(
            tmp_path,
            {"job.py": source},
            *("--endpoint", f"https://127.0.0.1:{receiver.port}", "job.py"),
            OTEL_EXPORTER_OTLP_CERTIFICATE=str(certificates.ca),
        )

    assert all(line.startswith("zerostate: ") for line in done.stderr.splitlines())
    assert any(b"green" in request.payload for request in receiver.requests)


@pytest.mark.slow
def test_capspans_captures_what_it_captures_without_the_tracer(tmp_path):
    source = f"""{SPAN}
import flask
def test_capture(capspans):
    span("mine").end()
    flask.Flask("job").test_client().get("/")
    assert [(s.name, s.parent) for s in capspans.spans] == [("mine", None)]
"""
    done = run(tmp_path, {"test_job.py": source}, "--output", "run.jsonl", "pytest")

    assert done.returncode == 0, done.stdout
    names = {
        span["name"]
        for line in (tmp_path / "run.jsonl").read_text().splitlines()
        for block in json.loads(line)["resourceSpans"]
        for scope in block["scopeSpans"]
        for span in scope["spans"]
    }
    assert names >= {"pytest", "mine", "GET /"}


@pytest.mark.parametrize(
    ("option", "expected"), [("--help", "  run   Trace"), ("--version", "zerostate 0.")]
)
def test_help_and_version_work_without_the_cli_extra(option, expected):
    code = (
        "import sys; sys.modules['typer'] = None\n"
        "from zerostate.cli import entry_point; entry_point()"
    )
    output = subprocess.check_output([sys.executable, "-c", code, option], text=True)

    assert expected in output


def test_program_can_remove_its_import_finder_and_pass_on_replaced_functions(tmp_path):
    source = """
import os, pickle, sys
class Finder:
    def find_spec(*_): pass
sys.meta_path.insert(0, finder := Finder())
import colorsys
assert sys.meta_path.pop(0) is finder

for function in (os._exit, os.execv, os.execve, sys.exit):
    assert pickle.loads(pickle.dumps(function)) is function
class Options:
    exit, abort = sys.exit, os._exit
try:
    Options().exit(3)
except SystemExit as error:
    Options().abort(error.code + 4)
"""
    done = run(tmp_path, {"job.py": source})
    assert done.returncode == 7, done.stderr
    assert "exit code 7" in done.stderr


@pytest.mark.slow
def test_handler_that_exits_during_the_final_flush_does_not_wait_for_it(tmp_path):
    source = """
import os, signal
from zerostate.telemetry import TelemetryHandle
from zerostate.telemetry.recorder import RecorderProvider
signal.signal(signal.SIGINT, lambda *_: os._exit(9))
RecorderProvider.shutdown = lambda *_: signal.raise_signal(signal.SIGINT)
TelemetryHandle._wait_for_shutdown = lambda *_: print("waits for itself", flush=True)
"""
    done = run(tmp_path, {"job.py": source}, "--output", "run.jsonl", "job.py")
    assert (done.returncode, done.stdout) == (9, "")


@pytest.mark.slow
def test_import_hooks_see_a_plugin_that_pytest_rewrites(tmp_path):
    files = {
        "sitecustomize.py": "from zerostate.telemetry.runtime.import_hooks import when_imported\n"
        "when_imported('plugin', lambda module: vars(module).update(seen=True))",
        "first.py": "import colorsys  # reaches our finder\npytest_plugins = ['plugin']",
        "plugin.py": "",
        "test_it.py": "import plugin\ndef test_seen(): assert plugin.seen",
    }
    variables = {"PYTHONPATH": str(tmp_path), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = run(tmp_path, files, "--tree", "-m", "pytest", "-p", "first", **variables)
    assert done.returncode == 0, done.stdout
