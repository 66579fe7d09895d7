"""``zerostate trace``: command definitions and options."""

from pathlib import Path
from typing import Annotated, Final

import typer

from zerostate.cli.options import (
    DEFAULT_OTLP_URL,
    DEFAULT_UI_URL,
    DryRun,
    FileFormat,
    History,
    Json,
    StackUrl,
    Verbose,
    Yes,
)
from zerostate.cli.output import json_errors, print_json, print_lines, run_async
from zerostate.cli.parameters import argument, option

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

trace_app = typer.Typer(help="Find, show, import, export, verify and delete traces.")

_EXAMPLE_FILES = tuple(
    Path(__file__).with_name("example") / name
    for name in ("shop.jsonl.gz", "metrics.jsonl.gz")
)

_ID_HELP: Final = "Trace id, unique prefix, or link to a trace or job."

TraceId = Annotated[str, argument("ID", _ID_HELP)]


@trace_app.command("show")
def trace_show(
    trace_id: TraceId,
    url: StackUrl = DEFAULT_UI_URL,
    *,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Print a stored trace as a tree."""
    from zerostate.cli.trace.show import show_trace

    return run_async(show_trace(trace_id, url=url, as_json=as_json), as_json=as_json)


@trace_app.command("verify")
def trace_verify(
    trace_id: TraceId,
    *,
    url: StackUrl = DEFAULT_UI_URL,
    chain: Annotated[
        str | None, option("URL", "Also verify on chain, using this JSON-RPC URL.")
    ] = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Verify a task's trace against its signed evidence.

    Exit code: 0 verified, 4 mismatch, 5 no evidence, 6 not paid, 7 forged,
    8 conflicting.
    """
    from zerostate.cli.trace.verification import verify_trace

    with json_errors(as_json=as_json):
        verdict = verify_trace(trace_id, url=url, chain=chain)
    if as_json:
        print_json(verdict.as_json())
    else:
        print_lines(verdict.lines())
    return verdict.exit_code


@trace_app.command("import")
def trace_import(
    files: Annotated[
        list[Path] | None, argument("FILE", "Trace files; - is standard input.")
    ] = None,
    *,
    example: Annotated[
        bool,
        option(
            "--example",
            "Import the bundled recording of an example shop instead of files."
            " Implies --shift-to-now.",
        ),
    ] = False,
    endpoint: Annotated[
        str | None,
        option(
            "URL",
            "OTLP/HTTP endpoint. Default: the receiver of the stack at --url, or"
            f" {DEFAULT_OTLP_URL}.",
        ),
    ] = None,
    shift_to_now: Annotated[
        bool,
        option(
            "--shift-to-now",
            "Shift all timestamps by one offset, so that the latest is now.",
        ),
    ] = False,
    url: StackUrl = "",
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Import trace files into a running stack.

    Accepts OTLP (JSON or protobuf), OpenTelemetry Collector file exports, Grafana
    downloads, Jaeger JSON and Zipkin v2 JSON, optionally compressed with gzip or zstd.
    Log records in OTLP JSON, and files of JSON log lines, are imported too.
    """
    from zerostate.cli.trace.importer import import_files
    from zerostate.cli.trace.receiver_discovery import discover_receiver

    if example == bool(files):
        raise typer.BadParameter("specify either FILE or --example")
    with json_errors(as_json=as_json):
        # An explicit endpoint need not belong to the stack that answers queries.
        query_url = (url or DEFAULT_UI_URL) if endpoint is None else ""
        if endpoint is None:
            endpoint = discover_receiver(url) if url else DEFAULT_OTLP_URL
        return import_files(
            files or _EXAMPLE_FILES,
            endpoint=endpoint,
            as_json=as_json,
            url=url,
            shift_to_now=shift_to_now or example,
            query_url=query_url,
            is_example=example,
        )


TraceQl = Annotated[
    str,
    argument(
        "QUERY",
        "Words to find in any name, attribute or exception, or a TraceQL query such as"
        " '{ status = error }'. Default: all.",
    ),
]
Service = Annotated[str, option("NAME", "Filter by service.")]
Operation = Annotated[str, option("NAME", "Filter by span name.")]
Tags = Annotated[
    list[str] | None,
    option("--tag KEY=VALUE", "Filter by span or resource attribute; repeatable."),
]
MinDuration = Annotated[
    str, option("TIME", "Minimum span duration, such as 1.5ms or 2s.")
]
MaxDuration = Annotated[str, option("TIME", "Maximum span duration.")]


@trace_app.command("find")
def trace_find(
    query: TraceQl = "",
    *,
    service: Service = "",
    operation: Operation = "",
    tag: Tags = None,
    min_duration: MinDuration = "",
    max_duration: MaxDuration = "",
    since: Annotated[
        str, option("TIME", "Lookback period, such as 15m or 7d. Default: unlimited.")
    ] = "",
    limit: Annotated[
        int, option("N", "Maximum number of traces.", min=1, max=1500)
    ] = 20,
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Search for traces, newest first.

    A trace matches if one of its spans matches all filters.
    """
    from zerostate.cli.trace.search import Conditions, find, words_to_traceql

    conditions = Conditions(
        traceql=words_to_traceql(query),
        service=service,
        operation=operation,
        tags=tuple(tag or ()),
        min_duration=min_duration,
        max_duration=max_duration,
    )
    return run_async(
        find(conditions, url=url, since=since, limit=limit, as_json=as_json),
        as_json=as_json,
    )


@trace_app.command("running")
def trace_running(
    *,
    abandoned: Annotated[
        bool,
        option("--abandoned", "List spans whose heartbeats stopped, latest first."),
    ] = False,
    service: Service = "",
    min_duration: MinDuration = "",
    limit: Annotated[
        int, option("N", "Maximum number of spans.", min=1, max=10_000)
    ] = 50,
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """List the spans that are running now, longest first."""
    from zerostate.cli.trace.running import show_running

    command = show_running(
        url=url,
        is_abandoned=abandoned,
        service=service,
        min_duration=min_duration,
        limit=limit,
        as_json=as_json,
    )
    return run_async(command, as_json=as_json)


@trace_app.command("tail")
def trace_tail(
    query: TraceQl = "",
    *,
    service: Service = "",
    operation: Operation = "",
    tag: Tags = None,
    min_duration: MinDuration = "",
    max_duration: MaxDuration = "",
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Stream new traces until Ctrl-C.

    Takes the same filters as 'zerostate trace find'. With --json, prints one object per
    line. A trace that arrives 5 minutes or more after its end is omitted.
    """
    from zerostate.cli.trace.search import Conditions, follow, words_to_traceql

    conditions = Conditions(
        traceql=words_to_traceql(query),
        service=service,
        operation=operation,
        tags=tuple(tag or ()),
        min_duration=min_duration,
        max_duration=max_duration,
    )
    return run_async(follow(conditions, url=url, as_json=as_json), as_json=as_json)


@trace_app.command("export")
def trace_export(
    trace_ids: Annotated[list[str] | None, argument("ID", _ID_HELP)] = None,
    *,
    query: Annotated[
        str, option("TRACEQL", "Export the newest traces that match this query.")
    ] = "",
    limit: Annotated[
        int, option("N", "Maximum number of traces for --query; 0 for all.", min=0)
    ] = 100,
    output: Annotated[
        Path | None,
        option(
            "-o --output FILE", "File to create or overwrite. Default: standard output."
        ),
    ] = None,
    file_format: Annotated[
        FileFormat, option("--format NAME", "otlp-json, otlp-protobuf or jaeger.")
    ] = FileFormat.OTLP_JSON,
    url: StackUrl = DEFAULT_UI_URL,
    _verbose: Verbose = False,
) -> int:
    """Export stored traces to a file.

    The file can be read by 'zerostate trace import' and other tools. The otlp-json
    format has one export request per trace and line.
    """
    import asyncio

    from zerostate.cli.trace.exporter import export

    command = export(
        trace_ids or [],
        query=query,
        limit=limit,
        output=output,
        file_format=file_format,
        url=url,
    )
    return asyncio.run(command)


@trace_app.command("delete")
def trace_delete(
    query: Annotated[str, argument("QUERY", "TraceQL query, or a complete trace id.")],
    *,
    since: Annotated[
        str | None,
        option("TIME", "Lookback period, such as 15m or 7d. Default: unlimited."),
    ] = None,
    until: Annotated[
        str | None,
        option(
            "DATE",
            "Latest span start, such as 2026-01-31 (00:00 UTC) or"
            " 2026-01-31T12:00:00Z.",
        ),
    ] = None,
    yes: Yes = False,
    dry_run: DryRun = False,
    history: History = False,
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Permanently delete matching traces and their logs.

    Shows what matches and asks for confirmation. Exit code: 1 cancelled, 3 incomplete.
    """
    from zerostate.cli.trace.deletion import delete, time_of, traceql_of

    return delete(
        "traces",
        {"query": traceql_of(query), "since": since, "end": time_of(until)},
        url=url,
        is_confirmed=yes,
        is_dry_run=dry_run,
        erases_history=history,
        as_json=as_json,
    )
