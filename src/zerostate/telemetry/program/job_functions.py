"""The functions that ``zerostate run --job`` names, each of whose calls is a trace.

The functions are also traced in subprocesses. The job of a generator lasts from its
first item to its last, and each job links to the span in which it was called.
"""

# ruff: noqa: ANN401  # the arguments are passed on

import functools
import gc
import inspect
import os
import sys
from collections.abc import Callable, Iterator, Sequence
from importlib.machinery import PathFinder, SourceFileLoader, SourcelessFileLoader
from operator import itemgetter
from pathlib import PurePath
from types import CodeType, FrameType, FunctionType
from typing import Any, Final, NamedTuple, final

from zerostate.telemetry.profiling.stacks import is_application_file
from zerostate.telemetry.program.job_code import wrapped_code
from zerostate.telemetry.program.job_spans import SeparateTrace
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME
from zerostate.telemetry.runtime.import_hooks import when_imported

SCOPE: Final = "zerostate.jobs"

MAX_SUGGESTIONS: Final = 8
"""Functions of a module that a message lists."""


class JobName(NamedTuple):
    module: str
    function: str

    def is_in(self, module: str, file: str) -> bool:
        """Return whether `module` is meant, which a program may load under any name."""
        if module == self.module:
            return True
        parts = tuple(self.module.split("."))
        path = PurePath(file.removesuffix(".py").removesuffix("__init__"))
        is_suffix = path.parts[-len(parts) :] == parts
        return is_suffix and is_application_file(file)


@final
class JobFunctions:
    """The replacement of the named functions, when their modules are loaded.

    Args:
        on_call: Called before each job.
    """

    def __init__(
        self,
        names: Sequence[JobName],
        note: Callable[[str], None],
        on_call: Callable[[], None],
    ) -> None:
        self._names, self._note, self._on_call = names, note, on_call
        self._unfound = dict.fromkeys(names, "")
        """Why each function has not been found yet; empty until a module matches."""
        self._main_modules: set[str] = set()
        self._script: _Script | None = None

    def install(self, script: str, main_module: str) -> None:
        """Observe the program, which is `script` or else `main_module`, and its imports."""
        self._main_modules = {main_module, f"{main_module}.__main__"}
        for name in self._names:
            if name.module in sys.modules and name.module != "__main__":
                self._reject(name, f"{name.module} is loaded before the program starts")
        for loader in (SourceFileLoader, SourcelessFileLoader):
            self._observe_loader(loader)
        when_imported("runpy", self._observe_runpy)
        if not main_module:
            self._script = self._observe_script(script)

    def report_missing(self) -> None:
        """Report each function that was not found, unless a child may have imported it."""
        for name, reason in list(self._unfound.items()):
            if reason:
                self._reject(name, reason)
            elif not _has_source(name.module):
                self._reject(name, f"no Python module {name.module} has been imported")
        if self._script is not None and self._script.is_interrupted():
            self._note("--job is ignored: the script has replaced the trace function")

    def _reject(self, name: JobName, reason: str) -> None:
        self._unfound.pop(name, None)
        self._note(f"--job {name.module}:{name.function} is ignored: {reason}")

    def _observe_loader(self, loader: Any) -> None:
        # An import hook would miss ``-m``, and files that a program loads by their path.
        get_code = loader.get_code

        @functools.wraps(get_code)
        def get_job_code(self_: object, fullname: str) -> CodeType | None:
            with HIDDEN_FRAME:
                code: CodeType | None = get_code(self_, fullname)
            if code is None:
                return None
            return self._replacements(fullname, code).get(code, code)

        loader.get_code = get_job_code

    def _observe_runpy(self, runpy: Any) -> None:
        """Cover the script in the children that `multiprocessing` spawns."""
        run_path = runpy.run_path

        @functools.wraps(run_path)
        def run_job_path(path_name: Any, *args: Any, **kwargs: Any) -> Any:
            is_path = isinstance(path_name, str | PurePath)
            script = self._observe_script(str(path_name)) if is_path else None
            try:
                with HIDDEN_FRAME:
                    return run_path(path_name, *args, **kwargs)
            finally:
                if script is not None:
                    script.stop()

        runpy.run_path = run_job_path

    def _observe_script(self, path: str) -> "_Script | None":
        file = os.path.abspath(path)  # noqa: PTH100  # as the interpreter does
        names = [name for name in self._names if name.is_in("__main__", file)]
        if not names or not os.path.isfile(file):  # noqa: PTH113  # never raises
            return None
        if sys.gettrace() is not None:
            for name in names:
                self._reject(
                    name, "a debugger or a coverage tool is tracing the script"
                )
            return None
        return _Script(functools.partial(self._replacements, "__main__"))

    def _replacements(self, module: str, code: CodeType) -> dict[CodeType, CodeType]:
        """Return the new code of each job in a module, and of all that encloses one."""
        file = code.co_filename
        if module == "__main__":
            file = os.path.abspath(file)  # noqa: PTH100  # as the interpreter does
        jobs: set[CodeType] = set()
        for name in self._names:
            is_main = name.module == "__main__" and module in self._main_modules
            if is_main or name.is_in(module, file):
                found = _find(name.function, code)
                jobs.update(found)
                if found:
                    self._unfound.pop(name, None)
                elif name in self._unfound:
                    self._unfound[name] = _absence(name, code)
                    # Otherwise a later module may end in the same name.
                    if module in {name.module, "__main__", *self._main_modules}:
                        self._reject(name, self._unfound[name])
        replacements: dict[CodeType, CodeType] = {}
        if jobs:
            prefix = PurePath(file).stem if module == "__main__" else module
            self._replace(code, jobs, prefix, replacements)
        return replacements

    def _replace(
        self,
        code: CodeType,
        jobs: set[CodeType],
        module: str,
        replacements: dict[CodeType, CodeType],
    ) -> CodeType:
        constants = [
            self._replace(each, jobs, module, replacements)
            if isinstance(each, CodeType)
            else each
            for each in code.co_consts
        ]
        new = code
        if any(a is not b for a, b in zip(constants, code.co_consts, strict=True)):
            new = code.replace(co_consts=tuple(constants))
        if code in jobs:
            name = f"{module}.{_plain_name(code)}"
            try:
                new = wrapped_code(new, functools.partial(self._new_job, name))
            except (SyntaxError, ValueError) as error:
                self._note(f"{name} is not traced as a job: {error}")
        if new is not code:
            replacements[code] = new
        return new

    def _new_job(self, name: str) -> SeparateTrace:
        self._on_call()
        return SeparateTrace(SCOPE, name, {"code.function.name": name})


@final
class _Script:
    """A trace function that replaces the functions of a script as it defines them.

    The interpreter compiles a script without a loader. Tracing slows a program down, so it
    stops after the last definition that matters.
    """

    def __init__(self, replace: Callable[[CodeType], dict[CodeType, CodeType]]) -> None:
        self._replace = replace
        self._pending: list[tuple[int, dict[CodeType, CodeType]]] = []
        """The last line of each top-level definition, and the replacements within it."""
        self._trace: Any = self._await_script
        sys.settrace(self._trace)

    def stop(self) -> None:
        if sys.gettrace() is self._trace:
            sys.settrace(None)

    def is_interrupted(self) -> bool:
        """Return whether the script has ended unobserved, before a replacement."""
        return bool(self._pending) and sys.gettrace() is not self._trace

    def _await_script(self, frame: FrameType, _event: str, _argument: object) -> Any:
        # A script has no spec, unlike the modules that start-up still imports.
        variables = frame.f_globals
        is_script = "__file__" in variables and not variables.get("__spec__")
        if not is_script or frame.f_code.co_name != "<module>":
            return None
        replacements = self._replace(frame.f_code)
        for top in filter(replacements.__contains__, _children(frame.f_code)):
            within = filter(replacements.__contains__, (top, *_descendants(top)))
            last_line = max(line or 0 for *_, line in top.co_lines())
            self._pending.append(
                (last_line, {old: replacements[old] for old in within})
            )
        self._pending.sort(key=itemgetter(0))
        if not self._pending:
            self.stop()
            return None
        # The fastest way to ignore all other frames: none has an attribute named "call".
        self._trace = getattr
        sys.settrace(self._trace)
        return self._follow_script

    def _follow_script(self, frame: FrameType, event: str, _argument: object) -> Any:
        pending = self._pending
        while pending and (event == "return" or frame.f_lineno > pending[0][0]):
            for old, new in pending.pop(0)[1].items():
                _replace_code(old, new)
        if pending:
            return self._follow_script
        frame.f_trace = None
        self.stop()
        return None


def _replace_code(old: CodeType, new: CodeType) -> None:
    # Its name in the module may refer to what a decorator has returned.
    for function in gc.get_referrers(old):
        if type(function) is FunctionType and function.__code__ is old:
            function.__code__ = new


def _plain_name(code: CodeType) -> str:
    return code.co_qualname.replace("<locals>.", "")


def _is_named_function(code: CodeType) -> bool:
    """Return False for a module, a class, a lambda, a comprehension or annotations."""
    is_named = code.co_name.isidentifier() and code.co_name != "__annotate__"
    return is_named and bool(code.co_flags & inspect.CO_OPTIMIZED)


def _children(code: CodeType) -> list[CodeType]:
    return [each for each in code.co_consts if isinstance(each, CodeType)]


def _descendants(code: CodeType) -> Iterator[CodeType]:
    for child in _children(code):
        yield child
        yield from _descendants(child)


def _find(function: str, module: CodeType) -> list[CodeType]:
    """Return the functions with this qualified name, or else with this last part of it."""
    codes = list(filter(_is_named_function, _descendants(module)))
    exact = [code for code in codes if _plain_name(code) == function]
    return exact or [
        code for code in codes if _plain_name(code).endswith(f".{function}")
    ]


def _absence(name: JobName, module: CodeType) -> str:
    reason = f"{name.module} does not define a function {name.function}"
    if name.function.partition(".")[0] in module.co_names:
        return f"{reason}; name a function or method, and the module that defines it"
    names = list(map(_plain_name, filter(_is_named_function, _descendants(module))))
    listed = ", ".join(names[:MAX_SUGGESTIONS])
    more = " and others" if len(names) > MAX_SUGGESTIONS else ""
    return f"{reason}; it defines {listed}{more}" if names else reason


def _has_source(module: str) -> bool:
    path: Sequence[str] = [*sys.path, ""]
    spec = None
    for part in module.split("."):
        spec = PathFinder.find_spec(part, path)
        if spec is None:
            return False
        path = list(spec.submodule_search_locations or ())
    return spec is not None and str(spec.origin).endswith(".py")
