"""``zerostate token``: who may read from a stack, and who may send spans to it."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.options import Json, Verbose
from zerostate.cli.output import (
    failing_as_json,
    print_json,
    print_notes,
    print_text,
)
from zerostate.cli.stack.commands import StackDataDir
from zerostate.errors import ConfigError

if TYPE_CHECKING:
    from zerostate.stack.access.tokens import Permission

# Nothing heavy is imported above: each command loads what it needs when it is called.
# ruff: noqa: PLC0415

token_app = typer.Typer(help="Say who may read from a stack, and who may send to it.")

Name = Annotated[
    str, typer.Argument(metavar="NAME", help="Whose it is: a person or a program.")
]


def _directory(data: Path | None) -> Path:
    from zerostate.stack.config.settings import default_data_dir

    return data or default_data_dir()


@token_app.command()
def add(
    name: Name,
    *,
    read: Annotated[
        bool, typer.Option("--read", help="Let it open the page and use the APIs.")
    ] = False,
    write: Annotated[bool, typer.Option("--write", help="Let it send spans.")] = False,
    data: StackDataDir = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Make a token and print it. It is shown only now.

    A running stack accepts it immediately.
    """
    from zerostate.stack.access.token_file import add_token

    chosen: dict[Permission, bool] = {"read": read, "write": write}
    permissions = [one for one, is_given in chosen.items() if is_given]
    with failing_as_json(as_json=as_json):
        if not permissions:
            raise ConfigError(
                "say what the token is for: --read for people who look at traces, --write "
                "for programs that send spans, or both"
            )
        directory = _directory(data)
        secret = add_token(directory, name, permissions)
    if as_json:
        print_json({"name": name, "permissions": permissions, "token": secret})
        return EXIT_OK
    print_text([secret])
    print_notes([f"It is for the stack that keeps its data in {directory}."])
    if write:
        header = 'OTEL_EXPORTER_OTLP_HEADERS="Authorization=Bearer%20TOKEN"'
        print_notes([f"Programs that send spans need it as {header}."])
    if read:
        print_notes(["Browsers ask for it, and commands read it from ZEROSTATE_TOKEN."])
    return EXIT_OK


@token_app.command("list")
def list_(
    *,
    data: StackDataDir = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """List tokens, without what is secret about them."""
    from zerostate.cli.text import columns
    from zerostate.stack.access.tokens import TOKENS_FILE, read_tokens

    with failing_as_json(as_json=as_json):
        tokens = read_tokens(_directory(data) / TOKENS_FILE)
    if as_json:
        shown = [
            {
                "name": one.name,
                "permissions": sorted(one.permissions),
                "created": one.created,
            }
            for one in tokens
        ]
        print_json({"tokens": shown})
    elif tokens:
        rows = [
            (one.name, ", ".join(sorted(one.permissions)), one.created)
            for one in tokens
        ]
        head = ("NAME", "MAY", "CREATED")
        print_text(columns([head, *rows]))
    else:
        print_text([f"There are no tokens in {_directory(data)}."])
    return EXIT_OK


@token_app.command()
def revoke(
    name: Name,
    *,
    data: StackDataDir = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """End a token. A running stack refuses it within a second."""
    from zerostate.stack.access.token_file import revoke_token

    with failing_as_json(as_json=as_json):
        revoke_token(_directory(data), name)
    if as_json:
        print_json({"revoked": name})
    else:
        print_text([f"{name} is revoked."])
    return EXIT_OK
