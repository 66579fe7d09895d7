"""Discovery of what each thread and task is doing, and in which span.

A task exposes its context, but a thread does not. It is known for a thread that started
an open span (`current_owner`) and for the workers of common thread pools (`Role.WORKER`).
"""

import contextvars
import gc
import sys
import weakref
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from inspect import CO_COROUTINE
from itertools import islice, takewhile
from threading import get_ident
from types import (
    AsyncGeneratorType,
    CoroutineType,
    FrameType,
    FunctionType,
    GeneratorType,
)
from typing import Any, Final, NamedTuple

from opentelemetry.context import _RUNTIME_CONTEXT

from zerostate.telemetry.profiling.known_frames import role_of, variable_of
from zerostate.telemetry.profiling.stacks import Sites, capture, site_of
from zerostate.telemetry.runtime.private_frames import Role
from zerostate.telemetry.runtime.runtime_context import SPAN_KEY

MAX_TASKS: Final = 1000
"""Tasks captured per sample, which bounds the time for which a sample holds the GIL."""

_MAX_AWAIT_DEPTH: Final = 1000

ROLES: Final = (Role.WORKER, Role.DELEGATE, Role.JOIN, Role.LOOP)
"""The functions of other projects that must be recognised before a sample is taken."""

_VARIABLE: Final = getattr(_RUNTIME_CONTEXT, "_current_context", None)
_PROBE: Final = contextvars.ContextVar[None]("zerostate_probe")


class Activity(NamedTuple):
    """The stack of a thread or task.

    Attributes:
        span: Its current span.
        thread_id: The thread that executes it; None for a suspended task.
        rank: How well it explains the time of a span that has several activities.
        frames: The innermost frames of the thread, if it has one.
    """

    span: Any
    sites: Sites
    thread_id: int | None
    rank: int
    frames: Sequence[FrameType] = ()


def current_owner() -> tuple[int | None, "weakref.ref[Any] | None"]:
    """Return None and the current task, or else the thread id and its live context."""
    try:
        asyncio = sys.modules.get("asyncio")
        if asyncio is not None and (loop := asyncio._get_running_loop()) is not None:  # noqa: SLF001  # exported; does not raise
            task = asyncio.current_task(loop)
            return None, None if task is None else weakref.ref(task)
        trio = sys.modules.get("trio")
        if trio is not None and trio.lowlevel.in_trio_task():
            return None, weakref.ref(trio.lowlevel.current_task())
    except (AttributeError, TypeError):  # a partial import, or an unusual task class
        return None, None
    # Only a token refers to the context itself; `copy_context` would be a snapshot.
    token = _PROBE.set(None)
    context: object = gc.get_referents(token)[0]
    if type(context) is not contextvars.Context:
        context = _context_in(token)
    return get_ident(), None if context is None else weakref.ref(context)


def _context_in(holder: object) -> contextvars.Context | None:
    for referent in gc.get_referents(holder):
        if type(referent) is contextvars.Context:
            return referent
    return None


def _pool_job_context(variables: Mapping[str, Any]) -> object:
    context = _run_context(getattr(variables.get("self"), "_function", None))
    if type(context) is contextvars.Context:
        return context
    return _context_in(variables.get("token"))


def _run_context(job: object) -> object:
    """Return the context of a context, of its ``run``, or of a tuple of it and arguments."""
    if type(job) is tuple and job:
        job = job[0]
    if type(job) is contextvars.Context:
        return job
    # `asyncio.to_thread` wraps `Context.run` in a partial.
    return getattr(getattr(job, "func", job), "__self__", None)


def activities(
    owners: Iterable[object], wanted: Container[object]
) -> Iterator[Activity]:
    """Yield the activity of each thread and task whose current span is in `wanted`.

    Args:
        owners: The `current_owner` of each open span, oldest first.
    """
    tasks, thread_spans = _split_owners(owners, wanted)
    threads = _thread_frames()
    for thread_id, frames in threads.items():
        job_span, loops = _job_span_and_loops(frames)
        span = job_span if job_span in wanted else thread_spans.get(thread_id)
        for loop in loops - {None}:
            tasks.update(sys.modules["asyncio"].all_tasks(loop))
        if span is not None:
            sites = capture(frames)
            rank = _rank(sites) if not loops or _is_in_callback(frames, loops) else 0
            yield Activity(span, sites, thread_id, rank, frames[-2:])
    count = 0
    for task in tasks:
        span = _span_of(_task_context(task))
        if span in wanted and (activity := _task_activity(task, span, threads)):
            yield activity
            if (count := count + 1) == MAX_TASKS:
                return


def untraced_stacks(
    owners: Iterable[object], traced: Container[object]
) -> Iterator[list[FrameType]]:
    """Yield the frames of each thread and asyncio task that is in no span of `traced`.

    Args:
        owners: The `current_owner` of each open span.
    """
    _, thread_spans = _split_owners(owners, traced)
    for thread_id, frames in _thread_frames().items():
        job_span, loops = _job_span_and_loops(frames)
        if job_span in traced or thread_id in thread_spans:
            continue
        loops.discard(None)
        asyncio: Any = sys.modules.get("asyncio")
        running = [asyncio.current_task(loop) for loop in loops]
        if any(task and _span_of(_task_context(task)) in traced for task in running):
            pass
        elif loops or not any(f.f_code.co_flags & CO_COROUTINE for f in frames):
            # Otherwise a task of an unknown loop is running, whose span is unknown too.
            yield frames
        for loop in loops:
            for task in islice(asyncio.all_tasks(loop), MAX_TASKS):
                if task not in running and _span_of(_task_context(task)) not in traced:
                    yield list(_suspended_frames(task.get_coro()))


def _is_in_callback(frames: Sequence[FrameType], loops: set[object]) -> bool:
    """Return whether an event loop runs code of the application outside any task."""
    if None in loops or any(map(sys.modules["asyncio"].current_task, loops)):
        return False
    called = takewhile(lambda f: role_of(f.f_code) is not Role.LOOP, reversed(frames))
    return any(site_of(frame).is_application for frame in called)


def _job_span_and_loops(frames: Iterable[FrameType]) -> tuple[object, set[object]]:
    span, loops = None, set()
    for frame in frames:
        role = role_of(frame.f_code)
        if role is Role.WORKER:
            span = _span_of(_run_context(variable_of(frame))) or span
        elif role is Role.LOOP:
            loops.add(variable_of(frame))
        elif frame.f_code.co_qualname == "_Job.__call__":  # zerostate.telemetry.pools
            span = _span_of(_pool_job_context(frame.f_locals)) or span
    return span, loops


def _split_owners(
    owners: Iterable[Any], wanted: Container[object]
) -> tuple[set[Any], dict[int, object]]:
    tasks: set[Any] = set()
    thread_spans: dict[int, object] = {}
    for thread_id, reference in owners:
        target = None if reference is None else reference()
        if thread_id is None:
            if target is not None:
                tasks.add(target)
        elif (span := _span_of(target)) in wanted:
            thread_spans[thread_id] = span
    return tasks, thread_spans


def _thread_frames() -> dict[int, list[FrameType]]:
    """Return the frames of the other threads, outermost first."""
    # In Python 3.11, a garbage collection inside this call can deadlock.
    pauses_gc = sys.version_info < (3, 12) and gc.isenabled()
    if pauses_gc:
        gc.disable()
    try:
        innermost = sys._current_frames()  # noqa: SLF001  # documented
    finally:
        if pauses_gc:
            gc.enable()
    del innermost[get_ident()]
    threads = {}
    for thread_id, leaf in innermost.items():
        frames: list[FrameType] = []
        frame: FrameType | None = leaf
        while frame is not None:
            frames.append(frame)
            frame = frame.f_back
        frames.reverse()
        threads[thread_id] = frames
    return threads


def _span_of(context: object) -> object:
    if type(context) is not contextvars.Context or _VARIABLE is None:
        return None
    values = context.get(_VARIABLE)
    return None if values is None else values.get(SPAN_KEY)


def _task_context(task: Any) -> object:  # noqa: ANN401  # of asyncio or Trio
    if hasattr(task, "get_context"):
        return task.get_context()
    # Before Python 3.12, an asyncio task reveals its context only to the collector.
    return getattr(task, "context", None) or _context_in(task)


def _task_activity(
    task: Any,  # noqa: ANN401  # of asyncio or Trio
    span: object,
    threads: Mapping[int, list[FrameType]],
) -> Activity | None:
    coroutine = task.get_coro() if hasattr(task, "get_coro") else task.coro
    if getattr(coroutine, "cr_running", False):
        outermost = coroutine.cr_frame
        for thread_id, frames in threads.items():
            if outermost in frames:
                sites = capture(frames[frames.index(outermost) :])
                return Activity(span, sites, thread_id, _rank(sites), frames[-2:])
        return None  # resumed since the snapshot
    sites = capture(_suspended_frames(coroutine))
    is_join = _is_other_work(getattr(task, "_fut_waiter", None))
    return Activity(span, sites, None, _rank(sites, is_join=is_join)) if sites else None


def _is_other_work(future: object) -> bool:
    """Return whether a future stands for other tasks, or for a job in an executor."""
    if type(future).__name__ in {"Task", "_GatheringFuture"}:
        return True
    # `asyncio.wrap_future` adds such a callback, also on behalf of `run_in_executor`.
    return any(
        type(callback) is FunctionType and role_of(callback.__code__) is Role.JOIN
        for callback, _ in getattr(future, "_callbacks", None) or ()
    )


def _suspended_frames(awaitable: object) -> Iterator[FrameType]:
    for _ in range(_MAX_AWAIT_DEPTH):
        frame: FrameType | None = None
        if isinstance(awaitable, CoroutineType):
            frame, awaitable = awaitable.cr_frame, awaitable.cr_await
        elif isinstance(awaitable, GeneratorType):
            frame, awaitable = awaitable.gi_frame, awaitable.gi_yieldfrom
        elif isinstance(awaitable, AsyncGeneratorType):
            frame, awaitable = awaitable.ag_frame, awaitable.ag_await
        elif type(awaitable).__name__.startswith(("async_generator_", "coroutine_")):
            # These wrappers have no attribute for the object that they drive.
            awaitable = next(iter(gc.get_referents(awaitable)), None)
        else:
            return
        if frame is not None:
            yield frame


def _rank(sites: Sites, *, is_join: bool = False) -> int:
    """Prefer application code to library code, and work to waiting for other work.

    As within one stack, a launched package yields to code that is not installed.
    """
    if not sites:
        return 0
    is_join = is_join or _awaits_other_work(sites)
    closeness = max(site.is_application * (2 - site.is_launched) for site in sites)
    return 1 + 2 * closeness + (not is_join)


def _awaits_other_work(sites: Sites) -> bool:
    for site in reversed(sites):
        if site.is_application:
            break
        role = role_of(site.code)
        if role is Role.DELEGATE or (role is Role.JOIN and site is sites[-1]):
            return True
    return False
