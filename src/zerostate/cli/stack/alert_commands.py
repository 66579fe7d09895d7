"""Definitions of the ``zerostate alerts`` commands."""

from pathlib import Path
from typing import Annotated

import typer

from zerostate.cli.options import (
    DEFAULT_UI_URL,
    Json,
    StackUrl,
    Verbose,
)
from zerostate.cli.output import (
    json_errors,
    run_async,
)
from zerostate.cli.parameters import argument, option

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

alerts_app = typer.Typer(
    help="Add destinations, list and silence alerts, and check rules."
)


@alerts_app.command()
def add(
    address: Annotated[
        str | None,
        argument(
            "ADDRESS",
            "Webhook or topic URL. Default: prompt for it, or read standard input,"
            " which keeps it out of the shell's history.",
        ),
    ] = None,
    *,
    kind: Annotated[
        str,
        option(
            "--kind KIND",
            "slack, discord, teams or ntfy, for a self-hosted server; for Mattermost,"
            " slack; for your own program, webhook. Default: detected from the host.",
        ),
    ] = "",
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Test and save a Slack, Discord, Teams, ntfy or webhook address.

    The running stack sends a test message. If it is accepted, the stack saves the address
    and reports incidents, new errors and alerts there. Otherwise, the exit code is 3.
    Needs the notify permission.
    """
    from zerostate.cli.stack.destinations import add_destination, read_address

    with json_errors(as_json=as_json):
        address = read_address(address)
    return run_async(
        add_destination(address, kind, url=url, as_json=as_json), as_json=as_json
    )


@alerts_app.command()
def destinations(
    url: StackUrl = DEFAULT_UI_URL,
    *,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """List the destinations, with their last delivery or error."""
    from zerostate.cli.stack.destinations import list_destinations

    return run_async(list_destinations(url=url, as_json=as_json), as_json=as_json)


@alerts_app.command()
def remove(
    name: Annotated[
        str, argument("NAME", "Name from 'zerostate alerts destinations'.")
    ],
    *,
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Remove a saved destination.

    Its queued notifications are dropped. Needs the notify permission.
    """
    from zerostate.cli.stack.destinations import remove_destination

    return run_async(
        remove_destination(name, url=url, as_json=as_json), as_json=as_json
    )


@alerts_app.command("list")
def list_(
    url: StackUrl = DEFAULT_UI_URL,
    *,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """List a running stack's alerts and their states."""
    from zerostate.cli.stack.alerts import list_alerts

    return run_async(list_alerts(url=url, as_json=as_json), as_json=as_json)


@alerts_app.command()
def silence(
    labels: Annotated[
        list[str],
        argument(
            "LABEL=VALUE...",
            "Labels that a notification must all have, such as service=shop.",
        ),
    ],
    *,
    start: Annotated[
        str | None,
        option(
            "TIME",
            "When it starts, such as 22:00, '2030-01-31 22:00' or 30m from now. Times"
            " without a zone are local. Default: now.",
        ),
    ] = None,
    duration: Annotated[
        str, option("--for TIME", "Time from its start until it expires.")
    ] = "2h",
    comment: Annotated[str, option("TEXT", "The reason.")] = "",
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Mute notifications for some time. Needs the triage permission."""
    from zerostate.cli.stack.alerts import add_silence

    return run_async(
        add_silence(labels, duration, comment, start=start, url=url, as_json=as_json),
        as_json=as_json,
    )


@alerts_app.command()
def silences(
    *,
    expire: Annotated[
        str | None, option("ID", "End or cancel this silence now.")
    ] = None,
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """List the active and pending silences."""
    from zerostate.cli.stack.alerts import list_silences

    return run_async(list_silences(expire, url=url, as_json=as_json), as_json=as_json)


@alerts_app.command("test")
def send_test(
    file: Annotated[
        Path | None,
        argument("FILE", "Rules file. Default: that of the running stack."),
    ] = None,
    *,
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Send a test message to each destination, and print the results.

    Without FILE, the running stack sends them, which needs the triage permission, and
    for saved destinations the notify permission too. Exits with 3 unless every destination accepts its message and no secret is empty.
    """
    from zerostate.cli.stack.alert_trial import try_destinations

    return run_async(try_destinations(file, url=url, as_json=as_json), as_json=as_json)


@alerts_app.command()
def check(
    file: Annotated[
        Path, argument("FILE", "Rules file, as for 'zerostate up --alerts'.")
    ],
    *,
    since: Annotated[
        str | None, option("TIME", "Lookback period. Default: 24h.")
    ] = None,
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Check a rules file, and show when its alerts would have fired.

    The rules are evaluated against the traces of a running stack. If none is reachable
    and --since is not set, only the file is validated.
    """
    from zerostate.cli.stack.alerts import check_rules

    return run_async(
        check_rules(file, since=since, url=url, as_json=as_json), as_json=as_json
    )
