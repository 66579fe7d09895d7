"""Static analysis of the import statements of a Python file."""

import ast
import hashlib
import re
import sys
import warnings
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from zerostate._base.caches import LruCache

_MAX_CACHE_BYTES: Final = 4 << 20
"""Capacity of `_analysed`, enough for several hundred files."""

_STANDARD: Final = sys.stdlib_module_names | {
    *("__main__", "sitecustomize", "test"),
    # The sandbox runs Python 3.12, and 3.13 removed these.
    *("aifc", "audioop", "cgi", "cgitb", "chunk", "crypt", "imghdr", "lib2to3"),
    *("mailcap", "nntplib", "pipes", "sndhdr", "sunau", "telnetlib", "uu", "xdrlib"),
}

_INERT_CALLS: Final = frozenset(
    {"re.compile", "logging.getLogger", "logging.basicConfig", "Path", "TypeVar"}
    | {"namedtuple", "dataclass", "field", "frozenset", "set", "property"}
    | {"classmethod", "staticmethod", "warnings.filterwarnings"}
)
"""Common calls and decorators of a module's preamble that neither exit nor provide modules."""

_IMPORT_ERRORS: Final = re.compile(
    r"\b(?:ImportError|ModuleNotFoundError|Exception|BaseException)\b"
)
_LINE: Final = re.compile(rb"^([ \t]*)[^\s#)]", re.MULTILINE)
_STATEMENT: Final = re.compile(
    rb"((?:try|except|if|elif|else|with|def)\b.*:[ \t]*)?"
    rb"((?:from [\w.]+ )?import (?:\([^()]*\)|.+))"
)
_DEFINITION: Final = re.compile(rb"(?:async def|def|class) ")
_MAIN_GUARD: Final = re.compile(rb"if __name__ *== *['\"]__main__['\"] *:")
_MAIN_TESTS: Final = ("__name__ == '__main__'", "'__main__' == __name__")
_BRANCHING: Final = (
    ast.Try,
    ast.TryStar,
    ast.ListComp,
    ast.SetComp,
    ast.DictComp,
    ast.GeneratorExp,
)


class Need(IntEnum):
    """How certainly a file needs a module, in ascending order."""

    OPTIONAL = 0
    """The file handles a failure of the import."""

    CONDITIONAL = 1

    PRESUMED = 2
    """An unguarded call or unparsed line that looks like an import."""

    IN_FUNCTION = 3
    TOP_LEVEL = 4

    LEADING = 5
    """No earlier statement of the file can exit or provide the module."""


@dataclass(frozen=True, slots=True)
class Import:
    module: str
    """The absolute name."""

    members: tuple[str, ...]
    need: Need

    @property
    def package(self) -> str:
        """The top-level name."""
        return self.module.partition(".")[0]

    def candidates(self) -> Iterator[str]:
        """Yield the modules that the statement may load, parents first."""
        parts = self.module.split(".")
        yield from (".".join(parts[: index + 1]) for index in range(len(parts)))
        yield from (f"{self.module}.{name}" for name in self.members if name != "*")


@dataclass(frozen=True, slots=True)
class Analysis:
    imports: tuple[Import, ...]

    is_inert: bool
    """Whether the file's own statements can neither exit nor provide a module."""


_analysed: Final = LruCache[tuple[str, bytes, bool], Analysis](_MAX_CACHE_BYTES)
"""Recent results, because a client resolves its script for each task that it submits."""


def is_standard(package: str) -> bool:
    """Return whether a top-level name may belong to the sandbox's standard library."""
    return package in _STANDARD


def analyse(name: str, source: bytes, *, is_main: bool = False) -> Analysis:
    """Return the imports of the file with the relative path `name`, in source order.

    The sandbox's Python may be newer than this one, so a file that cannot be parsed is
    searched line by line, as is one whose expressions are nested too deeply.
    """
    key = name, hashlib.sha256(source).digest(), is_main
    if cached := _analysed.get(key):
        return cached
    package = name.split("/")[:-1]
    analysis: Analysis | None = None
    if (statements := _parse(source)) is not None:
        with suppress(RecursionError):  # from ast.unparse
            analysis = _analyse_tree(statements, package, is_main=is_main)
    if analysis is None:
        imports = _search_lines(source, package, is_main=is_main)
        analysis = Analysis(tuple(imports), is_inert=False)
    _analysed.put(key, analysis)
    return analysis


def _analyse_tree(
    statements: list[ast.stmt], package: list[str], *, is_main: bool
) -> Analysis:
    need = Need.LEADING
    imports: list[Import] = []
    for statement in _executed(statements, is_main=is_main):
        if not _is_inert(statement):
            need = min(need, Need.TOP_LEVEL)
        imports += _imports(statement, need, package)
    return Analysis(tuple(imports), is_inert=need is Need.LEADING)


def _search_lines(
    source: bytes, package: list[str], *, is_main: bool
) -> Iterator[Import]:
    """Yield the imports of unparsed source, and infer their guards from the indentation."""
    blocks: list[tuple[int, Need]] = [(-1, Need.PRESUMED)]
    for line in _LINE.finditer(source):
        indent, start = len(line[1]), line.end(1)
        while blocks[-1][0] >= indent:
            blocks.pop()
        outer = blocks[-1][1]
        is_entry = is_main and _MAIN_GUARD.match(source, start)
        inner = (
            outer if is_entry or _DEFINITION.match(source, start) else Need.CONDITIONAL
        )
        blocks.append((indent, inner))
        if found := _STATEMENT.match(source, start):
            header, text = found.groups()
            for statement in _parse(text) or ():
                yield from _imports(statement, inner if header else outer, package)


def _parse(source: bytes) -> list[ast.stmt] | None:
    try:
        with warnings.catch_warnings(action="ignore"):
            return ast.parse(source).body
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        return None


def _executed(statements: list[ast.stmt], *, is_main: bool) -> Iterator[ast.stmt]:
    """Replace the conditions whose value is known by the branch that runs."""
    for statement in statements:
        if not isinstance(statement, ast.If):
            yield statement
        elif (test := ast.unparse(statement.test)) in _MAIN_TESTS:
            yield from statement.body if is_main else statement.orelse
        elif re.fullmatch(r"(\w+\.)?TYPE_CHECKING|False", test):
            yield from statement.orelse
        else:
            yield statement


def _is_inert(statement: ast.stmt) -> bool:
    expressions: list[ast.expr]
    match statement:
        case ast.Import() | ast.ImportFrom() | ast.Pass() | ast.AnnAssign(value=None):
            return True
        case ast.ClassDef() if not all(map(_is_inert, statement.body)):
            return False
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
            expressions = [
                node if isinstance(node, ast.Call) else ast.Call(node, [], [])
                for node in statement.decorator_list
            ]
        case (
            ast.Expr(value=value)
            | ast.Assign(targets=[ast.Name()], value=value)
            | ast.AnnAssign(target=ast.Name(), value=ast.expr() as value)
        ):
            expressions = [value]
        case _:
            return False
    return all(
        ast.unparse(node.func) in _INERT_CALLS
        for expression in expressions
        for node in ast.walk(expression)
        if isinstance(node, ast.Call)
    )


def _imports(statement: ast.stmt, most: Need, package: list[str]) -> Iterator[Import]:
    # Not recursive, because generated expressions can be very deep.
    pending: list[tuple[ast.AST, Need]] = [(statement, most)]
    while pending:
        node, need = pending.pop()
        match node:
            case ast.Import():
                yield from (Import(alias.name, (), need) for alias in node.names)
            case ast.ImportFrom(level=level) if level <= len(package):
                base = package[: len(package) + 1 - level] if level else []
                module = ".".join([*base, node.module] if node.module else base)
                yield Import(module, tuple(alias.name for alias in node.names), need)
            case ast.Call(
                func=ast.Name(id="import_module" | "__import__")
                | ast.Attribute(attr="import_module"),
                args=[ast.Constant(value=str(module))],
            ) if all(map(str.isidentifier, module.split("."))):
                yield Import(module, (), min(need, Need.PRESUMED))
            case _:
                children = list(ast.iter_child_nodes(node))
                pending += (
                    (child, min(need, _need_within(node, child)))
                    for child in reversed(children)
                )


def _need_within(parent: ast.AST, child: ast.AST) -> Need:
    match parent:
        case ast.Try() | ast.TryStar() if child in parent.body:
            has_fallback = any(map(_is_fallback, parent.handlers))
            return Need.OPTIONAL if has_fallback else Need.TOP_LEVEL
        case ast.With() if _names_import_error(parent.items):
            return Need.OPTIONAL  # contextlib.suppress
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.Lambda():
            return Need.IN_FUNCTION
        case (
            ast.If(test=first)
            | ast.IfExp(test=first)
            | ast.While(test=first)
            | ast.For(iter=first)
            | ast.AsyncFor(iter=first)
            | ast.Match(subject=first)
            | ast.BoolOp(values=[first, *_])
        ) if child is not first:
            return Need.CONDITIONAL
        case _:
            return (
                Need.CONDITIONAL if isinstance(parent, _BRANCHING) else Need.TOP_LEVEL
            )


def _is_fallback(handler: ast.ExceptHandler) -> bool:
    match handler.body[-1]:
        case (
            ast.Raise()
            | ast.Expr(
                value=ast.Call(func=ast.Name(id="exit") | ast.Attribute(attr="exit"))
            )
        ):
            return False
        case _:
            return handler.type is None or _names_import_error([handler.type])


def _names_import_error(nodes: Iterable[ast.AST]) -> bool:
    return any(_IMPORT_ERRORS.search(ast.unparse(node)) for node in nodes)
