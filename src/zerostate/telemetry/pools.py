"""Propagation of the submitter's trace context to greenlets and the jobs of pools.

Only tracing state is propagated; the application's own context variables are not.
"""

import contextvars
import functools
import logging
import os
import sys
import traceback
import weakref
from collections.abc import Callable, Mapping
from itertools import islice
from time import monotonic
from types import ModuleType
from typing import Any, Final, final

from opentelemetry import trace
from opentelemetry.context import Context
from typing_extensions import override

from zerostate.telemetry.bound_ids import bound_ids, replace_ids, unbind
from zerostate.telemetry.export.pipeline import DEFAULT_EXIT_TIMEOUT_S
from zerostate.telemetry.propagation import TraceCarrier
from zerostate.telemetry.provider import is_off
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.runtime_context import (
    get_context,
    reset_context,
    set_context,
)
from zerostate.telemetry.suppression import SUPPRESSED, is_suppressed

_POOL_METHODS: Final = (
    "apply_async",  # also serves `apply`
    "imap",
    "imap_unordered",
    "map",
    "map_async",
    "starmap",
    "starmap_async",
)

_DRAIN_PRIORITY: Final = 16
"""Priority of our exit finaliser; that of ``Pool``, which terminates the workers, is 15."""

_OWNER_PID: Final = "_zerostate_owner_pid"
"""Attribute of a ``Pool`` whose workers may hold unexported spans."""

_GREEN_THREAD_MODULES: Final = ("eventlet.green.thread", "gevent.thread")
_MAX_SPAWN_FRAMES: Final = 5
"""Callers that are searched for one of these modules, when a greenlet is spawned."""

_Function = Callable[..., object]

_active: "PoolPropagation | None" = None


@final
class PoolPropagation:
    """Propagation on behalf of one `TelemetryHandle`.

    Args:
        start_worker: Returns a picklable callable that starts tracing in a worker process.
    """

    def __init__(
        self, start_worker: Callable[[], Callable[[], object]], logger: logging.Logger
    ) -> None:
        self._start_worker = start_worker
        self._logger = logger
        self._pickled: bytes | None = None

    def start(self) -> None:
        global _active  # noqa: PLW0603  # process-wide state
        _patch_pools()
        _active = self

    def stop(self) -> None:
        global _active  # noqa: PLW0603  # process-wide state
        if _active is self:
            _active = None

    def invalidate(self) -> None:
        """Call `start_worker` again for the next job."""
        self._pickled = None

    def worker_setup(self) -> bytes:
        """Return the pickled result of `start_worker`; empty if it cannot be pickled."""
        if self._pickled is None:
            import pickle  # noqa: PLC0415  # already loaded by the pool

            try:
                self._pickled = pickle.dumps(self._start_worker())
            except Exception as exc:  # noqa: BLE001  # objects of the application; logged
                self._pickled = b""
                self._logger.warning(
                    "telemetry: the configuration cannot be pickled (%s); call"
                    " init_tracer in the initializer of pools that do not fork",
                    exc,
                )
        return self._pickled


@final
class _Job:
    """Callable that runs `function` in the tracing state of its submitter."""

    __slots__ = ("_context", "_function", "_ids", "_is_suppressed")

    def __init__(
        self,
        function: _Function,
        context: Context,
        ids: Mapping[str, str],
        is_suppressed: bool,  # noqa: FBT001  # as in `_receive`
    ) -> None:
        self._function = function
        self._context = context
        self._ids = ids
        self._is_suppressed = is_suppressed

    def __call__(self, /, *args: object, **kwargs: object) -> object:
        # Set even if empty: a forked worker inherits the state of an earlier submitter.
        token = set_context(self._context)
        ids_token = replace_ids(self._ids)
        suppression_token = SUPPRESSED.set(self._is_suppressed)
        try:
            with HIDDEN_FRAME:
                return self._function(*args, **kwargs)
        finally:
            SUPPRESSED.reset(suppression_token)
            unbind(ids_token)
            reset_context(token)


@final
class _ProcessJob:
    """Stand-in that is unpickled as a `_Job`, once per chunk."""

    def __init__(self, function: _Function, setup: bytes) -> None:
        carrier = TraceCarrier.inject()
        self._arguments = function, carrier, dict(bound_ids()), is_suppressed(), setup

    @override
    def __reduce__(self) -> tuple[object, ...]:
        return _receive, self._arguments


def _receive(
    function: _Function,
    carrier: TraceCarrier,
    ids: Mapping[str, str],
    is_suppressed: bool,  # noqa: FBT001  # called by pickle
    setup: bytes,
) -> _Job:
    if setup and _active is None and is_off(trace.get_tracer_provider()):
        _start_tracing(setup)
    return _Job(function, carrier.extract(), ids, is_suppressed)


@functools.cache  # a failure is not retried
def _start_tracing(setup: bytes) -> None:
    import pickle  # noqa: PLC0415  # already loaded by the pool

    try:
        pickle.loads(setup)()  # noqa: S301  # from the parent process, like the job
    except Exception:  # an exception during unpickling would kill the worker
        logging.getLogger("zerostate.telemetry").exception(
            "telemetry: cannot start tracing in a pool worker"
        )


def _thread_job(function: _Function) -> _Job:
    return _Job(function, get_context(), bound_ids(), is_suppressed())


@functools.cache  # never undone, because another library may have wrapped them since
def _patch_pools() -> None:
    when_imported("concurrent.futures.thread", _patch_thread_executor)
    when_imported("concurrent.futures.process", _patch_process_executor)
    when_imported("multiprocessing.pool", _patch_pool)
    when_imported("gevent", _patch_gevent)
    when_imported("gevent.threadpool", _patch_gevent_threads)
    when_imported("eventlet.greenthread", _patch_eventlet)
    when_imported("eventlet.tpool", _patch_eventlet_threads)


def _inherit(greenlet: Any) -> None:  # noqa: ANN401  # an optional library
    """Give the caller's tracing state to a new greenlet, whose context is otherwise empty."""
    context, ids, suppressed = get_context(), bound_ids(), is_suppressed()
    has_state = context or ids or suppressed
    if _active is None or not has_state or greenlet.gr_context is not None:
        return
    # A patched thread is still a thread: it may outlive the request that starts it.
    callers = islice(traceback.walk_stack(sys._getframe(1)), _MAX_SPAWN_FRAMES)  # noqa: SLF001  # documented
    if any(f.f_globals.get("__name__") in _GREEN_THREAD_MODULES for f, _ in callers):
        return
    variables = greenlet.gr_context = contextvars.Context()
    variables.run(set_context, context)
    variables.run(replace_ids, ids)
    variables.run(SUPPRESSED.set, suppressed)


def _patch_gevent(gevent: Any) -> None:  # noqa: ANN401  # a module
    gevent.Greenlet.add_spawn_callback(_inherit)
    original = gevent.spawn_raw

    @functools.wraps(original)
    def spawn_raw(*args: object, **kw: object) -> object:
        _inherit(greenlet := original(*args, **kw))
        return greenlet

    gevent.spawn_raw = spawn_raw


def _patch_gevent_threads(module: ModuleType) -> None:
    original = module.ThreadPool.spawn

    @functools.wraps(original)
    def spawn(self: object, func: _Function, *args: object, **kw: object) -> object:
        return original(self, _thread_job(func) if _active else func, *args, **kw)

    module.ThreadPool.spawn = spawn


def _patch_eventlet(module: Any) -> None:  # noqa: ANN401  # a module
    # Unlike the public functions, these are not imported by name.
    initialise, spawn_n = module.GreenThread.__init__, module._spawn_n  # noqa: SLF001  # see above

    @functools.wraps(initialise)
    def initialise_and_inherit(self: object, *args: object, **kw: object) -> None:
        initialise(self, *args, **kw)
        _inherit(self)

    def spawn_and_inherit(*args: object) -> object:
        timer, greenlet = spawn_n(*args)
        _inherit(greenlet)
        return timer, greenlet

    module.GreenThread.__init__ = initialise_and_inherit
    module._spawn_n = spawn_and_inherit  # noqa: SLF001  # see above


def _patch_eventlet_threads(module: Any) -> None:  # noqa: ANN401  # a module
    original = module.execute

    @functools.wraps(original)
    def execute(meth: _Function, *args: object, **kw: object) -> object:
        with HIDDEN_FRAME:
            return original(_thread_job(meth) if _active else meth, *args, **kw)

    module.execute = execute


def _patch_thread_executor(module: ModuleType) -> None:
    original = module.ThreadPoolExecutor.submit

    @functools.wraps(original)
    def submit(self: object, fn: _Function, /, *args: object, **kw: object) -> object:
        # This subclass runs jobs in subinterpreters, which cannot start export threads.
        interpreter = sys.modules.get("concurrent.futures.interpreter")
        excluded = getattr(interpreter, "InterpreterPoolExecutor", ())
        if _active is not None and not isinstance(self, excluded):
            fn = _thread_job(fn)
        return original(self, fn, *args, **kw)

    module.ThreadPoolExecutor.submit = submit


def _patch_process_executor(module: ModuleType) -> None:
    original = module.ProcessPoolExecutor.submit

    @functools.wraps(original)
    def submit(self: object, fn: object, /, *args: object, **kw: object) -> object:
        if (active := _active) is not None and callable(fn):
            fn = _ProcessJob(fn, active.worker_setup())
        return original(self, fn, *args, **kw)

    module.ProcessPoolExecutor.submit = submit


def _patch_pool(module: ModuleType) -> None:
    def propagating(original: _Function) -> _Function:
        @functools.wraps(original)
        def submit(self: object, func: Any, *args: object, **kw: object) -> object:  # noqa: ANN401  # replaced by a stand-in
            if (active := _active) is not None:
                if isinstance(self, module.ThreadPool):
                    func = _thread_job(func)
                else:
                    func = _ProcessJob(func, active.worker_setup())
                    _drain_at_exit(self)
            return original(self, func, *args, **kw)

        return submit

    for name in _POOL_METHODS:
        setattr(module.Pool, name, propagating(getattr(module.Pool, name)))
    terminate, finalise = module.Pool.terminate, module.Pool.__del__

    @functools.wraps(terminate)
    def drain_and_terminate(self: object) -> None:
        try:
            _drain(self)
        finally:
            terminate(self)

    def finalise_and_drain(self: object) -> None:
        finalise(self)
        # At interpreter shutdown the exit finaliser has run, and globals may be gone.
        if _OWNER_PID in vars(self):
            _drain(self)

    module.Pool.terminate = drain_and_terminate
    module.Pool.__del__ = finalise_and_drain


def _drain_at_exit(pool: object) -> None:
    if _OWNER_PID not in vars(pool):
        setattr(pool, _OWNER_PID, os.getpid())
        reference = weakref.ref(pool)
        sys.modules["multiprocessing.util"].Finalize(
            pool, lambda: _drain(reference()), exitpriority=_DRAIN_PRIORITY
        )


def _drain(pool: Any) -> None:  # noqa: ANN401  # ``Pool`` has no public view of its state
    """Let the workers of an idle ``Pool`` exit normally, and so flush, before it kills them.

    A pool with unfinished jobs is left alone, because its owner wants to abort them.
    """
    if pool is None or vars(pool).pop(_OWNER_PID, None) != os.getpid():
        return
    # An unfinished `imap` has no `ready`; a finished one is no longer listed.
    jobs = list(pool._cache.values())  # noqa: SLF001  # see above
    if not all(hasattr(job, "ready") and job.ready() for job in jobs):
        return
    workers = list(pool._pool)  # noqa: SLF001  # see above
    pool.close()
    wait = sys.modules["multiprocessing.connection"].wait
    deadline_s = monotonic() + DEFAULT_EXIT_TIMEOUT_S
    for worker in workers:
        wait([worker.sentinel], max(0.0, deadline_s - monotonic()))
