"""Hooks for the ways in which a program starts, replaces and ends processes."""

import functools
import os
import re
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any, Final, NoReturn

from opentelemetry import trace

from zerostate.telemetry.environment import CONTEXT_VARIABLES, child_environment
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME, replace_built_in

_POSITION_OF_ENV: Final = 10
"""Index of ``env`` among the positional arguments of `subprocess.Popen`."""

_PYTHON: Final = re.compile(r"python[\d.]*[tw]?(\.exe)?")
_SKIPS_START_UP_HOOK: Final = re.compile(r"-[A-Za-z]*[EIS][A-Za-z]*")
_MAX_SHEBANG_BYTES: Final = 256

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
