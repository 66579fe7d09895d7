"""The other handlers in the file of a known one.

Stack samples find only slow functions. A handler that fails immediately needs a trace too.
"""

import ast
import linecache
from collections.abc import Iterator
from typing import TypeAlias

_Function: TypeAlias = ast.FunctionDef | ast.AsyncFunctionDef


def similar_handlers(file: str, function: str) -> list[str]:
    """Return the qualified names of the handlers beside `function`, if it is one itself.

    A handler is a public function that its own file never calls, so a library must do so.
    """
    try:
        module = ast.parse("".join(linecache.getlines(file)))
    except (SyntaxError, ValueError, RecursionError):
        return []
    called = {
        getattr(node.func, "id", None) or getattr(node.func, "attr", None)
        for node in ast.walk(module)
        if isinstance(node, ast.Call)
    }
    *scope, name = function.split(".")
    if name in called:
        return []
    return [
        ".".join([*scope, node.name])
        for node in _functions(module, scope)
        if node.name not in {name, *called} and _may_be_handler(node)
    ]


def _functions(parent: ast.AST, scope: list[str]) -> Iterator[_Function]:
    """Yield the functions that are defined directly in a scope below `parent`."""
    for node in ast.iter_child_nodes(parent):
        if not isinstance(node, _Function | ast.ClassDef):
            yield from _functions(node, scope)
        elif scope and node.name == scope[0]:
            yield from _functions(node, scope[1:])
        elif not scope and isinstance(node, _Function):
            yield node


def _may_be_handler(function: _Function) -> bool:
    # The job of an entry point, or of a loop, would last as long as the program.
    has_loop = any(isinstance(node, ast.While) for node in function.body)
    is_property = any(
        ast.unparse(each).endswith(("property", ".setter"))
        for each in function.decorator_list
    )
    is_private = function.name.startswith("_")
    return not (has_loop or is_property or is_private or function.name == "main")
