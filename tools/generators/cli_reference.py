"""The command-line reference, for generate_references.py."""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any

import typer
from generate_semconv import table
from python_reference import markdown

from zerostate.cli.main import app

HEAD = "option", "variable", "default", "description"
COMMON = "Common options"
GLOBAL_OPTIONS = "`--json`", "`-v, --verbose`"
"""Options that so many commands have that only the exceptions are listed."""

Command = Any
Parameter = Any
Row = tuple[str, ...]


def commands(command: Command = None, path: str = "zerostate") -> dict[str, Command]:
    """Return `command` and its visible subcommands, by full name."""
    command = command or typer.main.get_command(app)
    by_path = {path: command}
    if is_group(command):
        context = typer.Context(command)
        for name in command.list_commands(context):
            if not (child := command.get_command(context, name)).hidden:
                by_path |= commands(child, f"{path} {name}")
    return by_path


def cli_page(notes: Mapping[str, str]) -> Iterator[str]:
    by_path = commands()
    top_level = [path for path in by_path if path.count(" ") == 1]
    index = ", ".join(link(f"`{path.split()[1]}`", path) for path in top_level)
    yield f"Commands: {index}."
    rows_of = {
        path: [parameter_row(each) for each in command.params if not each.hidden]
        for path, command in by_path.items()
        if not paragraphs(command)[0].startswith("Alias of")
    }
    homes = shared_rows(rows_of)
    yield f"## {COMMON}"
    yield table(HEAD, sorted(row for row in homes if homes[row] == COMMON))
    leaves = {
        path: rows for path, rows in rows_of.items() if not is_group(by_path[path])
    }
    yield " ".join(exceptions(option, leaves) for option in GLOBAL_OPTIONS)
    for path, command in by_path.items():
        yield f"{'###' if path.count(' ') > 1 else '##'} {path}"
        summary, *details = paragraphs(command)
        if path not in rows_of:
            yield summary
        elif is_group(command) and " " in path:
            yield from (summary, *details)
            if shared := [row for row in homes if homes[row] == path]:
                yield from ("Several of its commands take these:", table(HEAD, shared))
        else:
            yield from (usage(path, command), summary, *details, notes.get(path, ""))
            yield from options(rows_of[path], homes)


def is_group(command: Command) -> bool:
    return hasattr(command, "list_commands")


def link(text: str, heading: str) -> str:
    return f"[{text}](#{heading.lower().replace(' ', '-')})"


def shared_rows(rows_of: Mapping[str, list[Row]]) -> dict[Row, str]:
    """Return the heading under which each parameter of several commands is described.

    That is their group if they have the same one. Of rows with the same syntax, a section
    takes only the most frequent.
    """
    uses = Counter(row for rows in rows_of.values() for row in rows)
    chosen: dict[tuple[str, str], Row] = {}
    for row, count in uses.most_common():
        groups = {" ".join(p.split()[:2]) for p in rows_of if row in rows_of[p]}
        if count > 1:
            heading = groups.pop() if len(groups) == 1 else COMMON
            chosen.setdefault((heading, row[0]), row)
    homes = {row: heading for (heading, _), row in chosen.items()}
    return {row: homes[row] for row in uses if row in homes}


def exceptions(option: str, rows_of: Mapping[str, list[Row]]) -> str:
    """Name the commands that lack a global option."""
    names = [
        f"`{path.removeprefix('zerostate ')}`"
        for path, rows in rows_of.items()
        if all(row[0] != option for row in rows)
    ]
    return f"Every command takes {option}, except {', '.join(names)}."


def options(rows: list[Row], homes: Mapping[Row, str]) -> Iterator[str]:
    """Yield a command's own arguments and options, and links to the shared ones."""
    own = [row for row in rows if row not in homes]
    # The usage line already shows which arguments are required.
    arguments = [row for row in own if row[0][1] != "-" and row[2] in ("", "required")]
    yield "\n".join(f"- {syntax}: {text}" for syntax, _, _, text in arguments)
    if others := [row for row in own if row not in arguments]:
        yield table(HEAD, others)
    shared = [
        link(f"`{row[0].strip('`').split()[0].rstrip(',')}`", homes[row])
        for row in rows
        if row in homes and row[0] not in GLOBAL_OPTIONS
    ]
    if shared:
        yield f"Shared: {', '.join(shared)}"


def usage(path: str, command: Command) -> str:
    """Format a command with its arguments, or return "" if it has none."""
    _options, *arguments = command.collect_usage_pieces(typer.Context(command))
    text = " ".join(arguments).replace("{", "").replace("}", "")
    return text and f"`{path} {text.replace('......', '...')}`"


def paragraphs(command: Command) -> list[str]:
    text = "\n\n".join(filter(None, (command.help, command.epilog)))
    return [markdown(paragraph) for paragraph in text.split("\n\n")]


def parameter_row(parameter: Parameter) -> Row:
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
