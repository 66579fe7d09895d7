"""Each queue library's real worker, with and without tracing on either side."""

import shutil
import subprocess
import tempfile
from collections import Counter
from pathlib import Path

import pytest

from interop.run.environments import ZEROSTATE, install, received_spans, run_in
from kit.export.receiver import Receiver, Reply
from kit.processes.requirements import cannot_run

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]

TASKS = """
import os, signal, redis
from opentelemetry import trace
SOCKET = os.environ["SOCKET"]
URL = "unix://" + SOCKET
{set_up}
def charge(amount):
    trace.get_tracer("shop").start_span("step").end()
    redis.from_url(URL).rpush("charged", amount)
    if amount == 9:
        os.kill(os.getpid(), signal.SIGKILL)
    if amount == 8:
        raise PermissionError("declined")
    if not amount:
        os.kill(int(os.environ["WORKER_PID"]), signal.{stop})
        raise KeyError("card")
"""

SETTINGS = """
import os, huey
URL = "unix://" + os.environ["SOCKET"]
SECRET_KEY = "test"
INSTALLED_APPS = ["django_tasks", "django_tasks_db", "django_rq", "huey.contrib.djhuey"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}}
RQ_QUEUES = {"default": {"URL": URL}}
HUEY = huey.RedisHuey(url=URL)
TASKS = {
    "default": {"BACKEND": "django_tasks_db.DatabaseBackend"},
    "rq": {"BACKEND": "django_tasks_rq.RQBackend"},
    "huey": {"BACKEND": "huey.contrib.djhuey.tasks_backend.HueyBackend"},
}
"""

CELERY = """
import celery
app = celery.Celery("tasks", broker="redis+socket://" + SOCKET)
@app.task(throws=(PermissionError,))"""
CELERY_WORKER = "celery -A tasks worker -c 1 --without-mingle"
DJANGO = """
import django, django_tasks
django.setup()
@django_tasks.task(backend="{}")"""
DRAMATIQ = """
import dramatiq.brokers.redis
dramatiq.set_broker(dramatiq.brokers.redis.RedisBroker(url=URL))
@dramatiq.actor(max_retries=0, throws=PermissionError)"""
HUEY = """
import huey.serializer
signed = huey.serializer.SignedSerializer(secret="test", compression=True)
queue = huey.RedisHuey(url=URL, serializer=signed)
@queue.task()"""
RQ = "import rq\nqueue = rq.Queue(connection=redis.from_url(URL))"

# The set-up, the call that sends a job, and the worker's command.
QUEUES = {
    "celery": (CELERY, "charge.delay(n)", CELERY_WORKER),
    "celery-eventlet": (CELERY, "charge.delay(n)", f"{CELERY_WORKER} -P eventlet"),
    "celery-gevent": (CELERY, "charge.delay(n)", f"{CELERY_WORKER} -P gevent"),
    "django-db": (
        DJANGO.format("default"),
        "charge.enqueue(n)",
        "django-admin db_worker",
    ),
    "django-huey": (
        DJANGO.format("huey"),
        "charge.enqueue(n)",
        "django-admin run_huey",
    ),
    "django-rq": (
        DJANGO.format("rq"),
        "charge.enqueue(n)",
        "django-admin rqworker --job-class django_tasks_rq.Job",
    ),
    "dramatiq": (DRAMATIQ, "charge.send(n)", "dramatiq tasks -p 1 -t 1"),
    "huey": (HUEY, "charge(n)", "huey_consumer tasks.queue"),
    "rq": (RQ, "queue.enqueue(charge, n)", "rq worker --url unix://$SOCKET"),
}


@pytest.fixture
def redis_socket():
    if not (program := shutil.which("redis-server")):
        cannot_run("redis", "Redis is not installed (apt-get install redis-server)")
    # The paths of pytest's directories are too long for a socket.
    with tempfile.TemporaryDirectory() as folder:
        path = str(Path(folder, "socket"))
        command = [program, "--port", "0", "--save", "", "--unixsocket", path]
        with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE) as server:
            try:
                assert any(b"ready to accept" in line.lower() for line in server.stdout)
                yield path
            finally:
                server.kill()


@pytest.fixture(params=QUEUES)
def run_jobs(request, redis_socket, tmp_path):
    """Return a function that sends three jobs, of which the first is not traced."""
    environment = install("workers")
    set_up, send, worker = QUEUES[request.param]
    stop = "SIGINT" if "huey" in request.param else "SIGTERM"
    (tmp_path / "tasks.py").write_text(TASKS.format(set_up=set_up, stop=stop))
    (tmp_path / "settings.py").write_text(SETTINGS)
    (tmp_path / "send.py").write_text(
        f"import sys\nfrom tasks import *\nfor n in map(int, sys.argv[1:]): {send}"
    )
    # Dramatiq may reorder the messages that it has prefetched.
    variables = {"SOCKET": redis_socket, "dramatiq_queue_prefetch": "1"}
    if "django" in request.param:
        variables["DJANGO_SETTINGS_MODULE"] = "settings"
        worker += " --pythonpath ."

    def run(*, is_worker_traced, second_amount=1):
        traced = f"'{ZEROSTATE}' run"
        commands = [
            "python send.py 2",
            f"{traced} send.py {second_amount} 0",
            f"WORKER_PID=$$ exec {traced if is_worker_traced else ''} {worker}",
            "python -c \"import redis; print(redis.from_url('unix://$SOCKET').llen('charged'))\"",
        ]
        if request.param == "django-db":
            commands.insert(0, "python -m django migrate django_tasks_database")
        with Receiver() as receiver:
            for command in commands:
                words = ["sh", "-c", command]
                done = run_in(environment, tmp_path, words, receiver, **variables)
                assert done.returncode == 0, done.stderr
                assert "a call of" not in done.stderr
        assert done.stdout == "3\n"
        spans = [span for _, span in received_spans(receiver)]
        return sorted(spans, key=lambda span: span.start_time_unix_nano)

    return run


def test_each_job_is_a_trace_that_links_to_its_sender(run_jobs):
    spans = run_jobs(is_worker_traced=True)

    senders = [span for span in spans if span.kind == span.SPAN_KIND_PRODUCER]
    jobs = [span for span in spans if span.kind == span.SPAN_KIND_CONSUMER]
    steps = [span for span in spans if span.name == "step"]
    assert [step.parent_span_id for step in steps] == [job.span_id for job in jobs]
    assert all(job.name.endswith("charge") and not job.parent_span_id for job in jobs)
    failed = [job.status.code == job.status.STATUS_CODE_ERROR for job in jobs]
    assert failed == [False, False, True]
    assert "in charge" in str([e for e in jobs[-1].events if e.name == "exception"])
    assert not jobs[0].links
    for sender, job in zip(senders, jobs[1:], strict=True):
        assert [link.span_id for link in job.links] == [sender.span_id]
        wait_s = (job.start_time_unix_nano - sender.start_time_unix_nano) / 1e9
        values = {pair.key: pair.value.double_value for pair in job.attributes}
        assert values["zerostate.queue.wait_s"] == pytest.approx(wait_s, rel=0.5)
    for span in spans:
        if span.name in {"django-admin", "huey_consumer"}:
            assert span.end_time_unix_nano < jobs[0].start_time_unix_nano
            assert "zerostate.long_running" in {pair.key for pair in span.attributes}


@pytest.mark.parametrize("run_jobs", ["celery", "rq"], indirect=True)
def test_job_whose_process_is_killed_is_a_failed_trace(run_jobs):
    spans = run_jobs(is_worker_traced=True, second_amount=9)

    sender = next(span for span in spans if span.kind == span.SPAN_KIND_PRODUCER)
    killed, last = [span for span in spans if span.links]
    assert killed.links[0].span_id == sender.span_id
    assert (killed.name, killed.kind) == (last.name, last.kind)
    assert killed.status.code == killed.status.STATUS_CODE_ERROR
    assert "signal 9" in str(killed.events)


@pytest.mark.parametrize("run_jobs", ["celery", "dramatiq"], indirect=True)
def test_expected_exception_does_not_fail_its_job(run_jobs):
    spans = run_jobs(is_worker_traced=True, second_amount=8)

    statuses = [span.status for span in spans if span.links]
    assert [each.code == each.STATUS_CODE_ERROR for each in statuses] == [False, True]


def test_untraced_worker_runs_the_jobs_of_a_traced_sender(run_jobs):
    spans = run_jobs(is_worker_traced=False)

    assert sum(span.kind == span.SPAN_KIND_PRODUCER for span in spans) == 2


RETRIED_TASKS = """
import os, signal, threading, celery
app = celery.Celery("retried", broker="redis+socket://" + os.environ["SOCKET"])

@app.task(bind=True, autoretry_for=(Exception,), default_retry_delay=0,
          throws=(PermissionError,))
def charge(self):
    attempt = self.request.retries
    if attempt == 0:
        raise KeyError("card")
    if attempt == 1:
        raise LookupError(threading.Lock())  # cannot be pickled
    if attempt == 2:
        raise PermissionError("declined")
    if attempt == 3:
        raise self.retry(max_retries=9)
    os.kill(os.getppid(), signal.SIGTERM)

charge.max_retries = 9
charge.delay()
"""


def test_celery_attempt_that_is_retried_fails_with_its_exception(
    redis_socket, tmp_path
):
    (tmp_path / "tasks.py").write_text(RETRIED_TASKS)
    command = [ZEROSTATE, "run", *CELERY_WORKER.split()]
    with Receiver() as receiver:
        done = run_in(
            install("workers"), tmp_path, command, receiver, SOCKET=redis_socket
        )

    assert done.returncode == 0, done.stderr
    attempts = [span for _, span in received_spans(receiver) if span.links]
    attempts.sort(key=lambda span: span.start_time_unix_nano)
    failed = [span.status.code == span.status.STATUS_CODE_ERROR for span in attempts]
    assert failed == [True, True, False, False, False]
    for span, name in zip(attempts, ["KeyError", "LookupError"], strict=False):
        [event] = [event for event in span.events if event.name == "exception"]
        values = {pair.key: pair.value.string_value for pair in event.attributes}
        assert values["exception.type"] == name
        assert "in charge" in values["exception.stacktrace"]


# The first attempt ends only after the second has started, and before it.
OVERLAPPING_TASKS = """
import os, signal, threading, celery
app = celery.Celery("overlapping", broker="redis+socket://" + os.environ["SOCKET"])
has_started, has_ended = threading.Event(), threading.Event()

@app.task(bind=True)
def charge(self):
    if self.request.retries == 0:
        retry = self.retry(exc=KeyError("card"), countdown=0, throw=False)
        has_started.wait()
        raise retry
    has_started.set()
    has_ended.wait()
    os.kill(os.getpid(), signal.SIGTERM)

celery.signals.task_postrun.connect(lambda **_: has_ended.set(), weak=False)
charge.delay()
"""


@pytest.mark.parametrize("pool", ["threads", "gevent", "eventlet"])
def test_celery_attempts_that_overlap_keep_their_own_spans(
    pool, redis_socket, tmp_path
):
    (tmp_path / "tasks.py").write_text(OVERLAPPING_TASKS)
    command = [ZEROSTATE, "run", *CELERY_WORKER.split(), "-c", "2", "-P", pool]
    with Receiver() as receiver:
        done = run_in(
            install("workers"), tmp_path, command, receiver, SOCKET=redis_socket
        )

    assert "Failed to detach" not in done.stderr
    attempts = [span for _, span in received_spans(receiver) if span.links]
    attempts.sort(key=lambda span: span.start_time_unix_nano)
    states = [
        pair.value.string_value
        for span in attempts
        for pair in span.attributes
        if pair.key == "celery.state"
    ]
    assert states == ["RETRY", "SUCCESS"]
    assert [span.status.message for span in attempts] == ["KeyError", ""]


FORKING_WORKER = """
import os, redis, rq
queue = rq.Queue(connection=redis.from_url("unix://" + os.environ["SOCKET"]))
for _ in range(4):
    queue.enqueue(os.getpid)
rq.Worker([queue], connection=queue.connection).work(burst=True)
"""


def test_only_the_first_rq_job_retries_a_failing_receiver(redis_socket, tmp_path):
    (tmp_path / "worker.py").write_text(FORKING_WORKER)
    command = [ZEROSTATE, "run", "worker.py"]
    with Receiver(*[Reply(503)] * 200) as receiver:
        run_in(
            install("workers"),
            tmp_path,
            command,
            receiver,
            SOCKET=redis_socket,
            OTEL_BSP_SCHEDULE_DELAY="3600000",
            OTEL_PYTHON_DISABLED_INSTRUMENTATIONS="redis",
        )

    jobs = [span for _, span in received_spans(receiver) if span.links]
    first, *others = Counter(span.span_id for span in jobs).values()
    # One attempt may precede the exit, which then makes another without a backoff.
    assert first >= 3
    assert [attempts <= 2 for attempts in others] == [True] * 3


IDLE_WORKER = """
import fractions, os, signal, redis, rq

class Connection(redis.UnixDomainSocketConnection):
    def send_command(self, command, *arguments, **options):
        if command in ("BLPOP", "BLMOVE") and not queue.count:
            signal.raise_signal(signal.SIGTERM)
        super().send_command(command, *arguments, **options)

pool = redis.ConnectionPool(Connection, path=os.environ["SOCKET"])
queue = rq.Queue(connection=redis.Redis(connection_pool=pool))
queue.enqueue(fractions.Fraction.from_float, 0.5)
rq.Worker([queue], connection=queue.connection).work()
"""


def test_rq_names_a_method_and_stops_without_an_error(redis_socket, tmp_path):
    (tmp_path / "worker.py").write_text(IDLE_WORKER)
    command = [ZEROSTATE, "run", "worker.py"]
    with Receiver() as receiver:
        done = run_in(
            install("workers"), tmp_path, command, receiver, SOCKET=redis_socket
        )

    assert done.returncode == 0, done.stderr
    spans = [span for _, span in received_spans(receiver)]
    assert "process fractions.Fraction.from_float" in {span.name for span in spans}
    [interrupted] = [span for span in spans if "StopRequested" in str(span.events)]
    assert interrupted.status.code != interrupted.status.STATUS_CODE_ERROR
