"""The signatures of a module's public names, for the Python API reference.

They are read from the source, because evaluated annotations lose their aliases and differ
between Python versions.
"""

import ast
import re
from collections.abc import Iterator, Sequence
from functools import cache
from importlib import import_module
from inspect import ismodule

from generate_semconv import ROOT

from zerostate.semconv import spans
from zerostate.semconv.model import SpanSpec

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


def markdown(text: str) -> str:
    """Convert a docstring or help text to one line of Markdown."""
    text = " ".join(text.replace("``", "`").split())
    # Outside code spans, these characters would be markup.
    return re.sub(r"(`[^`]*`)|([*<])", lambda match: match[1] or rf"\{match[2]}", text)


def signature(node: Definition) -> str:
    """Format a function's signature, or a class with its constructor or its bases."""
    if isinstance(node, ast.ClassDef):
        if constructor := _methods(node).get("__init__"):
            return f"class {node.name}({_parameters(constructor)})"
        bases = ", ".join(base for base in _bases(node) if not base.startswith("_"))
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
    words.append(f"{node.name}({_parameters(node)})")
    if returns != "None" and started_span(node) is None:
        words.append(f"-> {returns}")
    return " ".join(words)


def started_span(node: Function) -> SpanSpec | None:
    """Return the registered span of a layer tracer's method, if it has exactly one."""
    names = set(re.findall(r"\bspans\.([A-Z][A-Z0-9_]+)\b", ast.unparse(node)))
    is_tracer = node.name.startswith("trace_") and len(names) == 1
    return getattr(spans, names.pop()) if is_tracer else None


def members(node: ast.ClassDef, omitted: Sequence[str]) -> Iterator[str]:
    """Yield a list item for each public field and method of a class."""
    for item in node.body:
        match item:
            case ast.Assign([ast.Name(name)], ast.Constant(value)) if (
                "StrEnum" in _bases(node) and value == name.lower()
            ):
                yield f"- `{name}`"
            case ast.AnnAssign(ast.Name(name)) | ast.Assign([ast.Name(name)]):
                if not name.startswith("_"):
                    yield f"- `{ast.unparse(item)}`"
    for name, method in _methods(node).items():
        if not name.startswith("_") and name not in omitted:
            yield function_item(method)


def function_item(node: Function) -> str:
    """Format a function as a list item. The span reference describes what a tracer records."""
    text = markdown(summary(node))
    if span := started_span(node):
        anchor = re.sub(r"\W", "", span.name)
        kind = span.kind.lower()
        anchor += "" if kind == "internal" else f"-{kind}"
        text = f"[`{span.name}`](span-reference.md#{anchor})"
    return f"- `{signature(node)}`{text and ': '}{text}"


def _bases(node: ast.ClassDef) -> list[str]:
    return [ast.unparse(base) for base in node.bases]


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
