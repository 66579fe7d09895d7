"""The application's frames at each database, HTTP or messaging call."""

import functools
import inspect
import itertools
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from types import FrameType, ModuleType
from typing import Any, Final, NamedTuple, TypeAlias, final

from opentelemetry.trace import SpanKind
from opentelemetry.util.types import AnyValue

from zerostate.telemetry.profiling.frame_search import first_frame_outside
from zerostate.telemetry.profiling.known_frames import recognise, role_of, variable_of
from zerostate.telemetry.profiling.stacks import (
    LAUNCHED,
    MAX_SITES,
    Site,
    is_application_file,
    relative_path,
    site_of,
)
from zerostate.telemetry.recorder.attributes import plain_attributes
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.private_frames import Role
from zerostate.telemetry.runtime.private_patches import JINJA_TEMPLATE

MAX_FRAMES: Final = 16
"""Of a deeper stack, half as many frames are kept at each end."""

MAX_STACKS: Final = 1024
"""Stacks whose attributes are cached, at about 2 KB each. A test repeats far fewer."""

MAX_LINES: Final = 4096
"""Innermost lines whose attributes are cached, at about 300 bytes each."""

_FILE: Final = "code.file.path"
_CALL_KINDS: Final = (SpanKind.CLIENT, SpanKind.PRODUCER)
_TEMPLATE: Final = "template"
_START: Final = Path.cwd()
_RESUMABLE: Final = (
    inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR
)


class _Frame(NamedTuple):
    """A line of the application. `invocation` identifies one execution of its function."""

    file: str
    line: int
    function: str
    invocation: int


_Reader: TypeAlias = Callable[[FrameType, list[_Frame]], bool]
"""Appends what a frame reveals, and returns whether the stack is complete."""

_numbers: Final = itertools.count(1)
_readers: Final[dict[str, _Reader | None]] = {}
_library_files: Final[set[str]] = set()
"""The keys of `_readers` that have no reader."""
_lines: Final[dict[Site | None, Mapping[str, AnyValue]]] = {}
"""The result of `current_line` for the application's innermost instruction."""
_cached_path: Final = functools.lru_cache(MAX_SITES)(relative_path)


def add_call_site(span: Any) -> None:  # noqa: ANN401  # a `RecordedSpan` that is starting
    """Add the application's frames to a call, unless it has a location."""
    if span.kind not in _CALL_KINDS or _FILE in span.raw_attributes:
        return
    if not (frames := _application_frames(sys._getframe(1))):  # noqa: SLF001  # documented
        return
    if len(frames) > MAX_FRAMES:
        del frames[MAX_FRAMES // 2 : -MAX_FRAMES // 2]
    files, lines, functions, invocations = zip(*frames, strict=True)
    span.set_attributes(_location(files, lines, functions))
    span.set_attribute("code.invocations", invocations)


def add_call_line(span: Any) -> None:  # noqa: ANN401  # a `RecordedSpan` that is starting
    """Add only the innermost line to a call, which is cheap enough for production."""
    # Most instrumentations reveal that a call is a query only after starting its span.
    if span.kind not in _CALL_KINDS:
        return
    if _FILE in span.raw_attributes or "code.filepath" in span.raw_attributes:
        return
    # Each frame that is visited becomes an object, so those of the recorder are skipped.
    frame = first_frame_outside(_library_files, sys._getframe(2).f_back)  # noqa: SLF001  # documented
    site = None if frame is None else site_of(frame)
    line = _lines.get(site)
    if line is None:
        line = _innermost_line(frame)
        # The line of any other frame depends on its variables or its callers.
        reader = site and site.is_application and _readers.get(site.code.co_filename)
        if reader is _read_application:
            if len(_lines) >= MAX_LINES:
                _lines.clear()
            _lines[site] = plain_attributes(line)
    span.set_attributes(line)


def current_line() -> dict[str, str | int]:
    """Return the attributes of the application's innermost line, if there is one."""
    return _innermost_line(sys._getframe(1))  # noqa: SLF001  # documented


def _innermost_line(start: FrameType | None) -> dict[str, str | int]:
    if not (frames := _application_frames(start, only_innermost=True)):
        return {}
    file, line, function, _ = frames[0]
    return {
        _FILE: _cached_path(file),
        "code.line.number": line,
        "code.function.name": function,
    }


@functools.lru_cache(MAX_STACKS)
def _location(
    files: tuple[str, ...], lines: tuple[int, ...], functions: tuple[str, ...]
) -> dict[str, str | int]:
    rows = zip(map(_project_path, files), lines, functions, strict=True)
    return {
        _FILE: _cached_path(files[0]),
        "code.line.number": lines[0],
        "code.function.name": functions[0],
        "code.stacktrace": "\n".join(
            f"{path}:{line} in {function}" for path, line, function in rows
        ),
    }


@functools.cache  # never undone, because another library may have wrapped them since
def follow_executors() -> None:
    """Continue the stack of an executor's job with the frames that submitted it."""
    when_imported(
        "concurrent.futures.thread", functools.partial(_patch, "ThreadPoolExecutor")
    )
    # Django runs the queries of an asynchronous view in this executor.
    when_imported(
        "asgiref.current_thread_executor",
        functools.partial(_patch, "CurrentThreadExecutor"),
    )


def _patch(name: str, module: ModuleType) -> None:
    kind = getattr(module, name)
    original = kind.submit

    @functools.wraps(original)
    def submit(self: object, fn: Any, /, *args: object, **kw: object) -> object:  # noqa: ANN401  # any callable
        # The jobs of a subinterpreter are pickled.
        if type(self).__name__ != "InterpreterPoolExecutor":
            fn = _Job(fn, _application_frames(sys._getframe(1)))  # noqa: SLF001  # documented
        return original(self, fn, *args, **kw)

    kind.submit = submit


@final
class _Job(NamedTuple):
    function: Callable[..., object]
    callers: list[_Frame]

    def __call__(self, /, *args: object, **kwargs: object) -> object:
        with HIDDEN_FRAME:
            return self.function(*args, **kwargs)


def _application_frames(
    frame: FrameType | None, *, only_innermost: bool = False
) -> list[_Frame]:
    """Return the application's frames from `frame` outwards.

    None stands for the end of the current greenlet's stack.
    """
    # SQLAlchemy's asyncio extension runs each query in a greenlet, whose stack ends there.
    current = getattr(sys.modules.get("greenlet"), "getcurrent", None)
    greenlet = current and current()
    frames: list[_Frame] = []
    while True:
        if frame is None and greenlet is not None:
            greenlet = greenlet.parent
            frame = getattr(greenlet, "gr_frame", None)
        if frame is None:
            return frames or _launched_frames(only_innermost=only_innermost)
        file = frame.f_code.co_filename
        try:
            reader = _readers[file]
        except KeyError:
            reader = _choose_reader(file, frame.f_globals.get("__name__"))
        if reader is not None:
            is_complete = reader(frame, frames)
            if is_complete or (only_innermost and frames):
                return frames
        frame = frame.f_back


def _launched_frames(*, only_innermost: bool) -> list[_Frame]:
    """Return the frames of the launched package, for a stack without others."""
    frames: list[_Frame] = []
    if not (paths := tuple(LAUNCHED)):
        return frames
    for frame in _callers():
        code = frame.f_code
        if code.co_filename.startswith(paths):
            line = site_of(frame).line
            frames.append(
                _Frame(code.co_filename, line, code.co_qualname, invocation_of(frame))
            )
            if only_innermost:
                break
    return frames


def _callers() -> Iterator[FrameType]:
    """Yield the frames of the current greenlet and of its ancestors, innermost first."""
    current = getattr(sys.modules.get("greenlet"), "getcurrent", None)
    greenlet = current and current()
    frame: FrameType | None = sys._getframe(2)  # noqa: SLF001  # documented
    while frame is not None:
        yield frame
        frame = frame.f_back
        if frame is None and greenlet is not None:
            greenlet = greenlet.parent
            frame = getattr(greenlet, "gr_frame", None)


def _choose_reader(file: str, module: object) -> _Reader | None:
    reader: _Reader | None = None
    if file == __file__:
        reader = _read_job
    elif type(module) is str and module in _READ_MODULES:
        reader = _read_library
    elif is_application_file(file):
        reader = _read_application
    if len(_readers) >= MAX_SITES:
        _readers.clear()
        _library_files.clear()
    _readers[file] = reader
    if reader is None:
        _library_files.add(file)
    return reader


def _read_application(frame: FrameType, frames: list[_Frame]) -> bool:
    # Most callers have not moved since the previous call.
    known = frame.f_trace
    if type(known) is _Invocation and known.offset == frame.f_lasti:
        frames.append(known.latest)
        return False
    site = site_of(frame)
    is_generated = site.code.co_filename.startswith("<")
    # The workers of xdist start in ``<string>``.
    if site.is_application and not (frames and is_generated):
        line, function = site.line, site.code.co_qualname
        if template := frame.f_globals.get(JINJA_TEMPLATE):
            line, function = template.get_corresponding_lineno(line), _TEMPLATE
        frames.append(
            _Frame(site.code.co_filename, line, function, invocation_of(frame))
        )
        if type(known := frame.f_trace) is _Invocation and not is_generated:
            known.offset, known.latest = site.offset, frames[-1]
    return False


def _read_job(frame: FrameType, frames: list[_Frame]) -> bool:
    if frame.f_code is not _Job.__call__.__code__:
        return False
    # The limit also ends the growth of a job that submits itself again.
    callers = frame.f_locals["self"].callers
    frames += (
        callers[: MAX_FRAMES // 2] + callers[MAX_FRAMES // 2 :][-MAX_FRAMES // 2 :]
    )
    return True


def _read_library(frame: FrameType, frames: list[_Frame]) -> bool:
    reader = _LIBRARY_READERS.get(role_of(frame.f_code))
    return reader is not None and reader(frame, frames)


def _read_event_loop(frame: FrameType, frames: list[_Frame]) -> bool:
    """Give all tasks of a run one invocation, because the frames below did not call each."""
    if frames:
        frames[-1] = frames[-1]._replace(invocation=invocation_of(frame))
    return False


def _read_django_template(frame: FrameType, frames: list[_Frame]) -> bool:
    node: Any = variable_of(frame)
    with suppress(AttributeError):  # a node that no parser has created
        file, line = str(node.origin.name), node.token.lineno
        if frames and frames[-1].file == file:
            # Nested tags are one frame, like the nested statements of a function.
            line = frames.pop().line
        if not file.startswith("<") and is_application_file(file):
            frames.append(_Frame(file, line, _TEMPLATE, invocation_of(frame)))
    return False


def _read_django_view(frame: FrameType, frames: list[_Frame]) -> bool:
    """Add the class of a view, which may have inherited all of its code from a library."""
    callback = variable_of(frame)
    view = getattr(callback, "view_class", None) or getattr(callback, "cls", None)
    if isinstance(view, type) and (place := _place_of(view)):
        name = view.__qualname__
        if not any(each.function.startswith(f"{name}.") for each in frames):
            frames.append(_Frame(*place, name, invocation_of(frame)))
    return False


_LIBRARY_READERS: Final[Mapping[Role | None, _Reader]] = {
    Role.RUN: _read_event_loop,
    Role.TEMPLATE_NODE: _read_django_template,
    Role.VIEW: _read_django_view,
}
_READ_MODULES: Final = recognise(*filter(None, _LIBRARY_READERS))
recognise(Role.TEMPLATE_MODULE)


@functools.lru_cache(MAX_SITES)
def _place_of(view: type) -> tuple[str, int] | None:
    with suppress(OSError, TypeError):
        if is_application_file(file := inspect.getfile(view)):
            return file, inspect.getsourcelines(view)[1]
    return None


class _Invocation:
    """The number of a frame, which is stored as its trace function.

    The `id` of a frame is reused, a reference to it would keep its variables alive, and
    it has no other writable attribute. A debugger's trace function is still called.
    """

    __slots__ = ("_trace", "latest", "number", "offset")

    latest: _Frame
    """The frame as it was last read, when it was at the instruction `offset`."""

    def __init__(self, trace: Callable[..., Any] | None, number: int) -> None:
        self.number: Final = number
        self.offset: int | None = None
        self._trace = trace

    def __bool__(self) -> bool:
        # To step into a caller, pdb traces it only if it has no trace function.
        return self._trace is not None

    def __call__(self, *event: object) -> "_Invocation":
        if self._trace is not None:
            self._trace = self._trace(*event) or self._trace
        return self


@final
class _ResumedInvocation(_Invocation):
    """The number of a generator or coroutine while a tool such as coverage.py is active.

    Each resumption replaces the trace function, whose finalizer then runs in that frame.
    """

    __slots__ = ("_frame_id",)

    def __init__(self, frame: FrameType, number: int) -> None:
        super().__init__(frame.f_trace, number)
        self._frame_id = id(frame)

    def __del__(self) -> None:
        frame = sys._getframe().f_back  # noqa: SLF001  # documented
        if frame is not None and id(frame) == self._frame_id:
            frame.f_trace = _ResumedInvocation(frame, self.number)


def invocation_of(frame: FrameType) -> int:
    """Return a number that no other call of any function has."""
    trace = frame.f_trace
    if not isinstance(trace, _Invocation):
        if frame.f_code.co_flags & _RESUMABLE and sys.gettrace() is not None:
            trace = frame.f_trace = _ResumedInvocation(frame, next(_numbers))
        else:
            trace = frame.f_trace = _Invocation(trace, next(_numbers))
    return trace.number


@functools.lru_cache(MAX_SITES)
def _project_path(file: str) -> str:
    """Return a path relative to its repository, or else to the initial working directory."""
    path = Path(file)
    # The last parent is the root of the file system.
    parents = path.parents[:-1]
    roots = [each for each in parents if os.path.exists(each / ".git")]  # noqa: PTH110  # never raises
    if roots or _START in parents:
        return path.relative_to(roots[0] if roots else _START).as_posix()
    return relative_path(file)
