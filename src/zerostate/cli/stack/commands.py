"""Commands that ask a tracing stack, and their options."""

from pathlib import Path
from typing import Annotated

import typer

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.options import (
    DEFAULT_UI_URL,
    Json,
    StackUrl,
    Verbose,
    from_home,
)
from zerostate.cli.output import (
    failing_as_json,
    print_json,
    print_notes,
    print_text,
    run_async,
)

# Nothing heavy is imported above: each command loads what it needs when it is called.
# ruff: noqa: PLC0415

alerts_app = typer.Typer(help="List alerts, and check alerting rules.")

_MB = 1_000_000

StackDataDir = Annotated[
    Path | None,
    typer.Option(
        "--data",
        metavar="DIR",
        envvar="ZEROSTATE_DATA",
        # The code that opens it reports what is wrong with it.
        readable=False,
        callback=from_home,
        help="The stack's data directory. Default: $XDG_DATA_HOME/zerostate, or"
        " ~/.local/share/zerostate.",
    ),
]


def metrics(
    query: Annotated[
        str,
        typer.Argument(
            metavar="QUERY", help="TraceQL with metrics, such as '{ } | rate()'."
        ),
    ],
    *,
    since: Annotated[
        str, typer.Option(metavar="TIME", help="How far back, such as 15m or 7d.")
    ] = "1h",
    step: Annotated[
        str,
        typer.Option(metavar="TIME", help="Time between points. Default: as it fits."),
    ] = "",
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Draw rates, errors and durations of spans over time."""
    from zerostate.cli.stack.metrics import show_metrics

    return run_async(
        show_metrics(query, url=url, since=since, step=step, as_json=as_json),
        as_json=as_json,
    )


def services(
    service: Annotated[
        str,
        typer.Argument(metavar="NAME", help="The only one to show. Default: all."),
    ] = "",
    *,
    calls: Annotated[
        bool, typer.Option("--calls", help="Show which service calls which.")
    ] = False,
    since: Annotated[
        str,
        typer.Option(
            metavar="TIME", help="How far back calls are counted, such as 1d."
        ),
    ] = "1h",
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Show how often services are called, and how well they do."""
    if calls:
        from zerostate.cli.stack.services import show_calls as show
    else:
        from zerostate.cli.stack.services import show_services as show

    return run_async(
        show(service, url=url, since=since, as_json=as_json), as_json=as_json
    )


def mcp(
    url: StackUrl = DEFAULT_UI_URL,
    _verbose: Verbose = False,
) -> int:
    """Let an AI assistant read the traces of a stack.

    Assistants start this command themselves: it speaks the Model Context Protocol on
    standard input and output.
    """
    from zerostate.cli.stack.mcp_server import serve

    return serve(url)


@alerts_app.command("list")
def list_(
    url: StackUrl = DEFAULT_UI_URL,
    *,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """List the alerts of a running stack: those that fire, and others."""
    from zerostate.cli.stack.alerts import list_alerts

    return run_async(list_alerts(url=url, as_json=as_json), as_json=as_json)


@alerts_app.command()
def check(
    file: Annotated[
        Path,
        typer.Argument(
            metavar="FILE",
            # The code that opens it reports what is wrong with it.
            readable=False,
            help="Alerting rules, as for: zerostate up --alerts FILE",
        ),
    ],
    *,
    since: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="How far to look back. Default: 24h."),
    ] = None,
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Check a rules file, and show when its alerts would have fired.

    A running stack tries the rules on the traces that it has. Without one, and without
    --since, only the file is checked.
    """
    from zerostate.cli.stack.alerts import check_rules

    return run_async(
        check_rules(file, since=since, url=url, as_json=as_json), as_json=as_json
    )


def backup(
    to: Annotated[
        Path,
        typer.Argument(
            metavar="DIR",
            # The code that writes it reports what is wrong with it.
            readable=False,
            callback=from_home,
            help="Where the copy goes: a new directory.",
        ),
    ],
    *,
    data: StackDataDir = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Copy what a stack has stored, while it runs.

    That is traces, logs, tokens and the retention options. 'zerostate up --read-only
    --data DIR' opens the copy without changing it.
    """
    from zerostate.stack.access.tokens import TOKENS_FILE
    from zerostate.stack.app.saved_retention import RETENTION_FILE
    from zerostate.stack.config.settings import default_data_dir
    from zerostate.stack.store.segments.write.backup import back_up

    with failing_as_json(as_json=as_json):
        made = back_up(
            data or default_data_dir(), to.absolute(), (TOKENS_FILE, RETENTION_FILE)
        )
    if as_json:
        damaged = [str(one) for one in made.damaged]
        print_json({"directory": str(to), "bytes": made.size_bytes, "damaged": damaged})
        return EXIT_OK
    print_text([f"{made.size_bytes / _MB:,.1f} MB are in {to}."])
    print_notes(f"{one} is damaged and was left out." for one in made.damaged)
    return EXIT_OK


def repair(
    *,
    data: StackDataDir = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Rebuild a stopped stack's catalogs from its files.

    Verifies every segment of traces and logs, adopts those that a catalog lacks,
    quarantines damaged ones and reports what is lost. Safe to interrupt and to repeat.
    """
    from dataclasses import asdict

    from zerostate.stack.config.settings import default_data_dir
    from zerostate.stack.store.segments.write.repair import repair as repair_directory

    with failing_as_json(as_json=as_json):
        reports = repair_directory(
            (data or default_data_dir()).absolute(),
            on_loss=lambda loss: print_notes([f"warning: {loss}"]),
        )
    if as_json:
        print_json({"stores": list(map(asdict, reports))})
        return EXIT_OK
    print_text(
        [
            f"{report.records:,} {report.unit} can be queried. Segments: "
            f"{report.segments:,}, of which adopted: {report.adopted_segments:,}. "
            f"Losses: {len(report.losses) or 'none'}."
            for report in reports
        ]
    )
    return EXIT_OK


def compare(
    selection: Annotated[
        str,
        typer.Argument(
            metavar="CONDITION", help="Spans in TraceQL, such as '{ status = error }'."
        ),
    ],
    *,
    others: Annotated[
        str,
        typer.Option(
            "--with",
            metavar="CONDITION",
            help="What to compare them with. Default: all other spans.",
        ),
    ] = "",
    since: Annotated[
        str, typer.Option(metavar="TIME", help="How far back, such as 15m or 7d.")
    ] = "1h",
    ago: Annotated[
        str,
        typer.Option(
            metavar="TIME",
            help="Compare with the same spans so long before, such as 1d.",
        ),
    ] = "",
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Show what failed or slow spans have in common.

    Lists the attributes that best show whether a span is one of those selected, with the
    share of spans that have each value.
    """
    from zerostate.cli.stack.comparison import show_comparison

    return run_async(
        show_comparison(
            selection, others=others, since=since, ago=ago, url=url, as_json=as_json
        ),
        as_json=as_json,
    )


def logs(
    words: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="WORDS", help="What lines must have in them, in any case."
        ),
    ] = None,
    *,
    since: Annotated[
        str,
        typer.Option(
            metavar="TIME",
            help="How far back, such as 15m or 7d. Default: 1h; with --trace, any time.",
        ),
    ] = "",
    service: Annotated[
        str, typer.Option(metavar="NAME", help="Only those of this service.")
    ] = "",
    severity: Annotated[
        str,
        typer.Option(
            metavar="LEVEL", help="Only what is as severe: debug, info, warn, error."
        ),
    ] = "",
    trace: Annotated[
        str, typer.Option(metavar="ID", help="Only those of this trace.")
    ] = "",
    limit: Annotated[
        int, typer.Option(metavar="N", min=1, max=1000, help="The newest lines.")
    ] = 100,
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Show what programs logged, the newest lines last."""
    from zerostate.cli.stack.logs import show_logs

    params = {
        "words": " ".join(f'"{one.replace(chr(34), chr(32))}"' for one in words or []),
        "since": since,
        "service": service,
        "severity": severity,
        "traceId": trace,
        "limit": str(limit),
    }
    return run_async(
        show_logs(
            {name: text for name, text in params.items() if text},
            url=url,
            as_json=as_json,
        ),
        as_json=as_json,
    )
