"""``zerostate watchtower``: run a payment channel watchtower in the foreground."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.options import JsonLines, Verbose
from zerostate.cli.output import json_exit_event, print_json, print_text
from zerostate.cli.parameters import option

if TYPE_CHECKING:
    from zerostate.payment.watchtower.app import ReadyInfo
    from zerostate.payment.watchtower.config import WatchtowerConfig

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

watchtower_app = typer.Typer(help="Run a watchtower for payment channels.")


@watchtower_app.callback()
def _group() -> None:
    """Keep ``run`` a subcommand even though it is the only one."""


@watchtower_app.command()
def run(
    *,
    config: Annotated[
        Path,
        option(
            "--config FILE",
            "Settings file (JSON or TOML); see WatchtowerConfig in the manual.",
        ),
    ],
    as_json: JsonLines = False,
    _verbose: Verbose = False,
) -> int:
    """Run a watchtower until Ctrl-C or SIGTERM.

    While a peer is offline, the watchtower disputes attempts to settle its channels
    with an outdated state.
    """
    return run_watchtower(config, as_json=as_json)


def run_watchtower(path: Path, *, as_json: bool) -> int:
    """Run the watchtower configured in `path` and return the exit code.

    Logs go to stderr as JSON lines. Once ready, its URL, Ethereum address and channel
    count go to stdout. With `as_json`, stdout gets ``{"event": "ready", ...}`` and
    finally ``{"event": "ended"}`` or ``{"event": "failed", "error": {"code",
    "message"}}``.

    Raises:
        UnsupportedPlatformError: The platform is not Linux.
        ConfigError: The settings are invalid; lists every problem.
        PortInUseError: The port is in use.
        StoreLockedError: Another watchtower is using the data directory.
        ChainError: The chain is unreachable or lacks the contract.
    """
    from zerostate.payment.watchtower.config import WatchtowerConfig
    from zerostate.telemetry.logs import configure_stdlib_logs
    from zerostate.telemetry.sanitising import build_sanitiser

    with json_exit_event(as_json=as_json):
        config = WatchtowerConfig.load(path)
        configure_stdlib_logs(service=config.service_name, sanitise=build_sanitiser())
        _serve(config, as_json=as_json)
    return EXIT_OK


def _serve(config: "WatchtowerConfig", *, as_json: bool) -> None:
    import trio

    from zerostate.node.signals import cancel_on_signal
    from zerostate.payment.watchtower import app

    async def report(ready: "ReadyInfo") -> None:
        if as_json:
            fields = {"url": ready.url, "address": ready.address}
            print_json({"event": "ready", **fields, "channels": ready.channels})
        else:
            print_text(_lines(ready))

    async def watch() -> None:
        with trio.CancelScope() as scope, cancel_on_signal(scope):
            await app.run(config, report)

    trio.run(watch)


def _lines(ready: "ReadyInfo") -> list[str]:
    return [
        f"Watchtower      {ready.url}",
        f"Account         {ready.address}",
        f"Channels        {ready.channels}",
    ]
