"""Hooks for the ways in which a program starts, replaces and ends processes."""

import faulthandler
import functools
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any, Final, NoReturn, final

from opentelemetry import trace

from zerostate._base.platform import signal_masks
from zerostate._base.platform.signal_watcher import (
    SignalDetector,
    SignalWatcher,
    restore_default,
)
from zerostate.telemetry.environment import CONTEXT_VARIABLES, child_environment
from zerostate.telemetry.program import threads
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME, replace_built_in

_POSITION_OF_ENV: Final = 10
"""Index of ``env`` among the positional arguments of `subprocess.Popen`."""

_PYTHON: Final = re.compile(r"python[\d.]*[tw]?(\.exe)?")
_SKIPS_START_UP_HOOK: Final = re.compile(r"-[A-Za-z]*[EIS][A-Za-z]*")
_MAX_SHEBANG_BYTES: Final = 256

_FATAL_SIGNALS: Final = [n for n in signal.Signals if n.name in {"SIGTERM", "SIGHUP"}]

_spawning = threading.RLock()


def propagate_to_subprocesses(marker: str) -> None:
    """Pass the current span to each subprocess whose environment has `marker`.

    An environment that the program built from scratch is left as it is.
    """
    initialise = subprocess.Popen.__init__

    @functools.wraps(initialise)
    def propagating(self: Any, *args: Any, **kwargs: Any) -> None:  # noqa: ANN401  # passed on
        given = kwargs.get("env")
        environ = os.environ if given is None else _decoded(given)
        is_traced = (
            len(args) <= _POSITION_OF_ENV
            and marker in environ
            # A program that propagates by itself knows better.
            and environ.get("TRACEPARENT") == os.environ.get("TRACEPARENT")
            and trace.get_current_span().get_span_context().is_valid
        )
        if is_traced and given is not None:
            kwargs["env"] = child_environment(environ)
        with _inheriting(is_traced=is_traced and given is None), HIDDEN_FRAME:
            initialise(self, *args, **kwargs)

    subprocess.Popen.__init__ = propagating  # type: ignore[method-assign]  # the only hook
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=_renew_lock)


def _renew_lock() -> None:
    global _spawning  # noqa: PLW0603  # its holder may not exist in the child
    _spawning = threading.RLock()


def _decoded(environ: Any) -> dict[str, str]:  # noqa: ANN401  # the program's argument
    """Return `environ` with string keys and values; empty if it is invalid."""
    try:
        return {os.fsdecode(k): os.fsdecode(v) for k, v in environ.items()}
    except (AttributeError, TypeError):
        return {}


@contextmanager
def _inheriting(*, is_traced: bool) -> Iterator[None]:
    """Put the current span into the environment that children inherit.

    A copy of `os.environ` would lack what ``putenv`` and C libraries have set.
    """
    if not is_traced:
        yield
        return
    with _spawning:
        _put_context(child_environment({}))
        try:
            yield
        finally:
            _put_context(os.environ)


def _put_context(environ: Mapping[str, str]) -> None:
    for name in CONTEXT_VARIABLES.values():
        if name in environ:
            os.putenv(name, environ[name])
        else:
            os.unsetenv(name)


def before_immediate_exit(callback: Callable[[int], None]) -> None:
    """Call `callback` with the status of ``os._exit``, which skips exit handlers."""
    original = os._exit

    def exit_after_callback(status: int) -> NoReturn:
        try:
            if isinstance(status, int):
                callback(status)
        finally:
            original(status)

    replace_built_in(os, "_exit", exit_after_callback)


def before_termination(callback: Callable[[str, Callable[[], None]], None]) -> None:
    """Call `callback` for a SIGTERM or SIGHUP that would be fatal.

    It receives the name of the signal, and must eventually call the function that ends
    the process. It runs on another thread if native code keeps the main thread from
    handling the signal.

    To the program, the handler appears as ``SIG_DFL``, which also restores it: uvicorn's
    workers, for one, reset the signal and raise it again after their shutdown.
    """
    termination, get_handler = _Termination(callback), signal.getsignal
    terminate = termination.handler

    def disguised(handler: object) -> object:
        return signal.SIG_DFL if handler is terminate else handler

    @functools.wraps(signal.signal)
    def set_disguised(signalnum: int, handler: Any) -> object:  # noqa: ANN401  # passed on
        if signalnum in _FATAL_SIGNALS and handler is signal.SIG_DFL:
            handler = terminate
        with HIDDEN_FRAME:
            return disguised(termination.install(signalnum, handler))

    @functools.wraps(get_handler)
    def get_disguised(signalnum: int) -> object:
        with HIDDEN_FRAME:
            return disguised(get_handler(signalnum))

    vars(signal).update(signal=set_disguised, getsignal=get_disguised)
    if sys.platform == "linux":
        termination.wrap_faulthandler("register")
        termination.wrap_faulthandler("unregister")
    termination.watch()
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=termination.watch)
    for number in _FATAL_SIGNALS:
        if get_handler(number) is signal.SIG_DFL:
            termination.install(number, terminate)


@final
class _Termination:
    """The handler of fatal signals, and the thread that stands in for it."""

    def __init__(self, callback: Callable[[str, Callable[[], None]], None]) -> None:
        self._callback = callback
        self._set, self._get = signal.signal, signal.getsignal
        self._detectors = [SignalDetector(number) for number in _FATAL_SIGNALS]
        self._watcher = SignalWatcher(self._detectors, self._terminate_if_unhandled)
        self._pid = os.getpid()
        self.handler = self._handle  # bound once, to be compared by identity

    def install(self, number: int, handler: Any) -> object:  # noqa: ANN401  # passed on
        with HIDDEN_FRAME:
            previous = self._set(number, handler)
        if detector := self._detector(number):
            if self._get(number) is self.handler:
                detector.enable()
            else:
                detector.disable()
        return previous

    def wrap_faulthandler(self, name: str) -> None:
        """Keep the program's calls of the function `name` from disabling a detector."""
        original = getattr(faulthandler, name)

        def call_released(*args: object, **kwargs: object) -> object:
            detector = self._detector(args[0] if args else kwargs.get("signum"))
            with HIDDEN_FRAME, detector.released() if detector else nullcontext():
                return original(*args, **kwargs)

        replace_built_in(faulthandler, name, call_released)

    def _detector(self, number: object) -> SignalDetector | None:
        return next((d for d in self._detectors if d.number == number), None)

    def watch(self) -> None:
        """Start watching, at start-up and as the tracer's last hook in a forked child."""
        self._pid = os.getpid()
        for detector in self._detectors:
            if detector.has_received():
                # Python has discarded the signal. Or the parent received it before the
                # fork, in which case this child would not exist without the tracer.
                _die(detector.number)
        caller = sys._getframe().f_back  # noqa: SLF001  # documented
        # A `preexec_fn` may need to be the only thread, and ``exec`` follows it.
        if caller is None or caller.f_globals is not vars(subprocess):
            threads.NATIVE_THREADS[:] = self._watcher.start()

    def _handle(self, number: int, _frame: object) -> None:
        # Restored first, so that a second signal ends the process at once.
        self.install(number, signal.SIG_DFL)
        if os.getpid() != self._pid:
            _die(number)  # this new child still has the parent's spans and locks
        self._callback(signal.Signals(number).name, functools.partial(_die, number))

    def _terminate_if_unhandled(self, number: int) -> None:
        if self._get(number) is self.handler:
            restore_default(number)
            self._callback(signal.Signals(number).name, functools.partial(_die, number))


def _die(number: int) -> None:
    restore_default(number)  # `faulthandler` may have reinstalled its handler since
    signal_masks.unblock(number)
    os.kill(os.getpid(), number)
    os._exit(128 + number)  # process 1 of a container ignores the signal


def around_exec(
    replacing: Callable[[bool], AbstractContextManager[Mapping[str, str]]], marker: str
) -> None:
    """Run each ``os.exec*`` that can succeed inside the context `replacing`.

    It is told whether the new program will be traced, and yields variables to set for it.
    """
    execv, execve = os.execv, os.execve

    def replace(path: Any, argv: Any, env: Any, original: Callable[[], None]) -> None:  # noqa: ANN401  # passed on
        # `execvp` tries every directory of PATH.
        if isinstance(path, int) or not shutil.which(os.path.abspath(path)):  # noqa: PTH100  # may be bytes
            with HIDDEN_FRAME:
                original()
        environ = os.environ if env is None else _decoded(env)
        is_traced = marker in environ and environ.get("PYTHONPATH", "").count(
            os.path.join("run", "bootstrap")  # noqa: PTH118  # a substring
        )
        with replacing(bool(is_traced) and _runs_python(path, argv)) as changes:
            if env is None:
                for name, value in changes.items():
                    os.putenv(name, value)
            elif marker in environ:
                original = functools.partial(execve, path, argv, {**environ, **changes})
            try:
                with HIDDEN_FRAME:
                    original()
            finally:
                for name in changes.keys() & os.environ.keys():
                    os.putenv(name, os.environ[name])

    def traced_execv(path: Any, argv: Any, /) -> None:  # noqa: ANN401  # passed on
        with HIDDEN_FRAME:
            replace(path, argv, None, functools.partial(execv, path, argv))

    def traced_execve(path: Any, argv: Any, env: Any) -> None:  # noqa: ANN401  # passed on
        with HIDDEN_FRAME:
            replace(path, argv, env, functools.partial(execve, path, argv, env))

    replace_built_in(os, "execv", traced_execv)
    replace_built_in(os, "execve", traced_execve)
    if execve in os.supports_fd:
        os.supports_fd.add(os.execve)


def _runs_python(path: str, argv: Sequence[str]) -> bool:
    """Return whether executing `path` starts a Python that runs the start-up hook."""
    words = [os.fsdecode(word) for word in (path, *argv[1:])]
    try:
        with open(path, "rb") as file:  # noqa: PTH123  # may be bytes
            line = file.readline(_MAX_SHEBANG_BYTES)
    except OSError:
        line = b""
    if line.startswith(b"#!"):
        words = [w for w in os.fsdecode(line[2:]).split() if not w.endswith("/env")]
    if not words or not _PYTHON.fullmatch(os.path.basename(words[0])):  # noqa: PTH119  # a string
        return False
    for word in words[1:]:
        if not word.startswith("-"):
            break
        if _SKIPS_START_UP_HOOK.fullmatch(word):
            return False
    return True
