"""``zerostate token``: manage a stack's access tokens."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.options import Json, Verbose
from zerostate.cli.output import (
    json_errors,
    print_json,
    print_notes,
    print_text,
)
from zerostate.cli.stack.commands import StackDataDir
from zerostate.errors import ConfigError

if TYPE_CHECKING:
    from zerostate.stack.access.tokens import Permission

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

token_app = typer.Typer(help="Manage a stack's access tokens.")

Name = Annotated[
    str, typer.Argument(metavar="NAME", help="Token name, such as a user or service.")
]


def _directory(data: Path | None) -> Path:
    from zerostate.stack.config.settings import default_data_dir

    return data or default_data_dir()


@token_app.command()
def add(
    name: Name,
    *,
    read: Annotated[
        bool, typer.Option("--read", help="Allow access to the web UI and query APIs.")
    ] = False,
    write: Annotated[
        bool, typer.Option("--write", help="Allow sending spans.")
    ] = False,
    data: StackDataDir = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Create a token and print it. It is shown only once.

    A running stack accepts it immediately.
    """
    from zerostate.stack.access.token_file import add_token

    chosen: dict[Permission, bool] = {"read": read, "write": write}
    permissions = [permission for permission, is_set in chosen.items() if is_set]
    with json_errors(as_json=as_json):
        if not permissions:
            raise ConfigError(
                "no permission specified; use --read to query traces, --write to send "
                "spans, or both"
            )
        directory = _directory(data)
        secret = add_token(directory, name, permissions)
    if as_json:
        print_json({"name": name, "permissions": permissions, "token": secret})
        return EXIT_OK
    print_text([secret])
    print_notes([f"Token created for the stack in {directory}."])
    if write:
        header = 'OTEL_EXPORTER_OTLP_HEADERS="Authorization=Bearer%20TOKEN"'
        print_notes([f"To send spans, set {header}."])
    if read:
        print_notes(["To query, enter it in the web UI or set ZEROSTATE_TOKEN."])
    return EXIT_OK


@token_app.command("list")
def list_(
    *,
    data: StackDataDir = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """List tokens without their secrets."""
    from zerostate.cli.text import columns
    from zerostate.stack.access.tokens import TOKENS_FILE, read_tokens

    with json_errors(as_json=as_json):
        tokens = read_tokens(_directory(data) / TOKENS_FILE)
    if as_json:
        entries = [
            {
                "name": token.name,
                "permissions": sorted(token.permissions),
                "created": token.created,
            }
            for token in tokens
        ]
        print_json({"tokens": entries})
    elif tokens:
        rows = [
            (token.name, ", ".join(sorted(token.permissions)), token.created)
            for token in tokens
        ]
        header = ("NAME", "PERMISSIONS", "CREATED")
        print_text(columns([header, *rows]))
    else:
        print_text([f"No tokens in {_directory(data)}."])
    return EXIT_OK


@token_app.command()
def revoke(
    name: Name,
    *,
    data: StackDataDir = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Revoke a token.

    A running stack rejects it within a second.
    """
    from zerostate.stack.access.token_file import revoke_token

    with json_errors(as_json=as_json):
        revoke_token(_directory(data), name)
    if as_json:
        print_json({"revoked": name})
    else:
        print_text([f"Revoked {name}."])
    return EXIT_OK
