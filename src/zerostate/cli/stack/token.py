"""``zerostate token``: manage a stack's access tokens."""

import time
from datetime import UTC, datetime, timedelta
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
from zerostate.cli.parameters import argument, option
from zerostate.cli.stack.commands import StackDataDir
from zerostate.errors import ConfigError

if TYPE_CHECKING:
    from zerostate.stack.access.tokens import Permission

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

token_app = typer.Typer(help="Manage a stack's access tokens.")

Name = Annotated[str, argument("NAME", "Token name, such as a user or service.")]


def _directory(data: Path | None) -> Path:
    from zerostate.stack.config.settings import default_data_dir

    return data or default_data_dir()


def _parse_expiry(text: str) -> datetime:
    """Parse a lifetime, or an ISO 8601 time that is in UTC unless it has an offset."""
    from zerostate.units import NS_PER_S, OPTION_UNITS, parse_duration

    now = datetime.now(UTC)
    try:
        if "-" in text:
            expiry = datetime.fromisoformat(text.strip())
            expiry = expiry.replace(tzinfo=expiry.tzinfo or UTC).astimezone(UTC)
        else:
            lifetime_ns = parse_duration(text, OPTION_UNITS, strict=False)
            expiry = now + timedelta(seconds=lifetime_ns / NS_PER_S)
    except (ValueError, OverflowError) as error:
        raise ConfigError(
            f"--expires: invalid value {text[:80]!r}; expected a lifetime such as 12h "
            "or 90d, or a date such as 2030-01-31"
        ) from error
    if expiry <= now:
        raise ConfigError(f"--expires: {text[:80]!r} is not in the future")
    return expiry


@token_app.command()
def add(
    name: Name,
    *,
    read: Annotated[
        bool, option("--read", "Allow access to the web UI and query APIs.")
    ] = False,
    write: Annotated[bool, option("--write", "Allow sending spans.")] = False,
    delete: Annotated[
        bool, option("--delete", "Allow deleting traces and logs.")
    ] = False,
    triage: Annotated[
        bool,
        option(
            "--triage",
            "Allow resolving errors, acting on incidents and silencing alerts.",
        ),
    ] = False,
    notify: Annotated[
        bool,
        option(
            "--notify",
            "Allow testing, saving and removing destinations of notifications.",
        ),
    ] = False,
    expires: Annotated[
        str | None,
        option(
            "TIME",
            "Lifetime, such as 90d, or expiry date, such as 2030-01-31 (UTC)."
            " Default: never.",
        ),
    ] = None,
    data: StackDataDir = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Create a token and print it. It is shown only once.

    A running stack accepts it immediately.
    """
    from zerostate.stack.access.token_file import add_token

    chosen: dict[Permission, bool] = {
        "read": read,
        "write": write,
        "delete": delete,
        "triage": triage,
        "notify": notify,
    }
    permissions = [permission for permission, is_set in chosen.items() if is_set]
    with json_errors(as_json=as_json):
        if not permissions:
            raise ConfigError(
                "no permission specified; use --read to query traces, --write to send "
                "spans, --delete to delete data, --triage to resolve errors, --notify to "
                "change destinations, or several of them"
            )
        expiry = None if expires is None else _parse_expiry(expires)
        directory = _directory(data)
        secret = add_token(directory, name, permissions, expiry)
    expiry_text = expiry and f"{expiry:%Y-%m-%dT%H:%M:%SZ}"
    if as_json:
        fields = {"name": name, "permissions": permissions, "token": secret}
        print_json(fields | ({"expires": expiry_text} if expiry_text else {}))
        return EXIT_OK
    print_text([secret])
    print_notes([f"Token created for the stack in {directory}."])
    if expiry_text:
        print_notes([f"It expires at {expiry_text}."])
    if write:
        header = 'OTEL_EXPORTER_OTLP_HEADERS="Authorization=Bearer%20TOKEN"'
        print_notes([f"To send spans, set {header}."])
    if read:
        print_notes(["To query, enter it in the web UI or set ZEROSTATE_TOKEN."])
    if delete:
        print_notes(["To delete data with the CLI, set ZEROSTATE_TOKEN."])
    if triage and not read:
        print_notes(["To triage in the web UI or the CLI, a token also needs --read."])
    if notify and not read:
        print_notes(["To list destinations or use the web UI, it also needs --read."])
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
    from zerostate.stack.access.token_file import inactive_tokens
    from zerostate.stack.access.tokens import TOKENS_FILE, read_tokens

    with json_errors(as_json=as_json):
        inactive = inactive_tokens(_directory(data))
        tokens = [*read_tokens(_directory(data) / TOKENS_FILE), *inactive]
    if as_json:
        entries = [
            {
                "name": token.name,
                "permissions": sorted(token.permissions),
                "created": token.created,
            }
            | ({"expires": token.expiry_text} if token.expires else {})
            | ({"inactive": True} if token in inactive else {})
            for token in tokens
        ]
        print_json({"tokens": entries})
    elif tokens:
        rows = [
            (
                token.name + (" (inactive)" if token in inactive else ""),
                ", ".join(sorted(token.permissions)),
                token.created,
                (token.expiry_text or "never")
                + (" (expired)" if token.is_expired(time.time_ns()) else ""),
            )
            for token in tokens
        ]
        header = ("NAME", "PERMISSIONS", "CREATED", "EXPIRES")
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

    A running stack rejects it immediately.
    """
    from zerostate.stack.access.token_file import revoke_token

    with json_errors(as_json=as_json):
        revoke_token(_directory(data), name)
    if as_json:
        print_json({"revoked": name})
    else:
        print_text([f"Revoked {name}."])
    return EXIT_OK


@token_app.command()
def restore(
    names: Annotated[list[str], argument("NAME", "Names of inactive tokens.")],
    *,
    data: StackDataDir = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Activate tokens of a restored backup.

    They are inactive at first, because they may have been revoked since the backup.
    """
    from zerostate.stack.access.token_file import restore_tokens

    with json_errors(as_json=as_json):
        restore_tokens(_directory(data), names)
    if as_json:
        print_json({"restored": names})
    else:
        print_text([f"Restored {', '.join(names)}."])
    return EXIT_OK
