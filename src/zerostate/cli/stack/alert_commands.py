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
    run_async,
)
from zerostate.cli.parameters import argument, option

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

alerts_app = typer.Typer(
    help="List and silence alerts, and check rules and destinations."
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

    Without FILE, the running stack sends them, which needs the triage permission. Exits
    with 3 unless every destination accepts its message and no secret is empty.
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
