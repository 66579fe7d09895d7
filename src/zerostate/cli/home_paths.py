"""Expansion of ``~`` in paths, which systemd and shells (in ``--data=~/x``) leave as is."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Any


def expand_path_parameters(command: Any) -> None:  # noqa: ANN401  # Typer's classes are private
    """Make every path parameter of a command and of its subcommands expand a leading ``~``."""
    for parameter in command.params:
        if parameter.callback is None:
            parameter.callback = lambda _context, _parameter, value: _expanded(value)
    for subcommand in getattr(command, "commands", {}).values():
        expand_path_parameters(subcommand)


def _expanded(value: object) -> object:
    if isinstance(value, list | tuple):
        return type(value)(map(_expanded, value))
    # A wildcard may have matched a file whose name starts with a tilde.
    if isinstance(value, Path) and not os.path.lexists(value):
        with suppress(RuntimeError):  # There is no such user.
            return value.expanduser()
    return value
