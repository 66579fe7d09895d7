"""The page's modules as one script, which a browser loads many times as fast.

Each module stays as it is written, in a function that runs when the module is first needed.
Only its imports and exports are others.
"""

import re
from collections.abc import Mapping
from posixpath import dirname, join, normpath
from typing import Final

# Patterns that begin with plain text are found ten times as fast.
_IMPORT: Final = re.compile(r'\nimport (\{[^}]*\}|\w+) from "(\.[^"]+)";')
_LATER: Final = re.compile(r'import\("(\.[^"]+)"\)(?!\.)')
"""A module that is loaded when it is needed; with a dot behind it, it is a type."""

_EXPORT: Final = re.compile(
    r"\nexport (?=(?:async )?(?:function\*?|class|const) (\w+))"
)
_EXPORTS: Final = re.compile(r"export ?\{([^}]*)\};?")
"""What libraries end with."""

_AS: Final = re.compile(r"([\w$]+) as ([\w$]+)")
_FROM: Final = r"\1: \2"
_TO: Final = r"\2: \1"

_HEAD: Final = """\
"use strict";
const $made = {};
const $modules = {};
const $need = (name) => ($made[name] ??= $modules[name]());
const $later = (name) => Promise.resolve(name).then($need);
"""


def one_script(
    modules: Mapping[str, str], first: str, *, is_sequel: bool = False
) -> str:
    """Return a script that does what `first` does, with the others in it.

    Args:
        modules: Their texts, by path. They may not import each other in a circle.
        first: The path of the one to begin with.
        is_sequel: Whether another such script ran before, as a classic script. These
            modules may then import those.
    """
    parts = [
        f'"{path}"() {{\n{_body(path, text)}\n}},\n' for path, text in modules.items()
    ]
    head = "" if is_sequel else _HEAD
    return (
        f'{head}Object.assign($modules, {{\n{"".join(parts)}}});\n$later("{first}");\n'
    )


def needed_by(modules: Mapping[str, str], first: str) -> dict[str, str]:
    """Return the module `first`, and all that must be there before it runs."""
    paths = [first]
    for path in paths:
        imported = (_resolved(path, one) for _, one in _IMPORT.findall(modules[path]))
        paths.extend(one for one in imported if one not in paths)
    return {path: modules[path] for path in paths}


def _resolved(path: str, relative: str) -> str:
    return normpath(join(dirname(path), relative))


def _body(path: str, text: str) -> str:
    """Return a module as the body of a function that returns what it exports."""

    def needed(relative: str) -> str:
        return f'("{_resolved(path, relative)}")'

    def imported(found: re.Match[str]) -> str:
        names = found[1] if found[1][0] == "{" else f"{{ default as {found[1]} }}"
        return f"\nconst {_AS.sub(_FROM, names)} = $need{needed(found[2])};"

    if listed := _EXPORTS.search(text):
        exported = [_AS.sub(_TO, name.strip()) for name in listed[1].split(",")]
    else:
        exported = _EXPORT.findall(text)
    text = _IMPORT.sub(imported, text)
    text = _LATER.sub(lambda found: f"$later{needed(found[1])}", text)
    text = _EXPORTS.sub("", _EXPORT.sub("\n", text))
    return f"{text}\nreturn {{ {', '.join(exported)} }};"
