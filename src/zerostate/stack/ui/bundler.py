"""A minimal bundler for the UI's ES modules; one script loads much faster than many.

Each module is wrapped in a function that runs on first import. Only its import and
export statements are rewritten.

They are found with regular expressions, so the modules may use only these forms:

- `import { a, b as c } from "./x.js";` at the start of a line, with a relative path in
  double quotes;
- `import name from "./x.js";` for the default export of a vendored library;
- `import("./x.js")`, not directly followed by a dot, which marks a JSDoc type;
- `export` before `function`, `async function`, `class`, or a `const` with one name.

`import *`, `export default`, `export let`, re-exports, top-level `await` and import
cycles are not supported.
"""

import re
from collections.abc import Mapping
from posixpath import dirname, join, normpath
from typing import Final

# Patterns with a literal prefix are matched ten times as fast.
_IMPORT: Final = re.compile(r'\nimport (\{[^}]*\}|\w+) from "(\.[^"]+)";')
_DYNAMIC_IMPORT: Final = re.compile(r'import\("(\.[^"]+)"\)(?!\.)')
"""A dynamic import. When followed by a dot, it is a JSDoc type reference instead."""

_EXPORT: Final = re.compile(
    r"\nexport (?=(?:async )?(?:function\*?|class|const) (\w+))"
)
_EXPORTS: Final = re.compile(r"export ?\{([^}]*)\};?")
"""The export list that ends a vendored library."""

_AS: Final = re.compile(r"([\w$]+) as ([\w$]+)")
_FROM: Final = r"\1: \2"
_TO: Final = r"\2: \1"

_LOADER: Final = """\
"use strict";
const $made = {};
const $modules = {};
const $need = (name) => ($made[name] ??= $modules[name]());
const $later = (name) => Promise.resolve(name).then($need);
"""


def bundle(
    modules: Mapping[str, str], entry: str, *, is_continuation: bool = False
) -> str:
    """Bundle `modules`, a mapping of paths to source code, into a script that runs `entry`.

    Circular imports are not supported. With `is_continuation`, the bundle reuses the
    loader of an earlier bundle that ran as a classic script, and may import that
    bundle's modules.
    """
    parts = [
        f'"{path}"() {{\n{_body(path, text)}\n}},\n' for path, text in modules.items()
    ]
    loader = "" if is_continuation else _LOADER
    return f'{loader}Object.assign($modules, {{\n{"".join(parts)}}});\n$later("{entry}");\n'


def static_dependencies(modules: Mapping[str, str], entry: str) -> dict[str, str]:
    """Return the module `entry` and its transitive static imports."""
    paths = [entry]
    for path in paths:
        imported = (
            _resolved(path, relative) for _, relative in _IMPORT.findall(modules[path])
        )
        paths.extend(dependency for dependency in imported if dependency not in paths)
    return {path: modules[path] for path in paths}


def _resolved(path: str, relative: str) -> str:
    return normpath(join(dirname(path), relative))


def _body(path: str, text: str) -> str:
    """Rewrite a module as the body of a function that returns its exports."""

    def argument(relative: str) -> str:
        return f'("{_resolved(path, relative)}")'

    def imported(match: re.Match[str]) -> str:
        names = match[1] if match[1][0] == "{" else f"{{ default as {match[1]} }}"
        return f"\nconst {_AS.sub(_FROM, names)} = $need{argument(match[2])};"

    if export_list := _EXPORTS.search(text):
        exported = [_AS.sub(_TO, name.strip()) for name in export_list[1].split(",")]
    else:
        exported = _EXPORT.findall(text)
    text = _IMPORT.sub(imported, text)
    text = _DYNAMIC_IMPORT.sub(lambda match: f"$later{argument(match[1])}", text)
    text = _EXPORTS.sub("", _EXPORT.sub("\n", text))
    return f"{text}\nreturn {{ {', '.join(exported)} }};"
