"""Adapters between queue libraries and `job_spans`.

Each stores a job's headers where a worker that is not traced ignores them.

RQ's are in a field of the job's Redis hash, Dramatiq's in the message's options, and
those of ``django-tasks-db`` in the column ``args_kwargs``. Huey's follow the pickled
message; with another format, its jobs have no link or wait.
"""

# ruff: noqa: ANN401, SLF001  # the libraries are optional, and have no public hooks

import functools
import json
import logging
import os
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from datetime import UTC, datetime
from importlib import import_module
from typing import Any, Final

from opentelemetry import trace

from zerostate.telemetry.program import instrumentations, job_spans
from zerostate.telemetry.program.celery_app import on_celery_app
from zerostate.telemetry.program.celery_attempts import separate_attempts
from zerostate.telemetry.program.child_jobs import ChildJobs
from zerostate.telemetry.program.job_spans import (
    Headers,
    Job,
    killed,
    processing,
    record_failure,
    sending,
)
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.private_patches import PATCHES, patch_when_imported

_WORKER_LOOPS: Final = (
    ("celery.beat", "Service", "start"),
    ("celery.worker.worker", "WorkController", "start"),
    ("django_tasks_db.management.commands.db_worker", "Command", "handle"),
    ("dramatiq.worker", "Worker", "start"),
    ("huey.consumer", "Consumer", "start"),
    ("remoulade.worker", "Worker", "start"),
    ("rq.cron", "CronScheduler", "start"),
    ("rq.worker", "Worker", "work"),
    ("rq.worker_pool", "WorkerPool", "start"),
    ("rq_scheduler.scheduler", "Scheduler", "run"),
)
"""The module, class and method with which a program starts to poll."""

_OTHER_INSTRUMENTATIONS: Final = {
    "dramatiq": "opentelemetry_instrumentor_dramatiq",
    "rq": "opentelemetry_instrumentation_rq",
}
"""Packages that a program may apply itself. They have no entry point to activate."""

_KEY: Final = "zerostate_headers"
_RQ_FUNCTION: Final = "zerostate_function"
"""The header that names a job for the main process, which must not load its arguments."""

_HUEY_MARKER: Final = f"\n{_KEY}=".encode()
_HUEY_HEADERS: Final = ContextVar[Headers | None](_KEY, default=None)
"""The headers of the task that is being serialised or deserialised."""


def trace_job_queues(on_worker_start: Callable[[], None]) -> None:
    """Adapt each library when it is imported, unless its instrumentation is disabled."""

    def adapt_loop(class_name: str, method: str, module: Any) -> None:
        owner = _definer(getattr(module, class_name), method)
        _hook(owner, method, lambda *_, **__: on_worker_start())

    for module, class_name, method in _WORKER_LOOPS:
        when_imported(module, functools.partial(adapt_loop, class_name, method))
    instrumentations.AUTOMATIC.add(job_spans.SCOPE)
    disabled = instrumentations.disabled_instrumentations()
    for module, adapt in (
        ("celery", lambda _: on_celery_app(_adapt_celery)),
        ("django_tasks_db.models", _adapt_django_model),
        ("django_tasks_db.management.commands.db_worker", _adapt_django_worker),
        ("dramatiq", _adapt_dramatiq),
        ("huey", _adapt_huey),
        ("rq", _adapt_rq),
    ):
        if disabled.isdisjoint({"*", module.partition(".")[0]}):
            register = patch_when_imported if module in PATCHES else when_imported
            register(module, adapt)


def _definer(kind: type, method: str) -> type:
    return next(each for each in kind.__mro__ if method in vars(each))


def _hook(owner: type, method: str, hook: Callable[..., Any]) -> None:
    """Call `hook` with the arguments of a method, which runs in the context that it returns."""
    original = getattr(owner, method)

    @functools.wraps(original)
    def hooked(*args: Any, **kwargs: Any) -> Any:
        with ExitStack() as stack:
            try:
                if manager := hook(*args, **kwargs):
                    stack.enter_context(manager)
            except Exception as error:  # noqa: BLE001  # with another version of the library, the job must still run
                _warn_once(original.__qualname__, type(error).__name__)
            with HIDDEN_FRAME:
                return original(*args, **kwargs)

    setattr(owner, method, hooked)


@functools.cache
def _warn_once(method: str, error_type: str) -> None:
    logging.getLogger("zerostate.run").warning(
        "a call of %s is not traced: %s", method, error_type
    )


def _is_ours(system: str) -> bool:
    return _OTHER_INSTRUMENTATIONS[system] not in sys.modules


def _headers(job: object) -> Headers:
    headers: Headers = vars(job).setdefault(_KEY, {})
    return headers


def _decode(encoded: bytes) -> Headers:
    with suppress(TypeError, ValueError):
        return dict(json.loads(encoded))
    return {}


def _adapt_celery() -> None:
    """Complete the spans of OpenTelemetry's instrumentation."""
    children = ChildJobs()

    def stamp(headers: Any = None, **_: Any) -> None:
        if headers is not None:
            headers[job_spans.QUEUED_AT] = str(time.time())

    def measure(task: Any, **_: Any) -> None:
        # An eager task runs inside another, whose slot it must not take.
        if not task.request.is_eager:
            children.start(task.request.id, trace.get_current_span())
        eta = task.request.eta
        due_unix_s = datetime.fromisoformat(str(eta)).timestamp() if eta else 0
        job_spans.record_wait(vars(task.request), due_unix_s)

    def excuse(sender: Any, exception: Any, **_: Any) -> None:
        # The instrumentation compares `throws` with a wrapper of the exception.
        if isinstance(exception, tuple(sender.throws)) and not _is_killed(exception):
            trace.get_current_span().set_status(trace.StatusCode.OK)

    # Its receivers are then connected already, so the task's span precedes `measure`.
    if instrumentations.is_automatic("opentelemetry.instrumentation.celery"):
        signals = import_module("celery.signals")
        signals.before_task_publish.connect(stamp, weak=False)
        signals.task_prerun.connect(measure, weak=False)
        signals.task_failure.connect(excuse, weak=False)
        signals.task_retry.connect(_fail_celery_attempt, weak=False)
        adapt_request = functools.partial(_adapt_celery_request, children)
        when_imported("celery.worker.request", adapt_request)
        separate_attempts()


def _fail_celery_attempt(sender: Any, reason: Any, **_: Any) -> None:
    # The instrumentation records only the text of the reason.
    if getattr(reason, "exc", None) is None:
        return  # the task has merely postponed itself
    error, handled = reason.exc, reason.__context__
    if import_module("kombu.utils.encoding").safe_repr(handled) == reason.excs:
        error = handled  # Celery replaces an exception that cannot be pickled
    if not isinstance(error, tuple(sender.throws)):
        record_failure(error)


def _is_killed(error: object) -> bool:
    errors = import_module("celery.exceptions")
    return isinstance(error, (errors.WorkerLostError, errors.TimeLimitExceeded))


def _adapt_celery_request(children: ChildJobs, module: Any) -> None:
    def fail(
        request: Any, exc_info: Any, *_: Any, return_ok: bool = False, **__: Any
    ) -> object:
        error = getattr(exc_info.exception, "exc", exc_info.exception)
        # With `return_ok`, the child has reported the error, and has its own span.
        if return_ok or not _is_killed(error):
            return None
        queue = request.delivery_info.get("routing_key") or ""
        job = Job("celery", queue, request.task.name, request.id, request.request_dict)
        started_unix_s = request.time_start or time.time()
        return killed(children, job, f"run/{job.name}", started_unix_s, error)

    _hook(module.Request, "on_failure", fail)


def _adapt_rq(rq: Any) -> None:
    """Store the headers in the job's Redis hash, because ``meta`` is the program's."""
    to_dict = rq.job.Job.to_dict

    @functools.wraps(to_dict)
    def store(job: Any, *args: Any, **kwargs: Any) -> Any:
        with HIDDEN_FRAME:
            fields = to_dict(job, *args, **kwargs)
        return fields | {_KEY: json.dumps(_headers(job))} if _headers(job) else fields

    def restore(job: Any, raw_data: Any) -> None:
        _headers(job).update(_decode(raw_data.get(_KEY.encode(), b"")))

    def send(queue: Any, job: Any, *_: Any, **__: Any) -> object:
        # A scheduler must not load the job's arguments, as reading its name would.
        name = "" if _headers(job) else _rq_name(job)
        if name and _is_ours("rq"):
            _headers(job)[_RQ_FUNCTION] = name
        described = Job("rq", queue.name, name, job.id, _headers(job))
        return _is_ours("rq") and sending(described)

    rq.job.Job.to_dict = store
    _hook(rq.job.Job, "restore", restore)
    for method in ("enqueue_job", "schedule_job", "_enqueue_job"):
        _hook(rq.Queue, method, send)
    _adapt_rq_worker(rq)


def _adapt_rq_worker(rq: Any) -> None:
    children = ChildJobs()

    @contextmanager
    def processing_in_child(job: Job) -> Iterator[None]:
        with processing(job):
            children.start(job.id, trace.get_current_span())
            yield

    def process(_worker: Any, job: Any, *_: Any, **__: Any) -> object:
        name = "(unreadable job)"
        with suppress(rq.exceptions.DeserializationError):
            name = _rq_name(job)
        described = Job("rq", job.origin, name, job.id, _headers(job))
        return _is_ours("rq") and processing_in_child(described)

    def fail(_worker: Any, _job: Any, *exc_info: Any) -> None:
        record_failure(exc_info[1] if _is_ours("rq") else None)

    def lose(_worker: Any, job: Any, _pid: Any, status: int | None, *_: Any) -> object:
        name = _headers(job).get(_RQ_FUNCTION, "(unknown job)")
        described = Job("rq", job.origin, name, job.id, _headers(job))
        started_unix_s = job.started_at.replace(tzinfo=UTC).timestamp()
        error = ChildProcessError(f"the job's process {_describe_exit(status)}")
        return _is_ours("rq") and killed(
            children, described, f"process {name}", started_unix_s, error
        )

    def stop(worker: Any) -> None:
        # The signal handler of an idle worker interrupts its poll with an exception.
        span = trace.get_current_span()
        is_call = getattr(span, "kind", None) is trace.SpanKind.CLIENT
        if is_call and worker.get_state() != "busy":
            span.set_status(trace.StatusCode.OK)

    _hook(_definer(rq.Worker, "perform_job"), "perform_job", process)
    _hook(_definer(rq.Worker, "handle_exception"), "handle_exception", fail)
    for method, hook in (("handle_work_horse_killed", lose), ("_shutdown", stop)):
        if hasattr(rq.Worker, method):
            _hook(_definer(rq.Worker, method), method, hook)


def _rq_name(job: Any) -> str:
    """Return the name of a job's function. RQ omits the class of a method."""
    if (instance := job.instance) is None:
        return str(job.func_name)
    owner = instance if isinstance(instance, type) else type(instance)
    return f"{owner.__module__}.{owner.__qualname__}.{job.func_name}"


def _describe_exit(wait_status: int | None) -> str:
    if wait_status is None:
        return "was killed after its timeout"
    code = os.waitstatus_to_exitcode(wait_status)
    return f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"


def _adapt_dramatiq(dramatiq: Any) -> None:
    """Store the headers in the message's options."""

    def describe(message: Any) -> Job:
        headers = message.options.setdefault(_KEY, {})
        queue, name = message.queue_name, message.actor_name
        return Job("dramatiq", queue, name, message.message_id, headers)

    def send(_broker: Any, message: Any, **_: Any) -> object:
        return _is_ours("dramatiq") and sending(describe(message))

    def process(_thread: Any, message: Any) -> object:
        return _is_ours("dramatiq") and processing(describe(message))

    def fail(
        broker: Any, _signal: str, *args: Any, exception: Any = None, **_: Any
    ) -> None:
        if exception is not None and _is_ours("dramatiq"):
            message = args[0]
            actor = broker.actors.get(message.actor_name)
            options = getattr(actor, "options", {}) | message.options
            postponed = dramatiq.Retry, dramatiq.RateLimitExceeded
            if not isinstance(exception, (postponed, options.get("throws") or ())):
                record_failure(exception)

    # Each broker class, including those of other packages, has its own `enqueue`.
    adapt_broker = functools.cache(lambda kind: _hook(kind, "enqueue", send))
    _hook(
        dramatiq.Broker, "__init__", lambda self, *_, **__: adapt_broker(self.__class__)
    )
    _hook(dramatiq.Broker, "emit_after", fail)
    worker = dramatiq.worker
    thread = getattr(worker, "WorkerThread", None) or worker._WorkerThread  # before 2.0
    _hook(thread, "process_message", process)


def _adapt_huey(huey: Any) -> None:
    def describe(queue: Any, task: Any) -> Job:
        module = type(task).__module__
        # One task of this module runs all of Django's tasks.
        is_django = module == "huey.contrib.djhuey.tasks_backend"
        name = task.args[0] if is_django else f"{module}.{task.name}"
        return Job("huey", queue.name, name, str(task.id), _headers(task))

    def send(queue: Any, task: Any) -> object:
        # A group or a chord enqueues each of its tasks.
        return isinstance(task, huey.api.Task) and sending(describe(queue, task))

    def process(queue: Any, task: Any, *_: Any, **__: Any) -> object:
        return processing(describe(queue, task))

    def fail(_queue: Any, signal: str, *_: Any, **__: Any) -> None:
        if signal in {"error", "timeout"}:
            record_failure(sys.exception())

    _hook(huey.api.Huey, "enqueue", send)
    _hook(huey.api.Huey, "_execute", process)
    _hook(huey.api.Huey, "_emit", fail)
    _store_huey_headers(huey.api.Huey, huey.serializer.Serializer)


def _store_huey_headers(queue_class: Any, serializer_class: Any) -> None:
    """Append the headers to the pickle of a message, which has no field for them.

    `pickle.loads` ignores trailing bytes. Huey signs and compresses them with the rest.
    """
    dump, load_task = serializer_class._serialize, queue_class.deserialize_task

    @contextmanager
    def using(headers: Headers) -> Iterator[Headers]:
        token = _HUEY_HEADERS.set(headers)
        try:
            yield headers
        finally:
            _HUEY_HEADERS.reset(token)

    def append(serializer: Any, data: Any) -> Any:
        headers = _HUEY_HEADERS.get()
        trailer = _HUEY_MARKER + json.dumps(headers).encode() if headers else b""
        with HIDDEN_FRAME:
            return dump(serializer, data) + trailer

    def read(_serializer: Any, data: bytes) -> None:
        if (headers := _HUEY_HEADERS.get()) is not None:
            headers.update(_decode(bytes(data).rpartition(_HUEY_MARKER)[2]))

    def restore(queue: Any, data: bytes) -> Any:
        with using({}) as headers, HIDDEN_FRAME:
            task = load_task(queue, data)
        _headers(task).update(headers)
        return task

    serializer_class._serialize, queue_class.deserialize_task = append, restore
    _hook(queue_class, "serialize_task", lambda _, task: using(_headers(task)))
    _hook(serializer_class, "_deserialize", read)


def _django_job(row: Any) -> Job:
    """Describe a row of the database backend, whose JSON column also holds the headers."""
    headers = row.args_kwargs.setdefault(_KEY, {})
    return Job("django_tasks", row.queue_name, row.task_path, str(row.id), headers)


def _adapt_django_model(models: Any) -> None:
    def send(row: Any, *_: Any, **__: Any) -> object:
        return row._state.adding and sending(_django_job(row))

    _hook(models.DBTaskResult, "save", send)
    _hook(models.DBTaskResult, "set_failed", lambda _, exc: record_failure(exc))


def _adapt_django_worker(command: Any) -> None:
    def process(_worker: Any, row: Any) -> object:
        # The row of a task without a delay has a date in the distant future.
        due_unix_s = row.run_after.timestamp() if row.run_after <= row.started_at else 0
        return processing(_django_job(row)._replace(due_unix_s=due_unix_s))

    _hook(command.Worker, "run_task", process)
