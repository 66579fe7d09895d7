"""``zerostate trace``: the traces that a stack has stored, and files with traces."""

from pathlib import Path
from typing import Annotated

import typer

from zerostate.cli.options import (
    DEFAULT_OTLP_URL,
    DEFAULT_UI_URL,
    FileFormat,
    Json,
    StackUrl,
    Verbose,
)
from zerostate.cli.output import failing_as_json, print_json, print_lines, run_async

# Nothing heavy is imported above: each command loads what it needs when it is called.
# ruff: noqa: PLC0415

trace_app = typer.Typer(help="Find, show, import, export and verify traces.")


TraceId = Annotated[
    str, typer.Argument(metavar="ID", help="Trace id, or its first digits.")
]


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
        str | None,
        typer.Option(
            metavar="URL", help="JSON-RPC address of the chain, to check it as well."
        ),
    ] = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Check a task's trace against what was signed and paid.

    Exit code: 0 verified, 4 something differs, 5 no evidence, 6 not paid, 7 forged,
    8 conflicting.
    """
    from zerostate.cli.trace.verification import verify_trace

    with failing_as_json(as_json=as_json):
        found = verify_trace(trace_id, url=url, chain=chain)
    if as_json:
        print_json(found.as_json())
    else:
        print_lines(found.lines())
    return found.exit_code


@trace_app.command("import")
def trace_import(
    files: Annotated[
        list[Path],
        typer.Argument(
            metavar="FILE",
            help="Files with traces; - for standard input.",
            # The code that opens a file reports what is wrong with it.
            readable=False,
        ),
    ],
    *,
    endpoint: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            help="Receiver of OTLP over HTTP. Default: that of the stack at --url, or"
            f" {DEFAULT_OTLP_URL}.",
        ),
    ] = None,
    url: StackUrl = "",
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Send the traces in files to a running stack.

    Takes OTLP as JSON or protobuf, files of the OpenTelemetry Collector, and the JSON of
    Jaeger and Zipkin (version 2), packed with gzip, zstd or not.
    """
    from zerostate.cli.trace.importer import import_files, receiver_of

    with failing_as_json(as_json=as_json):
        if endpoint is None:
            endpoint = receiver_of(url) if url else DEFAULT_OTLP_URL
        return import_files(files, endpoint=endpoint, as_json=as_json, url=url)


TraceQl = Annotated[
    str,
    typer.Argument(
        metavar="QUERY", help="TraceQL, such as '{ status = error }'. Default: all."
    ),
]
Service = Annotated[str, typer.Option(metavar="NAME", help="Service of a span.")]
Operation = Annotated[str, typer.Option(metavar="NAME", help="Name of the span.")]
Tags = Annotated[
    list[str] | None,
    typer.Option(
        "--tag",
        metavar="KEY=VALUE",
        help="Attribute of the span, or of its process; repeatable.",
    ),
]
MinDuration = Annotated[
    str, typer.Option(metavar="TIME", help="Shortest duration, such as 1.5ms or 2s.")
]
MaxDuration = Annotated[str, typer.Option(metavar="TIME", help="Longest duration.")]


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
        str,
        typer.Option(
            metavar="TIME",
            help="How old the span may be, such as 15m or 7d. Default: any.",
        ),
    ] = "",
    limit: Annotated[
        int, typer.Option(metavar="N", min=1, max=1500, help="Most traces to show.")
    ] = 20,
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """List traces, the newest first.

    One span of a trace has to meet all conditions.
    """
    from zerostate.cli.trace.search import Conditions, find

    conditions = Conditions(
        traceql=query,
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
    """Show new traces as they come, until Ctrl-C.

    Conditions are those of 'zerostate trace find'. With --json, each line is an object.
    """
    from zerostate.cli.trace.search import Conditions, follow

    conditions = Conditions(
        traceql=query,
        service=service,
        operation=operation,
        tags=tuple(tag or ()),
        min_duration=min_duration,
        max_duration=max_duration,
    )
    return run_async(follow(conditions, url=url, as_json=as_json), as_json=as_json)


@trace_app.command("export")
def trace_export(
    trace_ids: Annotated[
        list[str] | None,
        typer.Argument(metavar="ID", help="Trace id, or its first digits."),
    ] = None,
    *,
    query: Annotated[
        str,
        typer.Option(
            metavar="TRACEQL", help="Export what this query finds, the newest."
        ),
    ] = "",
    limit: Annotated[
        int, typer.Option(metavar="N", min=1, max=1500, help="Most traces of --query.")
    ] = 100,
    output: Annotated[
        Path | None,
        typer.Option(
            "-o",
            "--output",
            metavar="FILE",
            readable=False,
            help="File to write, or replace. Default: standard output.",
        ),
    ] = None,
    file_format: Annotated[
        FileFormat,
        typer.Option(
            "--format", metavar="NAME", help="otlp-json, otlp-protobuf or jaeger."
        ),
    ] = FileFormat.OTLP_JSON,
    url: StackUrl = DEFAULT_UI_URL,
    _verbose: Verbose = False,
) -> int:
    """Write stored traces to a file.

    'zerostate trace import' and other tools read it. In the format otlp-json, each line
    is the request of one trace.
    """
    import asyncio

    from zerostate.cli.trace.exporter import export

    exporting = export(
        trace_ids or [],
        query=query,
        limit=limit,
        output=output,
        file_format=file_format,
        url=url,
    )
    return asyncio.run(exporting)
