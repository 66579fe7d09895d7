"""Generator of the configuration, CLI, environment, Python API and HTTP API references.

It also generates the table of thresholds, and the web UI's types from the response types
of the HTTP API.

python tools/generate_references.py            write the files
python tools/generate_references.py --check    exit 1 if one of them is stale
"""

import ast
import dataclasses
import enum
import inspect
import json
import os
import re
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

import typer
import yaml
from generate_semconv import ROOT, table, write_or_check
from http_reference import http_page, openapi, schemas
from python_reference import Definition, members, public_names, signature, summary
from response_types import declarations
from threshold_reference import INTRODUCTION, threshold_rows

from zerostate.cli.main import app
from zerostate.telemetry.settings.known_variables import KNOWN_VARIABLES
from zerostate.trace_analysis import readable_names

DOCS = ROOT / "docs"
UI = ROOT / "src" / "zerostate" / "stack" / "ui"
SOURCE = yaml.safe_load(Path(__file__).with_name("references.yaml").read_text())
"""The parts of the references that cannot be derived from the code."""

MIN_COMMON_USES = 3
"""An option that this many commands have is described only once."""

Command = Any
Parameter = Any


def name_rules() -> str:
    """Return the rules of `readable_names` as a JavaScript module."""
    lines = [
        "// @ts-check",
        "// Generated from trace_analysis/readable_names.py by `make docs`; do not edit.",
        "",
        f"export const MAX_CHARS = {readable_names.MAX_CHARS};",
        "",
        "export const RULES = [",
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
        DOCS / "reference" / "cli.md": ("Command-line reference", cli_page()),
        DOCS / "reference" / "environment.md": ("Environment variables", env_page()),
        DOCS / "reference" / "api.md": ("Python API", api_page()),
        DOCS / "reference" / "http-api.md": ("HTTP API", http_page()),
        DOCS / "internals" / "thresholds.md": ("Thresholds", thresholds_page()),
    }
    introductions = SOURCE["introductions"] | {"thresholds": INTRODUCTION}
    files = {
        DOCS / "reference" / "openapi.json": json.dumps(openapi(), indent=1) + "\n",
        UI / "responses.d.ts": declarations(schemas()),
        UI / "static" / "base" / "name_rules.js": name_rules(),
    }
    for path, (title, body) in pages.items():
        generator = os.path.relpath(Path(__file__).resolve(), path.parent)
        notice = f"[Generated]({generator}) by `make docs`; do not edit."
        parts = (f"# {title}", introductions[path.stem], notice, *body)
        files[path] = "\n\n".join(part.strip("\n") for part in parts if part) + "\n"
    return files


def thresholds_page() -> Iterator[str]:
    rows = [(constants, markdown(text)) for constants, text in threshold_rows()]
    yield table(("constants", "purpose"), rows)


def config_page() -> Iterator[str]:
    for dotted_name in SOURCE["settings"]:
        module, _, name = dotted_name.rpartition(".")
        cls = resolve_name(f"{module}:{name}")
        tree = ast.parse(inspect.getsource(import_module(cls.__module__)))
        (node,) = (n for n in tree.body if getattr(n, "name", "") == cls.__name__)
        overview = (ast.get_docstring(node) or "").partition("\nRaises:")[0]
        rows = [
            (
                f"`{field}`",
                f"`{type_name(annotation, tree)}`",
                default(cls, field),
                markdown(doc),
            )
            for field, annotation, doc in annotated_fields(node)
            if not field.startswith("_") and f"{name}.{field}" not in SOURCE["internal"]
        ]
        yield from (f"## {name}", f"In `{module}`.", overview.replace("``", "`"))
        yield table(("setting", "type", "default", "description"), rows)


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


def commands(command: Command = None, path: str = "zerostate") -> dict[str, Command]:
    """Return `command` and its visible subcommands, by full name."""
    command = command or typer.main.get_command(app)
    by_path = {path: command}
    if hasattr(command, "list_commands"):
        context = typer.Context(command)
        for name in command.list_commands(context):
            if not (child := command.get_command(context, name)).hidden:
                by_path |= commands(child, f"{path} {name}")
    return by_path


def cli_page() -> Iterator[str]:
    by_path = commands()
    summaries = [
        (f"[`{path}`](#{path.replace(' ', '-')})", paragraphs(command)[0])
        for path, command in by_path.items()
        if path.count(" ") == 1
    ]
    yield table(("command", "purpose"), summaries)
    head = "option", "variable", "default", "description"
    rows_of = {
        path: [parameter_row(each) for each in command.params if not each.hidden]
        for path, command in by_path.items()
    }
    common = common_options(row for rows in rows_of.values() for row in rows)
    yield from ("## Common options", table(head, common))
    for path, command in by_path.items():
        yield f"{'###' if path.count(' ') > 1 else '##'} {path}"
        summary_text, *details = paragraphs(command)
        if summary_text.startswith("Alias of"):
            yield summary_text
            continue
        # The first table has the purpose of a group, and its subcommands follow.
        if path.count(" ") != 1 or not hasattr(command, "list_commands"):
            yield from (usage(path, command), summary_text)
        yield from (*details, SOURCE["command_notes"].get(path, ""))
        if own := [row for row in rows_of[path] if row not in common]:
            yield table(head, own)
        if shared := [row[0] for row in rows_of[path] if row in common]:
            yield f"[Common options](#common-options): {', '.join(shared)}"


def usage(path: str, command: Command) -> str:
    """Format a command's usage line, or return "" if the command has no arguments."""
    pieces = command.collect_usage_pieces(typer.Context(command))
    text = " ".join(pieces).replace("{", "").replace("}", "").replace("......", "...")
    return "" if text == "[OPTIONS]" else f"`{path} {text}`"


def common_options(rows: Iterable[tuple[str, ...]]) -> list[tuple[str, ...]]:
    """Return the frequent rows. Of those with the same syntax, only one can be common."""
    by_syntax: dict[str, tuple[str, ...]] = {}
    for row, count in Counter(rows).most_common():
        if count >= MIN_COMMON_USES and row[0].startswith("`-"):
            by_syntax.setdefault(row[0], row)
    return sorted(by_syntax.values())


def paragraphs(command: Command) -> list[str]:
    text = "\n\n".join(filter(None, (command.help, command.epilog)))
    return [markdown(paragraph) for paragraph in text.split("\n\n")]


def parameter_row(parameter: Parameter) -> tuple[str, ...]:
    metavar = parameter.metavar or parameter.name.upper()
    if parameter.param_type_name == "argument":
        syntax = metavar
    else:
        flags = ", ".join([*parameter.opts, *parameter.secondary_opts])
        syntax = flags if parameter.is_flag else f"{flags} {metavar}"
    # The help text gives the defaults that are computed at run time.
    description, _, computed = markdown(parameter.help or "").partition(" Default: ")
    value = parameter.default
    if parameter.required:
        shown = "required"
    elif computed or value is False or value in (None, "", (), []):
        shown = computed.removesuffix(".")
    else:
        shown = f"`{getattr(value, 'value', value)}`"
    variable = f"`{parameter.envvar}`" if parameter.envvar else ""
    return f"`{syntax}`", variable, shown, description


def env_page() -> Iterator[str]:
    """Yield the tables of variables; exit if a variable has no description."""
    options = [each.envvar for each in commands()["zerostate up"].params if each.envvar]
    sections = SOURCE["variables"]
    described = {*options, *(name for rows in sections.values() for name in rows)}
    general_forms = {
        name.replace("_OTLP_TRACES_", "_OTLP_") for name in KNOWN_VARIABLES
    }
    if missing := general_forms - described:
        sys.exit(f"tools/references.yaml: no description for {sorted(missing)}")
    yield "## Tracing stack"
    yield SOURCE["introductions"]["stack_variables"]
    yield ", ".join(f"`{name}`" for name in options)
    for title, variables in sections.items():
        rows = [(spellings(name), *cells) for name, cells in variables.items()]
        yield f"## {title}"
        yield table(("variable", "default", "description"), rows)


def spellings(name: str) -> str:
    """Format a variable's name, followed by its trace-specific variant if there is one."""
    variant = name.replace("OTEL_EXPORTER_OTLP_", "OTEL_EXPORTER_OTLP_TRACES_")
    names = (name, variant) if variant in KNOWN_VARIABLES else (name,)
    return ", ".join(f"`{each}`" for each in dict.fromkeys(names))


def api_page() -> Iterator[str]:
    described: dict[Definition, str] = {}
    for title, modules in SOURCE["modules"].items():
        rows = [
            (f"[`{m}`](#{m.replace('.', '')})", text) for m, text in modules.items()
        ]
        yield from (f"## {title}", table(("module", "purpose"), rows))
        for module in modules:
            yield from (f"### `{module}`", api_example(module))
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
    for name, node in names.items():
        if node is None or node in described:
            continue
        described[node] = module
        yield f"#### `{name}`"
        if signature(node) != f"class {name}":
            yield f"`{signature(node)}`"
        if name in settings:
            yield f"See its [settings](config.md#{name.lower()})."
            continue
        yield markdown(summary(node))
        if isinstance(node, ast.ClassDef):
            yield "\n".join(
                f"- `{declaration}`{text and ': '}{markdown(text)}"
                for declaration, text in members(node)
            )
    if others := [f"`{name}`" for name, node in names.items() if node is None]:
        yield from ("#### Constants and types", ", ".join(others))


def markdown(text: str) -> str:
    """Convert a docstring or help text to one line of Markdown."""
    text = " ".join(text.replace("``", "`").split())
    # Outside code spans, these characters would be markup.
    return re.sub(r"(`[^`]*`)|([*<])", lambda match: match[1] or rf"\{match[2]}", text)


if __name__ == "__main__":
    sys.exit(write_or_check(render()))
