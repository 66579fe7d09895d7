"""The layout of ``--help``: commands in the sections of the manual, and the first steps."""

from importlib.util import find_spec
from typing import Any, Final, final

from typer.core import TyperArgument, TyperGroup
from typing_extensions import override

# Typer's contexts, formatters and commands have private types.
# ruff: noqa: ANN401

_SECTIONS: Final = {
    "Start": "up run doctor",
    "Investigate": "incidents errors findings services compare trace logs metrics"
    " alerts diff mcp",
    "Operate": "token config backup repair",
    "Task network": "demo node task guild channel key watchtower",
}

_STEPS_WITH_STACK: Final = {
    "zerostate up": "Start the stack, and leave it running.",
    "zerostate trace import --example": "Load a recording with faults.",
    "zerostate incidents": "Read their causes.",
    "zerostate run script.py": "Trace a program of your own.",
}

_STEPS_WITHOUT_STACK: Final = {
    "zerostate run --tree script.py": "Trace a program; this needs no stack.",
    "zerostate incidents --url URL": "Query a stack that runs elsewhere.",
}


@final
class MainGroup(TyperGroup):
    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        _hide_argument_types(self)

    @override
    def format_commands(self, ctx: Any, formatter: Any) -> None:
        width = max(map(len, self.commands))
        limit = formatter.width - width - 6
        for title, names in _SECTIONS.items():
            rows = [
                (name.ljust(width), self.commands[name].get_short_help_str(limit))
                for name in names.split()
            ]
            with formatter.section(title):
                formatter.write_dl(rows)
        steps = _STEPS_WITH_STACK if find_spec("duckdb") else _STEPS_WITHOUT_STACK
        with formatter.section("First steps"):
            formatter.write_dl(list(steps.items()), col_max=max(map(len, steps)))


def _hide_argument_types(command: Any) -> None:
    """Keep Typer from printing a Python type, such as ``<list[str]>``, after each argument."""
    for parameter in command.params:
        if isinstance(parameter, TyperArgument):
            vars(parameter)["display_type"] = lambda _context: None
    for subcommand in getattr(command, "commands", {}).values():
        _hide_argument_types(subcommand)
