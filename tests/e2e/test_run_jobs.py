"""``zerostate run --job``, and the message about work outside any request or job."""

import json
import re

import pytest

from e2e.test_run_transparency import run
from interop.run.environments import received_spans
from interop.run.test_bundled import received_logs
from kit.export.receiver import Receiver
from kit.systems import needs_signals

pytestmark = pytest.mark.e2e

TASKS = """
import sqlite3
REGISTERED = []
@REGISTERED.append
def charge(amount):
    sqlite3.connect(":memory:").execute("SELECT 1")
    return 10 // amount
"""
LOOP = """
import contextlib
for amount in 1, 0:
    with contextlib.suppress(ZeroDivisionError):
        REGISTERED[0](amount)
"""
NO_WAIT = """
from zerostate.telemetry.program import untraced_work
untraced_work.MIN_RUN_S = 0
"""
MESSAGE = "job.py keeps working outside any request or job"


def record(directory, files, *arguments):
    """Return the messages of a run, and its spans in the order of their start."""
    done = run(directory, files, "--tree", "--output", "spans.jsonl", *arguments)
    assert done.returncode == 0, done.stderr
    spans = [
        span
        for line in (directory / "spans.jsonl").read_text().splitlines()
        for resource in json.loads(line).get("resourceSpans", ())
        for scope in resource["scopeSpans"]
        for span in scope["spans"]
    ]
    messages = re.findall("^zerostate: (.*)", done.stderr, re.MULTILINE)
    return messages, sorted(spans, key=lambda span: int(span["startTimeUnixNano"]))


def roots(spans):
    return [span for span in spans if not span.get("parentSpanId")]


def is_long_running(span):
    return "zerostate.long_running" in json.dumps(span)


@pytest.mark.parametrize(
    ("files", "arguments", "name"),
    [
        (
            {"shop/tasks.py": TASKS, "job.py": f"from shop.tasks import *{LOOP}"},
            ["shop.tasks:charge", "job.py"],
            "shop.tasks.charge",
        ),
        (
            {"shop/tasks.py": TASKS + LOOP, "job.py": "import shop.tasks"},
            ["./shop/tasks.py:charge", "job.py"],
            "shop.tasks.charge",
        ),
        ({"job.py": TASKS + LOOP}, ["job:charge", "job.py"], "job.charge"),
        ({"job.py": TASKS + LOOP}, ["__main__:charge", "job.py"], "job.charge"),
        ({"job.py": TASKS + LOOP}, ["__main__:charge", "-m", "job"], "job.charge"),
    ],
    ids=["module", "during-import", "script", "main", "main-module"],
)
def test_each_call_of_a_registered_function_is_a_trace(
    files, arguments, name, tmp_path
):
    messages, spans = record(tmp_path, files, "--job", *arguments)

    process, succeeded, failed = roots(spans)
    assert not messages
    assert is_long_running(process)
    assert succeeded["name"] == failed["name"] == name
    assert [span.get("status", {}).get("code") for span in (succeeded, failed)] == [
        None,
        2,
    ]
    queries = [span["parentSpanId"] for span in spans if span["name"] == "SELECT"]
    assert queries == [succeeded["spanId"], failed["spanId"]]


def test_methods_generators_coroutines_and_nested_functions_can_be_jobs(tmp_path):
    source = """
import asyncio, sqlite3, sys
from opentelemetry import trace
query = lambda: sqlite3.connect(":memory:").execute("SELECT 1").fetchall()
class Spider:
    @staticmethod
    def parse():
        yield query()
        yield query()
async def stream():
    yield query()
async def main():
    async def handle():
        async for _ in stream():
            pass
    await handle()
assert sys.gettrace() is None
for _ in Spider.parse():
    assert not trace.get_current_span().is_recording()
asyncio.run(main())
"""
    options = [f"--job=job:{name}" for name in ("parse", "main.handle", "stream")]
    messages, spans = record(tmp_path, {"job.py": source}, *options, "job.py")

    _, parse, handle, stream = roots(spans)
    assert not messages
    assert [parse["name"], handle["name"]] == ["job.Spider.parse", "job.main.handle"]
    assert [link["spanId"] for link in stream["links"]] == [handle["spanId"]]
    queries = [span["parentSpanId"] for span in spans if span["name"] == "SELECT"]
    assert queries == [parse["spanId"], parse["spanId"], stream["spanId"]]


def test_function_of_the_script_is_a_job_in_a_spawned_process(tmp_path):
    source = """
import multiprocessing
def resize(size):
    return size
if __name__ == "__main__":
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        assert pool.map(resize, [1, 2]) == [1, 2]
        pool.close(), pool.join()
"""
    _, spans = record(tmp_path, {"job.py": source}, "--job=job:resize", "job.py")

    assert [span["name"] for span in roots(spans)] == ["job.py", *["job.resize"] * 2]


def test_job_leaves_the_traceback_and_the_cached_bytecode_unchanged(tmp_path):
    files = {"tasks.py": TASKS, "job.py": "import tasks\ntasks.REGISTERED[0](0)"}
    traced = run(tmp_path, files, "--tree", "--job=tasks:charge", "job.py")
    plain = run(tmp_path, {}, "--tree", "job.py")

    assert (
        traced.stderr.partition("\nTrace ")[0] == plain.stderr.partition("\nTrace ")[0]
    )
    assert "tasks.charge" in traced.stderr
    assert "tasks.charge" not in plain.stderr


def test_end_of_a_module_name_matches_only_modules_of_the_application(tmp_path):
    files = {
        "users/tasks.py": "",
        "shop/tasks.py": "def send(): pass",
        "shop/worker/__init__.py": "def handle(): pass",
        "job.py": """
import users.tasks, shop.tasks, shop.worker, wsgiref.headers
shop.tasks.send(), shop.worker.handle(), wsgiref.headers.Headers().keys()
""",
    }
    options = [f"--job={n}" for n in ("tasks:send", "worker:handle", "headers:keys")]
    messages, spans = record(tmp_path, files, *options, "job.py")

    assert [span["name"] for span in spans[1:]] == [
        "shop.tasks.send",
        "shop.worker.handle",
    ]
    assert [message.split()[1] for message in messages] == ["headers:keys"]


def test_script_that_removes_the_trace_function_is_reported(tmp_path):
    source = "import sys\nsys.settrace(None)\ndef handle(): pass"
    messages, _ = record(tmp_path, {"job.py": source}, "--job=job:handle", "job.py")

    assert messages == ["--job is ignored: the script has replaced the trace function"]


def test_http_request_within_a_script_stays_in_its_trace(tmp_path):
    source = """
from opentelemetry import trace
method = {"http.request.method": "GET"}
trace.get_tracer("web").start_span("GET", kind=trace.SpanKind.SERVER, attributes=method).end()
"""
    assert run(tmp_path, {"job.py": source}).stderr.count("\nTrace ") == 1


def test_name_that_matches_no_function_is_reported(tmp_path):
    files = {"tasks.py": TASKS, "job.py": "from tasks import charge"}
    names = ("tasks:chrage", "job:charge", "taks:charge", "os:getenv")
    messages, _ = record(tmp_path, files, *(f"--job={n}" for n in names), "job.py")

    reasons = dict(
        each.removeprefix("--job ").split(" is ignored: ") for each in messages
    )
    assert reasons["tasks:chrage"].endswith("it defines charge")
    assert reasons["job:charge"].endswith("the module that defines it")
    assert reasons["taks:charge"] == "no Python module taks has been imported"
    assert reasons["os:getenv"] == "os is loaded before the program starts"


@pytest.mark.parametrize("name", ["tasks.charge", "tasks:", ":charge", "a/b:charge"])
def test_name_without_a_module_and_a_function_is_rejected(name, tmp_path):
    done = run(tmp_path, {"job.py": "print('ran')"}, "--tree", "--job", name, "job.py")

    assert (done.returncode, done.stdout) == (2, "")
    assert "is not of the form MODULE:FUNCTION" in done.stderr


STOPPED = {
    "interrupt": """
assert signal.getsignal(signal.SIGINT) is signal.default_int_handler
try:
    signal.raise_signal(signal.SIGINT)
except KeyboardInterrupt as error:
    assert error.__traceback__.tb_next is None
assert signal.signal(signal.SIGINT, print) is signal.default_int_handler
""",
    "handler": """
assert signal.signal(signal.SIGTERM, print) is signal.SIG_DFL
assert signal.getsignal(signal.SIGTERM) is print
signal.raise_signal(signal.SIGTERM)
""",
}


@needs_signals
@pytest.mark.parametrize("ending", [*STOPPED, "complete"])
def test_script_that_handles_a_stop_signal_is_no_successful_job(ending, tmp_path):
    source = f"{NO_WAIT}import signal\n{STOPPED.get(ending, '')}"
    done = run(tmp_path, {"job.py": source})
    _, [root] = record(tmp_path, {}, "job.py")

    is_stopped = ending in STOPPED
    assert done.returncode == 0, done.stderr
    assert done.stderr.count(MESSAGE) == is_stopped
    assert ("--job MODULE:FUNCTION" in done.stderr) == is_stopped
    assert is_long_running(root) == is_stopped


@needs_signals
@pytest.mark.parametrize("kind", ["SERVER", "CONSUMER"])
def test_program_whose_library_traces_its_work_is_not_reported(kind, tmp_path):
    source = f"""{NO_WAIT}
import signal
from opentelemetry import trace
for _ in range(2):
    with trace.get_tracer("rpc").start_as_current_span("call", kind=trace.SpanKind.{kind}):
        pass
{STOPPED["handler"]}
"""
    done = run(tmp_path, {"job.py": source})

    assert done.returncode == 0, done.stderr
    assert MESSAGE not in done.stderr
    assert done.stderr.count("\nTrace ") == (3 if kind == "SERVER" else 1)


@needs_signals
@pytest.mark.parametrize(
    "setup",
    [
        "import opentelemetry.sdk.trace as sdk; sdk.TracerProvider()",
        "import zerostate; zerostate.init_tracer(zerostate.TelemetryConfig())",
    ],
    ids=["sdk", "library"],
)
def test_program_with_its_own_provider_is_not_reported(setup, tmp_path):
    source = f"{NO_WAIT}import signal\n{setup}{STOPPED['handler']}"
    done = run(tmp_path, {"job.py": source})

    assert done.returncode == 0, done.stderr
    assert MESSAGE not in done.stderr


@pytest.mark.parametrize(
    ("sampler", "suggestions"),
    [
        ("always_on", ["--job job:refresh --job job:purge"]),
        ("always_off", []),
    ],
    ids=["untraced", "sampled-out"],
)
def test_running_server_reports_its_repeated_function_once(
    sampler, suggestions, tmp_path
):
    source = """
import queue
from opentelemetry import trace
from zerostate.telemetry.profiling import repeated_calls
from zerostate.telemetry.program import untraced_work
sampled, add = queue.SimpleQueue(), repeated_calls.RepeatedCalls.add
def _add_and_notify(*arguments):
    add(*arguments)
    sampled.put(None)
repeated_calls.RepeatedCalls.add = _add_and_notify
untraced_work.LONG_RUN_S = untraced_work.INTERVAL_S
def refresh():
    sampled.get(), sampled.get()
def purge(): pass
def start():
    trace.get_tracer("web").start_span("request").end()
def main():
    for job in refresh, refresh:
        job()
    sampled.get()
start()
main()
"""
    arguments = ["--tree", "--no-root-span", "job.py"]
    done = run(tmp_path, {"job.py": source}, *arguments, OTEL_TRACES_SAMPLER=sampler)

    assert done.returncode == 0, done.stderr
    assert (
        re.findall("outside any request or job; .*, add (.*)", done.stderr)
        == suggestions
    )


def test_function_that_follows_a_slow_start_is_named_too(tmp_path):
    source = """
import queue
from zerostate.telemetry.profiling import repeated_calls
from zerostate.telemetry.program import untraced_work
sampled, add = queue.SimpleQueue(), repeated_calls.RepeatedCalls.add
def _add_and_notify(*arguments):
    add(*arguments)
    sampled.put(None)
repeated_calls.RepeatedCalls.add = _add_and_notify
untraced_work.LONG_RUN_S = untraced_work.INTERVAL_S
def _load():
    sampled.get(timeout=30), sampled.get(timeout=30)
def _predict():
    sampled.get(timeout=30), sampled.get(timeout=30)
for step in _load, _load, _predict, _predict:
    step()
sampled.get(timeout=30)
"""
    done = run(tmp_path, {"job.py": source}, "--tree", "--no-root-span", "job.py")

    assert done.returncode == 0, done.stderr
    assert re.findall(", add (.*)", done.stderr) == [
        "--job job:_load",
        "--job job:_predict",
    ]


@pytest.mark.parametrize(
    ("directory", "polls", "is_reported"),
    [
        ("site-packages", True, True),
        ("site-packages", False, False),
        ("src", True, False),
    ],
    ids=["worker", "no-calls", "own-handler"],
)
def test_short_run_of_an_unknown_worker_is_reported(
    directory, polls, is_reported, tmp_path
):
    library = f"""
import signal, sqlite3
def work():
    signal.signal(signal.SIGTERM, print)
    {polls} and sqlite3.connect(":memory:").execute("SELECT 'job'")
"""
    source = (
        f"import sys; sys.path.append('./{directory}'); import hopper; hopper.work()"
    )
    done = run(tmp_path, {"job.py": source, f"{directory}/hopper.py": library})

    assert done.returncode == 0, done.stderr
    assert ("zerostate: hopper handles SIGTERM" in done.stderr) == is_reported


def test_exception_that_a_worker_logs_after_its_job_belongs_to_that_job(tmp_path):
    source = """
import asyncio, gc, logging, weakref
class Order: pass
orders = weakref.WeakSet()
def charge():
    orders.add(order := Order())
    raise KeyError("card")
async def handle():
    charge()
async def main():
    try:
        await asyncio.create_task(handle())
    except KeyError:
        logging.exception("in the job")
    try:
        charge()
    except KeyError:
        logging.exception("outside")
asyncio.run(main())
gc.collect()
assert not orders
"""
    with Receiver() as receiver:
        endpoint = f"--endpoint=http://127.0.0.1:{receiver.port}"
        done = run(tmp_path, {"job.py": source}, endpoint, "--job=job:handle", "job.py")

    assert done.returncode == 0, done.stderr
    [job] = [span for _, span in received_spans(receiver) if span.name == "job.handle"]
    assert [record.span_id for record in received_logs(receiver)] == [job.span_id, b""]
    assert "job_functions" not in str(job)
