"""Code objects that run each call of a function through a wrapper.

A wrapper in the module's namespace would come too late: decorators and tables, such as a
worker's list of tasks, take the function while the module is still being imported. So the
function's code is replaced by a stub with the same signature, which creates the original
function, wraps it and calls it.
"""

import ast
import copy
import inspect
import operator
import sys
from collections.abc import Callable
from types import CellType, CodeType, FunctionType
from typing import Any, Final, TypeAlias, final

from typing_extensions import override

from zerostate.telemetry.profiling.stacks import JOB_STUB
from zerostate.telemetry.runtime.hidden_frame import hide_frame
from zerostate.telemetry.traced_generators import first_resumption

Wrap: TypeAlias = Callable[[Callable[..., Any]], Callable[..., Any]]

# Only the names of parameters and variables are inserted, and they come from compiled code.
# The stub has the program's globals, so it reaches ours through a constant.
_STUB: Final = """
def enclosing({free}):
    {keyword}def stub({parameters}):
        "the docstring"
        def {original}():
            {free}
            pass
        try:
{body}
        except:
            "the hooks".hide()
            raise
"""

_CALL: Final = '"the hooks".wrap({original})({arguments})'

# `yield from` has no asynchronous form.
_DELEGATE: Final = """
_zerostate_items = {call}
_zerostate_step = "the hooks".start(_zerostate_items)
while True:
    try:
        _zerostate_item = await _zerostate_step
    except "the hooks".End:
        return
    try:
        _zerostate_step = _zerostate_items.asend((yield _zerostate_item))
    except "the hooks".Any as _zerostate_error:
        _zerostate_step = _zerostate_items.athrow(_zerostate_error)
"""

_BODIES: Final = {
    0: ("", "return {call}"),
    inspect.CO_GENERATOR: ("", "return (yield from {call})"),
    inspect.CO_COROUTINE: ("async ", "return await {call}"),
    inspect.CO_ASYNC_GENERATOR: ("async ", _DELEGATE),
}
"""The keyword and the body of a stub, by the flag of the function's kind."""


@final
class _Hooks:
    """The objects that a stub needs."""

    End, Any = StopAsyncIteration, BaseException
    start = staticmethod(first_resumption)

    def __init__(self, wrap: Wrap) -> None:
        self.wrap = wrap

    @staticmethod
    def hide() -> None:
        if error := sys.exception():
            hide_frame(error)

    @override
    def __reduce__(self) -> tuple[object, ...]:
        # cloudpickle sends a script's functions by value, to hosts that may lack ZeroState.
        untraced = {
            "wrap": copy.copy,
            "hide": tuple,
            "start": operator.methodcaller("asend", None),
            "End": self.End,
            "Any": self.Any,
        }
        return type, ("Hooks", (), untraced)


def wrapped_code(code: CodeType, wrap: Wrap) -> CodeType:
    """Return a replacement for the code of a function, which calls ``wrap(function)``."""
    tree = ast.parse(_source(code))
    for node in ast.walk(tree):
        if hasattr(node, "lineno"):
            # `inspect` then finds the function's source.
            line = code.co_firstlineno
            vars(node).update(lineno=line, end_lineno=line)
            vars(node).update(col_offset=0, end_col_offset=0)
    module = compile(tree, code.co_filename, "exec", dont_inherit=True)
    stub = _nested(_nested(module))
    if not stub.co_freevars == _nested(stub).co_freevars == code.co_freevars:
        raise ValueError(f"cannot reproduce the closure of {code.co_qualname}")
    constants: dict[object, object] = {
        "the docstring": _docstring(code),
        "the hooks": _Hooks(wrap),
        _nested(stub): code,
    }
    return stub.replace(
        co_name=code.co_name,
        co_qualname=code.co_qualname,
        co_consts=tuple(constants.get(each, each) for each in stub.co_consts),
    )


def _source(code: CodeType) -> str:
    kind = next((flag for flag in _BODIES if code.co_flags & flag), 0)
    keyword, body = _BODIES[kind]
    parameters, arguments = _signature(code)
    call = _CALL.format(original=JOB_STUB, arguments=arguments)
    lines = body.format(call=call).splitlines()
    return _STUB.format(
        free=", ".join(code.co_freevars),
        original=JOB_STUB,
        keyword=keyword,
        parameters=parameters,
        body="\n".join(" " * 12 + line for line in lines),
    )


def _signature(code: CodeType) -> tuple[str, str]:
    """Return the parameters of `code`, and the arguments that pass them on."""
    names = iter(code.co_varnames)
    arguments = [next(names) for _ in range(code.co_argcount)]
    keywords = [next(names) for _ in range(code.co_kwonlyargcount)]
    parameters = list(arguments)
    if code.co_posonlyargcount:
        parameters.insert(code.co_posonlyargcount, "/")
    if code.co_flags & inspect.CO_VARARGS:
        arguments.append(f"*{next(names)}")
        parameters.append(arguments[-1])
    elif keywords:
        parameters.append("*")
    parameters += keywords
    arguments += [f"{name}={name}" for name in keywords]
    if code.co_flags & inspect.CO_VARKEYWORDS:
        arguments.append(f"**{next(names)}")
        parameters.append(arguments[-1])
    return ", ".join(parameters), ", ".join(arguments)


def _nested(code: CodeType) -> CodeType:
    return next(each for each in code.co_consts if isinstance(each, CodeType))


def _docstring(code: CodeType) -> str | None:
    closure = tuple(CellType() for _ in code.co_freevars)
    return FunctionType(code, {}, closure=closure).__doc__
