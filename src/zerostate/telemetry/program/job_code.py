"""Code objects that run each call of a function inside a context manager.

A wrapper in the module's namespace would come too late: decorators and tables, such as a
worker's list of tasks, take the function while the module is still being imported. So the
function's code is replaced by a stub with the same signature, which creates the original
function and calls it.
"""

import ast
import copy
import functools
import inspect
import operator
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from types import CellType, CodeType, FunctionType
from typing import Final, NamedTuple, TypeAlias, final

from typing_extensions import override

from zerostate.telemetry.profiling.stacks import JOB_STUB
from zerostate.telemetry.runtime.hidden_frame import hide_frame
from zerostate.telemetry.traced_generators import (
    first_resumption,
    wrap_async_generator,
    wrap_generator,
)

NewBlock: TypeAlias = Callable[[], AbstractContextManager[object]]

# Only the names of parameters and variables are inserted, and they come from compiled code.
# The stub has the program's globals, so it reaches its hooks through a constant.
_STUB: Final = """
def enclosing({free}):
    {keyword}def stub({parameters}):
        "the docstring"
        def {original}():
            {free}
            pass
        with "the hooks".{block}():
            try:
{body}
            except:
                "the hooks".hide()
                raise
"""

# `yield from` has no asynchronous form.
_DELEGATE: Final = """
_zerostate_items = "the hooks".wrap_async({original})({arguments})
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


class _Kind(NamedTuple):
    keyword: str
    block: str
    """A generator's block must not stay open while it is suspended, so a wrapper enters it."""
    body: str


_KINDS: Final = {
    0: _Kind("", "block", "return {original}({arguments})"),
    inspect.CO_COROUTINE: _Kind(
        "async ", "block", "return await {original}({arguments})"
    ),
    inspect.CO_GENERATOR: _Kind(
        "", "no_block", 'return (yield from "the hooks".wrap({original})({arguments}))'
    ),
    inspect.CO_ASYNC_GENERATOR: _Kind("async ", "no_block", _DELEGATE),
}
"""By the flag of the function's code."""


@final
class _Hooks:
    """The objects that a stub needs."""

    End, Any, no_block = StopAsyncIteration, BaseException, nullcontext
    start = staticmethod(first_resumption)

    def __init__(self, new_block: NewBlock) -> None:
        self.block = new_block
        self.wrap = functools.partial(wrap_generator, new_block=new_block)
        self.wrap_async = functools.partial(wrap_async_generator, new_block=new_block)

    @staticmethod
    def hide() -> None:
        if error := sys.exception():
            hide_frame(error)
            # The wrapper of a generator follows the stub.
            rest = error.__traceback__
            if rest and rest.tb_frame.f_globals is wrap_generator.__globals__:
                hide_frame(error)

    @override
    def __reduce__(self) -> tuple[object, ...]:
        # cloudpickle sends a script's functions by value, to hosts that may lack ZeroState.
        untraced = {
            **dict.fromkeys(("block", "no_block"), nullcontext),
            **dict.fromkeys(("wrap", "wrap_async"), copy.copy),
            "hide": tuple,
            "start": operator.methodcaller("asend", None),
            "End": self.End,
            "Any": self.Any,
        }
        return type, ("Hooks", (), untraced)


def wrapped_code(code: CodeType, new_block: NewBlock) -> CodeType:
    """Return a replacement for the code of a function, which runs each call in a new block."""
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
        "the hooks": _Hooks(new_block),
        _nested(stub): _delegating(code),
    }
    return stub.replace(
        co_name=code.co_name,
        co_qualname=code.co_qualname,
        co_consts=tuple(constants.get(each, each) for each in stub.co_consts),
    )


def _delegating(code: CodeType) -> CodeType:
    """Let a generator delegate to coroutines; `types.coroutine` would mark only the stub."""
    if not code.co_flags & inspect.CO_GENERATOR:
        return code
    return code.replace(co_flags=code.co_flags | inspect.CO_ITERABLE_COROUTINE)


def _source(code: CodeType) -> str:
    kind = _KINDS[next((flag for flag in _KINDS if code.co_flags & flag), 0)]
    parameters, arguments = _signature(code)
    lines = kind.body.format(original=JOB_STUB, arguments=arguments).splitlines()
    return _STUB.format(
        free=", ".join(code.co_freevars),
        original=JOB_STUB,
        keyword=kind.keyword,
        block=kind.block,
        parameters=parameters,
        body="\n".join(" " * 16 + line for line in lines),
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
