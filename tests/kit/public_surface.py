"""Parser and comparison for the snapshots of tools/release/public_surface.py."""

import ast
import importlib.util
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType

from architecture.repository import ROOT


def import_tool(stem: str) -> ModuleType:
    """Import a script from a directory of tools/, which are not packages."""
    name = f"tools_{stem}"
    if name not in sys.modules:
        (path,) = ROOT.glob(f"tools/*/{stem}.py")
        spec = importlib.util.spec_from_file_location(name, path)
        sys.modules[name] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules[name])
    return sys.modules[name]


def read_surface(path: Path) -> dict[str, list[str]]:
    """Return the lines of each section of a snapshot."""
    sections: dict[str, list[str]] = {}
    lines: list[str] = []
    for line in path.read_text().splitlines():
        if line.startswith("["):
            lines = sections.setdefault(line.strip("[]"), [])
        elif line and not line.startswith("#"):
            lines.append(line)
    return sections


@dataclass(frozen=True)
class Parameter:
    name: str
    default: str | None
    """Source text of the default value; None for a required parameter."""


class Signature:
    """Signature parsed from a snapshot line."""

    def __init__(self, line: str) -> None:
        _, _, parameters = line.partition("(")
        (function,) = ast.parse(f"def _({parameters or ')'}: ...").body
        args = function.args
        both = [*args.posonlyargs, *args.args]
        absent = [None] * (len(both) - len(args.defaults))
        self.positional = _parameters(both, [*absent, *args.defaults])
        self.keyword = {
            parameter.name: parameter
            for parameter in (
                *self.positional[len(args.posonlyargs) :],
                *_parameters(args.kwonlyargs, args.kw_defaults),
            )
        }
        self.has_varargs = args.vararg is not None
        self.has_varkw = args.kwarg is not None
        self.all = {
            parameter.name: parameter for parameter in self.positional
        } | self.keyword


def _parameters(names: list[ast.arg], defaults: list[ast.expr | None]):
    return [
        Parameter(name.arg, None if default is None else ast.unparse(default))
        for name, default in zip(names, defaults, strict=True)
    ]


def name_of(line: str) -> str:
    # `{name:path}` matches everything that `{name}` matches.
    return line.partition("(")[0].replace(":path}", "}")


def breaking_changes(released: str, present: str) -> Iterator[str]:
    """Yield the changes from `released` to `present` that can break a caller."""
    old, new = Signature(released), Signature(present)
    if "(" in released and "(" not in present:
        yield "is not callable"
        return
    for index, parameter in enumerate(old.positional):
        is_unchanged = (
            new.positional[index : index + 1]
            and new.positional[index].name == parameter.name
        )
        if not (is_unchanged or new.has_varargs):
            yield f"argument {index + 1} is not {parameter.name}"
    for name in old.keyword:
        if name not in new.keyword and not new.has_varkw:
            yield f"{name} is not accepted as a keyword"
    for name, parameter in new.all.items():
        before = old.all.get(name)
        if parameter.default is None and (before is None or before.default is not None):
            yield f"{name} is required"
        elif (
            before
            and before.default is not None
            and before.default != parameter.default
        ):
            yield f"default of {name} changed from {before.default} to {parameter.default}"
