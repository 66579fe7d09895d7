"""The description of another project's function that ZeroState recognises on a stack."""

from enum import Enum, auto
from operator import attrgetter
from types import CodeType, ModuleType
from typing import Final, NamedTuple

MAX_DECORATORS: Final = 16
"""Wrappers that are removed from a function; a chain of them may be circular."""


class Role(Enum):
    """What a function does, and what its variable holds."""

    WORKER = auto()
    """Runs a job in a thread. The variable is its context, or that context's ``run``."""
    DELEGATE = auto()
    """Waits for a worker, whichever library functions it calls to do so."""
    JOIN = auto()
    """Usually waits for another thread or task, if it is the innermost function."""
    LOOP = auto()
    """Runs an event loop. The variable is the loop, if it is one of asyncio."""
    RUN = auto()
    """Runs tasks until one of them is complete."""
    TEMPLATE_NODE = auto()
    """Renders a part of a template. The variable is the node."""
    TEMPLATE_MODULE = auto()
    """Stores a template among the globals of its code. The variable is the key."""
    VIEW = auto()
    """Calls a view, which is the variable."""
    CALLER = auto()
    """Is recognised by its name alone."""


class Frame(NamedTuple):
    """A function and its variable. Each has one name per release that renamed it.

    Attributes:
        functions: Qualified names; one of them must exist.
        variables: Names such as ``self.job``; the function must use one of them.
    """

    role: Role
    functions: tuple[str, ...]
    variables: tuple[str, ...] = ()

    def find(self, module: ModuleType) -> list[tuple[CodeType, str]]:
        """Return the code of each function that `module` has, and its variable's name."""
        codes = (_code_of(module, function) for function in self.functions)
        return [
            (code, variable)
            for code in filter(None, codes)
            for variable in self.variables or ("",)
            if not variable or self._uses(code, variable)
        ]

    def _uses(self, code: CodeType, variable: str) -> bool:
        if self.role is Role.TEMPLATE_MODULE:
            return variable in code.co_consts
        name, *attributes = variable.split(".")
        is_local = name in code.co_varnames + code.co_cellvars + code.co_freevars
        return is_local and set(attributes) <= set(code.co_names)

    def describe(self) -> str:
        functions, variables = " or ".join(self.functions), " or ".join(self.variables)
        return f"{functions} with the variable {variables}" if variables else functions


def _code_of(module: ModuleType, qualified_name: str) -> CodeType | None:
    outermost, *nested = qualified_name.split(".<locals>.")
    try:
        function = attrgetter(outermost)(module)
        for _ in range(MAX_DECORATORS):
            function = getattr(function, "__wrapped__", function)
        code: CodeType | None = function.__code__
    except AttributeError:
        return None
    for name in nested:
        constants = () if code is None else code.co_consts
        inner = (each for each in constants if isinstance(each, CodeType))
        code = next((each for each in inner if each.co_name == name), None)
    return code
