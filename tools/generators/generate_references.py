"""Generator of the configuration, CLI, environment, Python API and HTTP API references.

It also generates the web UI's types from the response types of the HTTP API.

python tools/generators/generate_references.py            write the files
python tools/generators/generate_references.py --check    exit 1 if one of them is stale
"""

import ast
import dataclasses
import enum
import inspect
import json
import os
import re
import sys
from collections.abc import Iterable, Iterator
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name

import yaml
from cli_reference import cli_page, commands
from generate_semconv import ROOT, table, write_or_check
from http_reference import http_page, openapi, schemas
from python_reference import (
    Definition,
    Function,
    function_item,
    markdown,
    members,
    public_names,
    signature,
    summary,
)
from response_types import declarations

from zerostate.stack.api.native.error_groups import STATUS_FILTERS
from zerostate.stack.api.native.stack_parts import MAX_STACK_TRACE_CHARS
from zerostate.telemetry.settings.known_variables import KNOWN_VARIABLES
from zerostate.trace_analysis.labels import readable_names
from zerostate.trace_analysis.reading.example_data import EXAMPLE_ENVIRONMENT
from zerostate.trace_analysis.reading.requests import OUTSIDE_REQUESTS
from zerostate.trace_analysis.timing.profiles import PROFILE_EVENT

DOCS = ROOT / "docs"
UI = ROOT / "src" / "zerostate" / "stack" / "ui"
SOURCE = yaml.safe_load(Path(__file__).with_name("references.yaml").read_text())
"""The parts of the references that cannot be derived from the code."""


def server_constants() -> str:
    """Return the constants that the web UI shares with Python as a JavaScript module."""
    constants = {
        "EXAMPLE_ENVIRONMENT": EXAMPLE_ENVIRONMENT,
        "MAX_NAME_CHARS": readable_names.MAX_CHARS,
        "MAX_STACK_TRACE_CHARS": MAX_STACK_TRACE_CHARS,
        "OUTSIDE_REQUESTS": OUTSIDE_REQUESTS,
        "PROFILE_EVENT": PROFILE_EVENT,
        "STATUS_FILTERS": STATUS_FILTERS,
    }
    lines = [
        "// @ts-check",
        "// Generated from the Python source by `make docs`; do not edit.",
        "",
        *(
            f"export const {name} = {json.dumps(value)};"
            for name, value in constants.items()
        ),
        "",
        "export const NAME_RULES = [",
    ]
    for condition, substitutions in readable_names.RULES:
        regex = f'new RegExp({json.dumps(condition)}, "is")'
        lines.append(f"  {{ condition: {regex}, substitutions: [")
        for pattern, replacement in substitutions:
            regex = f'new RegExp({json.dumps(pattern)}, "gis")'
            text = json.dumps(re.sub(r"\\(?=\d)", "$", replacement))
            lines.append(f"    {{ pattern: {regex}, replacement: {text} }},")
        lines.append("  ] },")
    return "\n".join([*lines, "];", ""])


def render() -> dict[Path, str]:
    """Return the contents of each generated file."""
    pages = {
        DOCS / "reference" / "config.md": ("Configuration reference", config_page()),
        DOCS / "reference" / "cli.md": (
            "Command-line reference",
            cli_page(SOURCE["command_notes"]),
        ),
        DOCS / "reference" / "environment.md": ("Environment variables", env_page()),
        DOCS / "reference" / "api.md": ("Python API", api_page()),
        DOCS / "reference" / "http-api.md": ("HTTP API", http_page()),
    }
    introductions = SOURCE["introductions"]
    files = {
        DOCS / "reference" / "openapi.json": json.dumps(openapi(), indent=1) + "\n",
        UI / "responses.d.ts": declarations(schemas()),
        UI / "static" / "base" / "server_constants.js": server_constants(),
    }
    for path, (title, body) in pages.items():
        generator = os.path.relpath(Path(__file__).resolve(), path.parent)
        notice = f"[Generated]({generator}) by `make docs`; do not edit."
        parts = (f"# {title}", introductions[path.stem], notice, *body)
        files[path] = "\n\n".join(part.strip("\n") for part in parts if part) + "\n"
    return files


def config_page() -> Iterator[str]:
    described: dict[str, dict[str, tuple[str, ...]]] = {}
    for dotted_name in SOURCE["settings"]:
        module, _, name = dotted_name.rpartition(".")
        cls = resolve_name(f"{module}:{name}")
        tree = ast.parse(inspect.getsource(import_module(cls.__module__)))
        (node,) = (n for n in tree.body if getattr(n, "name", "") == cls.__name__)
        overview = (ast.get_docstring(node) or "").partition("\nRaises:")[0]
        rows = described[name] = {
            field: setting_row(field, type_name(hint, tree), default(cls, field), doc)
            for field, hint, doc in annotated_fields(node)
            if not field.startswith("_") and f"{name}.{field}" not in SOURCE["internal"]
        }
        yield from (f"## {name}", f"In `{module}`.", overview.replace("``", "`"))
        if options := SOURCE["setting_options"].get(name):
            yield "These match the options of [`zerostate up`](cli.md#zerostate-up):"
            yield "\n".join(
                f"- `{field}: {rows.pop(field)[1].strip('`')}` (`{option}`)"
                for field, option in options.items()
            )
        for other, fields in SOURCE["same_settings"].get(name, {}).items():
            for field in fields:
                if rows.pop(field)[:-1] != described[other][field][:-1]:
                    sys.exit(
                        f"tools/generators/references.yaml: {name}.{field} differs in {other}"
                    )
            yield f"As in [{other}](#{other.lower()}): {code_list(fields)}."
        yield table(("setting", "type", "default", "description"), rows.values())


def setting_row(name: str, kind: str, shown_default: str, doc: str) -> tuple[str, ...]:
    if shown_default == "`None`":
        kind = kind.removesuffix(" | None")
    return f"`{name}`", f"`{kind}`", shown_default, markdown(doc)


def code_list(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def settings_link(name: str) -> str:
    return f"[`{name}`](config.md#{name.lower()})"


def annotated_fields(node: ast.ClassDef) -> Iterator[tuple[str, ast.expr, str]]:
    """Yield the name, annotation and docstring of each field of a class."""
    for item, following in zip(node.body, [*node.body[1:], None], strict=True):
        match item, following:
            case ast.AnnAssign(ast.Name(name), hint), ast.Expr(ast.Constant(str(doc))):
                yield name, hint, doc
            case ast.AnnAssign(ast.Name(name), hint), _:
                yield name, hint, ""


def type_name(annotation: ast.expr, module: ast.Module) -> str:
    """Format a type with private aliases expanded and `Annotated` metadata removed."""
    aliases = {
        target.id: node.value
        for node in module.body
        if isinstance(node, ast.Assign)
        for target in node.targets
        if isinstance(target, ast.Name) and target.id.startswith("_")
    }

    class Simplifier(ast.NodeTransformer):
        def visit_Name(self, node: ast.Name) -> ast.expr:
            return self.visit(aliases[node.id]) if node.id in aliases else node

        def visit_Subscript(self, node: ast.Subscript) -> ast.AST:
            match node:
                case ast.Subscript(ast.Name("Annotated"), ast.Tuple([inner, *_])):
                    return self.visit(inner)
            return self.generic_visit(node)

    if isinstance(annotation, ast.Constant):  # a forward reference
        return str(annotation.value)
    return ast.unparse(Simplifier().visit(annotation))


def default(cls: type, name: str) -> str:
    """Format the default of a field of a dataclass or a pydantic model."""
    if dataclasses.is_dataclass(cls):
        field = cls.__dataclass_fields__[name]
        has_factory = field.default_factory is not dataclasses.MISSING
        value = field.default_factory() if has_factory else field.default
        is_required = value is dataclasses.MISSING
    else:
        field = cls.model_fields[name]
        value = field.get_default(call_default_factory=True)
        is_required = field.is_required()
    return "required" if is_required else f"`{literal(value)}`"


def literal(value: object) -> str:
    """Format a default value as Python source."""
    match value:
        case enum.Enum():
            return f"{type(value).__name__}.{value.name}"
        case tuple([only]):
            return f"({literal(only)},)"
        case int() if value >= 10**5:
            return f"{value:_}"
    is_nested_config = dataclasses.is_dataclass(value)
    return f"{type(value).__name__}()" if is_nested_config else repr(value)


def env_page() -> Iterator[str]:
    """Yield the tables of variables; exit if a variable has no description."""
    options = [each.envvar for each in commands()["zerostate up"].params if each.envvar]
    sections = SOURCE["variables"]
    described = {*options, *(name for rows in sections.values() for name in rows)}
    general_forms = {
        name.replace("_OTLP_TRACES_", "_OTLP_") for name in KNOWN_VARIABLES
    }
    if missing := general_forms - described:
        sys.exit(
            f"tools/generators/references.yaml: no description for {sorted(missing)}"
        )
    yield "## Tracing stack"
    yield SOURCE["introductions"]["stack_variables"]
    yield code_list(options)
    for title, variables in sections.items():
        rows = []
        by_class: dict[str, list[str]] = {}
        for name, entry in variables.items():
            if isinstance(entry, str):
                by_class.setdefault(entry, []).append(name)
            else:
                rows.append((spellings(name), *entry))
        yield f"## {title}"
        yield table(("variable", "default", "description"), rows)
        for cls, names in by_class.items():
            yield f"{settings_link(cls)} describes {', '.join(map(spellings, names))}."


def spellings(name: str) -> str:
    """Format a variable's name, followed by its trace-specific variant if there is one."""
    variant = name.replace("OTEL_EXPORTER_OTLP_", "OTEL_EXPORTER_OTLP_TRACES_")
    names = (name, variant) if variant in KNOWN_VARIABLES else (name,)
    return ", ".join(f"`{each}`" for each in dict.fromkeys(names))


def api_page() -> Iterator[str]:
    described: dict[Definition, str] = {}
    for title, modules in SOURCE["modules"].items():
        yield f"## {title}"
        for module, purpose in modules.items():
            yield from (f"### `{module}`", purpose, api_example(module))
            yield from api_entries(module, described)


def api_example(module: str) -> str:
    if module not in SOURCE["programs"]:
        return str(SOURCE["examples"].get(module, ""))
    name = SOURCE["programs"][module]
    return f"[{name}](../../examples/layers/{name}) is a complete example."


def api_entries(module: str, described: dict[Definition, str]) -> Iterator[str]:
    """Yield the entries of a module, and record in `described` that it has them.

    A definition that an earlier module also exports is only linked.
    """
    settings = {name.rpartition(".")[2] for name in SOURCE["settings"]}
    names = public_names(module)
    repeated: dict[str, list[str]] = {}
    for name, node in names.items():
        if node in described:
            repeated.setdefault(described[node], []).append(f"`{name}`")
    for earlier, shared in repeated.items():
        link = f"[`{earlier}`](#{earlier.replace('.', '')})"
        yield f"These names are described under {link}: {', '.join(shared)}."
    new = {name: node for name, node in names.items() if node and node not in described}
    described.update(dict.fromkeys(new.values(), module))
    if links := [settings_link(name) for name in new if name in settings]:
        yield f"Settings: {', '.join(links)}."
    if others := [name for name, node in names.items() if node is None]:
        yield f"Constants and types: {code_list(others)}."
    plumbing = SOURCE["plumbing"].get(module, [])
    functions = [
        function_item(node)
        for name, node in new.items()
        if isinstance(node, Function) and name not in plumbing
    ]
    if functions:
        yield from ("Functions:", "\n".join(functions))
    yield plumbing_note(plumbing)
    for name, node in new.items():
        if isinstance(node, ast.ClassDef) and name not in {*settings, *plumbing}:
            yield from class_entry(name, node)


def class_entry(name: str, node: ast.ClassDef) -> Iterator[str]:
    yield f"#### `{name}`"
    if signature(node) != f"class {name}" and name not in SOURCE["from_factories"]:
        yield f"`{signature(node)}`"
    yield markdown(summary(node))
    plumbing = SOURCE["plumbing"].get(name, [])
    yield "\n".join(members(node, plumbing + SOURCE["inherited_methods"].get(name, [])))
    yield plumbing_note(plumbing)


def plumbing_note(names: list[str]) -> str:
    return f"For ZeroState's own use: {code_list(names)}." if names else ""


if __name__ == "__main__":
    sys.exit(write_or_check(render()))
