"""The ``zerostate`` command."""

import itertools
import os
import traceback
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import typer

from zerostate import __version__
from zerostate.cli.extras import MISSING_PACKAGE, missing_package, require_modules
from zerostate.cli.failures import (
    EXIT_INTERRUPTED,
    EXIT_OK,
    EXIT_TERMINATED,
    Failure,
    failure_of,
    one_line,
)
from zerostate.cli.node.channel import channel_app
from zerostate.cli.node.guild import guild_app
from zerostate.cli.node.key import key_app
from zerostate.cli.node.peer import node_app
from zerostate.cli.options import DEFAULT_UI_URL, URL_VARIABLE, DataDir, Json
from zerostate.cli.output import (
    flush_output,
    prepare_output,
    print_json,
    print_notes,
)
from zerostate.cli.stack.commands import (
    alerts_app,
    backup,
    compare,
    logs,
    mcp,
    metrics,
    repair,
    services,
)
from zerostate.cli.stack.token import token_app
from zerostate.cli.stack.up import VERBOSE_VARIABLE, up
from zerostate.cli.task.command import task_app
from zerostate.cli.trace.command import trace_app
from zerostate.cli.watchtower import watchtower_app
from zerostate.errors import ConfigError, InternalError, OutputError, ZeroStateError
from zerostate.stack.access.variables import is_on

# Nothing heavy is imported above: each command loads what it needs when it is called.
# ruff: noqa: PLC0415

app = typer.Typer(
    add_completion=False,
    pretty_exceptions_enable=False,
    # In Rich's tables flags seem to take a value: their type, <bool>, is shown.
    rich_markup_mode=None,
    context_settings={"help_option_names": ["-h", "--help"]},
    help="Collect and show traces, and run peers of a task network.\n\n"
    "New here? 'zerostate up' starts the tracing stack, 'zerostate doctor' checks that"
    " spans reach it, and 'zerostate demo' runs a task and shows its trace.",
)
app.add_typer(trace_app, name="trace")
app.add_typer(alerts_app, name="alerts")
app.add_typer(token_app, name="token")
app.add_typer(node_app, name="node")
app.add_typer(guild_app, name="guild")
app.add_typer(task_app, name="task")
app.add_typer(watchtower_app, name="watchtower")
app.add_typer(channel_app, name="channel")
app.add_typer(key_app, name="key")


Verbose = Annotated[
    bool,
    typer.Option("-v", "--verbose", help="Show logs, and a traceback on errors."),
]


def main(arguments: Sequence[str]) -> int:
    """Run one command and return its exit code (`zerostate.cli.failures`)."""
    prepare_output()
    # What follows "--" is somebody else's: a module's arguments.
    own = list(itertools.takewhile("--".__ne__, arguments))
    verbose = "-v" in own or "--verbose" in own or is_on(os.environ, VERBOSE_VARIABLE)
    try:
        result = app(list(arguments), prog_name="zerostate", standalone_mode=False)
        flush_output()
    except ZeroStateError as exc:
        return _fail(failure_of(exc), verbose=verbose)
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED
    except OSError as exc:
        return _output_failure(exc, verbose=verbose)
    except Exception as exc:  # noqa: BLE001  # the top: a bug of ours is reported
        refusal = _refusal(exc, arguments)
        if refusal is None:
            return _bug(exc, verbose=verbose)
        return _refuse(*refusal, as_json="--json" in own)
    return result if isinstance(result, int) else EXIT_OK


@app.callback(invoke_without_command=True)
def _options(
    context: typer.Context,
    version: Annotated[
        bool, typer.Option("--version", help="Print the version and exit.")
    ] = False,
) -> None:
    if version:
        print(f"zerostate {__version__}")
        raise typer.Exit(EXIT_OK)
    if context.invoked_subcommand is None:
        print(context.get_help())


app.command()(up)


@app.command()
def demo(
    *,
    task_input: Annotated[
        Path | None,
        # The code that opens a file reports what is wrong with it.
        typer.Option(
            "--input",
            metavar="FILE",
            readable=False,
            help="Input of the task. Default: this project's README.",
        ),
    ] = None,
    module: Annotated[
        Path | None,
        typer.Option(
            "--module",
            metavar="WASM",
            readable=False,
            help="WebAssembly module to run. Default: one that prints the input's"
            " SHA-256.",
        ),
    ] = None,
    settle: Annotated[
        bool, typer.Option("--settle", help="Settle the payment on the chain, too.")
    ] = False,
    once: Annotated[
        bool, typer.Option("--once", help="Exit after the result, not at Ctrl-C.")
    ] = False,
    as_json: Json = False,
    peers: Annotated[
        int, typer.Option(metavar="N", help="Number of peers, 3 to 12.")
    ] = 3,
    data: DataDir = None,
    verbose: Verbose = False,
) -> int:
    """Run a sample task on local peers and show its trace."""
    require_modules("grpc", "libp2p")
    from zerostate.cli.demo.command import DemoOptions, run_demo

    options = DemoOptions(
        input=task_input,
        module=module,
        data_dir=data,
        peers=peers,
        settle=settle,
        once=once,
        as_json=as_json,
        verbose=verbose,
    )
    return run_demo(options)


@app.command()
def doctor(
    *,
    url: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            envvar=URL_VARIABLE,
            help="Page of the stack that must show the test span; '' for none."
            f" Default: {DEFAULT_UI_URL}, if a stack answers there.",
        ),
    ] = None,
    config: Annotated[
        Path | None,
        typer.Option(
            "--config",
            metavar="FILE",
            # The code that opens it reports what is wrong with it.
            readable=False,
            help="Settings of a peer ('zerostate node run') to check, too.",
        ),
    ] = None,
    verbose: Annotated[
        bool,
        typer.Option(
            "-v", "--verbose", help="Show all settings, and a traceback on errors."
        ),
    ] = False,
) -> int:
    """Check that spans sent from here reach a stack.

    Shows which telemetry settings are in force here, sends a test span and looks for
    it.
    """
    import asyncio

    from zerostate.cli.doctor import run_doctor

    return asyncio.run(run_doctor(url=url, shows_defaults=verbose, peer=config))


for command in (metrics, backup, repair, compare, logs, services, mcp):
    app.command()(command)


def _refusal(
    error: Exception, arguments: Sequence[str]
) -> tuple[Failure, list[str]] | None:
    """Return why a command could not begin, and hints; None for a bug."""
    missing = missing_package(error, arguments)
    if missing is not None:
        return Failure(MISSING_PACKAGE, missing), []
    describe = getattr(error, "format_message", None)
    if describe is None:
        return None
    context = getattr(error, "ctx", None)
    command = context.command_path if context else "zerostate"
    hints = [f"hint: {command} --help shows what there is"]
    unknown = getattr(error, "option_name", None)
    if unknown and command.endswith((" task try", " task submit")):
        own = f"{command} MODULE -- {one_line(unknown)}"
        hints.insert(0, f"hint: the program's own arguments follow --, as in: {own}")
    return Failure(
        ConfigError.code, one_line(describe().replace("Value error, ", ""))
    ), hints


def _refuse(failure: Failure, hints: list[str], *, as_json: bool) -> int:
    print_notes([*failure.lines(), *hints])
    if as_json:
        from zerostate.cli.report import Report

        with suppress(OutputError):
            print_json(Report(failure=failure).as_json())
    return failure.exit_code


def _output_failure(error: OSError, *, verbose: bool) -> int:
    """Report standard output, if that is what failed, else a bug."""
    try:
        is_read = flush_output()
    except OutputError as exc:
        return _fail(failure_of(exc), verbose=verbose)
    return _bug(error, verbose=verbose) if is_read else EXIT_TERMINATED


def _bug(error: Exception, *, verbose: bool) -> int:
    failure = Failure(InternalError.code, f"{type(error).__name__}: {error}")
    return _fail(failure, verbose=verbose)


def _fail(failure: Failure, *, verbose: bool) -> int:
    if verbose:
        print_notes([traceback.format_exc()])
    print_notes(failure.lines())
    return failure.exit_code
