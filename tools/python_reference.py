"""The signatures of a module's public names, for the Python API reference.

They are read from the source, because evaluated annotations lose their aliases and differ
between Python versions.
"""

import ast
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from inspect import ismodule

from generate_semconv import ROOT

Function = ast.FunctionDef | ast.AsyncFunctionDef
Definition = Function | ast.ClassDef


@cache
def definitions(module: str) -> dict[str, Definition]:
    """Return the functions and classes that `module` defines; of overloads, the last."""
    path = ROOT.joinpath("src", *module.split("."))
    source = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
    body = ast.parse(source.read_text(encoding="utf-8")).body
    return {node.name: node for node in body if isinstance(node, Definition)}


def public_names(module: str) -> dict[str, Definition | None]:
    """Return the definition of each public name, or None for a constant or type alias."""
    loaded = import_module(module)
    names = getattr(loaded, "__all__", None) or definitions(module)
    found = {}
    for name in names:
        if not name.startswith("_") and not ismodule(getattr(loaded, name)):
            origin = getattr(getattr(loaded, name), "__module__", module)
            is_ours = origin.partition(".")[0] == "zerostate"
            found[name] = definitions(origin).get(name) if is_ours else None
    return found


def summary(node: Definition) -> str:
    """Return the first paragraph of a docstring."""
    return (ast.get_docstring(node) or "").partition("\n\n")[0]


def signature(node: Definition) -> str:
    """Format a function's signature, or a class with its constructor or its bases."""
    if isinstance(node, ast.ClassDef):
        if constructor := _methods(node).get("__init__"):
            return f"class {node.name}({_parameters(constructor)})"
        bases = ", ".join(map(ast.unparse, node.bases))
        return f"class {node.name}({bases})" if bases else f"class {node.name}"
    decorators = [ast.unparse(decorator) for decorator in node.decorator_list]
    returns = ast.unparse(node.returns) if node.returns else "None"
    if "property" in decorators:
        return f"{node.name}: {returns}"
    words = [
        f"@{name}"
        for name in decorators
        if name.endswith(("contextmanager", "classmethod", "staticmethod"))
    ]
    if isinstance(node, ast.AsyncFunctionDef):
        words.append("async")
    return " ".join([*words, f"{node.name}({_parameters(node)}) -> {returns}"])


def members(node: ast.ClassDef) -> Iterator[tuple[str, str]]:
    """Yield the declaration and the summary of each public field and method of a class."""
    for item in node.body:
        match item:
            case ast.AnnAssign(ast.Name(name)) | ast.Assign([ast.Name(name)]):
                if not name.startswith("_"):
                    yield ast.unparse(item), ""
    for name, method in _methods(node).items():
        if not name.startswith("_"):
            yield signature(method), summary(method)


def _methods(node: ast.ClassDef) -> dict[str, Function]:
    return {
        item.name: item
        for item in node.body
        if isinstance(item, Function)
        and not any(ast.unparse(d).endswith(".setter") for d in item.decorator_list)
    }


def _parameters(node: Function) -> str:
    text = ast.unparse(node.args)
    first, _, rest = text.partition(", ")
    return rest.removeprefix("/, ") if first in {"self", "cls"} else text
