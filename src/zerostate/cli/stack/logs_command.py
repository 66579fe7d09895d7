"""``zerostate logs``: the command's definition and options."""

import json
from functools import partial
from typing import Annotated

import typer

from zerostate.cli.options import (
    DEFAULT_UI_URL,
    DryRun,
    History,
    Json,
    StackUrl,
    Verbose,
    Yes,
)
from zerostate.cli.output import json_errors, run_async
from zerostate.cli.parameters import argument, option
from zerostate.errors import ConfigError

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415


def logs(
    context: typer.Context,
    words: Annotated[
        list[str] | None,
        argument(
            "WORDS",
            "Words to search for (case-insensitive); with --delete, also in attributes.",
        ),
    ] = None,
    *,
    exclude: Annotated[
        list[str] | None, option("WORD", "Omit records with this word; repeatable.")
    ] = None,
    since: Annotated[
        str,
        option(
            "TIME",
            "Lookback period, such as 15m. Default: 1h, or unlimited with --trace"
            " or --delete.",
        ),
    ] = "",
    service: Annotated[str, option("NAME", "Filter by service.")] = "",
    logger: Annotated[str, option("NAME", "Filter by logger.")] = "",
    severity: Annotated[
        str, option("LEVEL", "Minimum severity: debug, info, warn or error.")
    ] = "",
    trace: Annotated[str, option("ID", "Filter by trace id.")] = "",
    tag: Annotated[
        list[str] | None, option("KEY=VALUE", "Filter by attribute; repeatable.")
    ] = None,
    limit: Annotated[
        int, option("N", "Maximum number of records.", min=1, max=1000)
    ] = 100,
    context_lines: Annotated[
        int,
        option(
            "--context -C N",
            "Also print N records of the same process before and after each match.",
            min=0,
            max=200,
        ),
    ] = 0,
    follow: Annotated[
        bool,
        option(
            "--follow -f",
            "Keep printing new records; with --json, one record per line.",
        ),
    ] = False,
    is_deletion: Annotated[
        bool, option("--delete", "Permanently delete all matches, after confirmation.")
    ] = False,
    yes: Yes = False,
    dry_run: DryRun = False,
    history: History = False,
    url: StackUrl = DEFAULT_UI_URL,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Search, follow or delete log records."""
    from zerostate.cli.stack.log_follow import follow_logs
    from zerostate.cli.stack.log_preview import preview_lines
    from zerostate.cli.stack.logs import show_logs
    from zerostate.cli.trace.deletion import delete
    from zerostate.cli.trace.search import tag_map

    def is_given(name: str) -> bool:
        source = context.get_parameter_source(name)
        return source is not None and source.name == "COMMANDLINE"

    with json_errors(as_json=as_json):
        tags = tag_map(tuple(tag or ()))
        if is_deletion and (follow or is_given("limit")):
            raise ConfigError("--delete cannot be combined with --follow or --limit")
        if context_lines and (is_deletion or follow):
            raise ConfigError("--context cannot be combined with --delete or --follow")
        for name, given in (("WORDS", words), ("--exclude", exclude)):
            if is_deletion and not all(word.strip('" ') for word in given or ()):
                raise ConfigError(f"{name}: an empty word would match every record")
        for name in ("since", "service", "logger", "severity", "trace"):
            if is_deletion and is_given(name) and not context.params[name]:
                raise ConfigError(f"--{name}: an empty value would match every record")
        if not is_deletion and (yes or dry_run or history):
            raise ConfigError("--history, --yes and --dry-run require --delete")
    filters = {
        "words": _phrases(words),
        "exclude": _phrases(exclude),
        "logger": logger,
        "since": since,
        "service": service,
        "severity": severity,
        "traceId": trace,
        "attributes": json.dumps(tags) if tags else "",
    }
    params = {name: text for name, text in filters.items() if text}
    if is_deletion:
        return delete(
            "logs",
            params,
            url=url,
            is_confirmed=yes,
            is_dry_run=dry_run,
            erases_history=history,
            sample_lines=partial(preview_lines, words or ()),
            as_json=as_json,
        )
    params["limit"] = str(limit)
    return run_async(
        follow_logs(params, url=url, as_json=as_json)
        if follow
        else show_logs(params, url=url, as_json=as_json, context_lines=context_lines),
        as_json=as_json,
    )


def _phrases(words: list[str] | None) -> str:
    return " ".join(f'"{word.replace(chr(34), chr(32))}"' for word in words or ())
