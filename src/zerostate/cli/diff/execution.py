"""The execution of ``zerostate diff``, which needs only the library unless it reads a stack."""

import argparse
import asyncio
import os
import traceback
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from importlib.util import find_spec
from pathlib import Path

from zerostate._base.failures import Failure, failure_of
from zerostate._base.working_tree import working_tree
from zerostate.cli.diff import rendering
from zerostate.cli.extras import MISSING_PACKAGE, missing_package
from zerostate.cli.failures import (
    EXIT_ENVIRONMENT,
    EXIT_OK,
    EXIT_TASK,
    exit_code_of,
    failure_lines,
)
from zerostate.cli.output import (
    prepare_output,
    print_json,
    print_lines,
    print_notes,
    print_text,
)
from zerostate.diff.sources import compare_runs
from zerostate.errors import ConfigError, InternalError, OutputError, ZeroStateError
from zerostate.verification.traces import Trace


@dataclass(frozen=True, slots=True, kw_only=True)
class DiffOptions:
    before: Sequence[str]
    after: str
    check: bool
    as_markdown: bool
    as_json: bool
    verbose: bool
    url: str = ""


def run_diff(options: DiffOptions) -> int:
    """Print the comparison and return the exit code, which is 1 only for a regression."""
    try:
        return asyncio.run(_show(options))
    except Exception as error:  # noqa: BLE001  # top-level handler
        if isinstance(error, ZeroStateError):
            failure = failure_of(error)
        elif hint := missing_package(error, ["diff"]):
            failure = Failure(MISSING_PACKAGE, hint)
        else:
            failure = Failure(InternalError.code, f"{type(error).__name__}: {error}")
        if options.verbose:
            print_notes([traceback.format_exc()])
    print_notes(failure_lines(failure))
    if options.as_json:
        with suppress(OutputError):
            print_json({"error": failure.as_json()})
    code = exit_code_of(failure)
    return EXIT_ENVIRONMENT if code == EXIT_TASK else code


def print_skill() -> None:
    print_text(Path(__file__).with_name("SKILL.md").read_text("utf-8").splitlines())


def main(arguments: Sequence[str]) -> int:
    """Run the command without Typer, which the library does not install."""
    prepare_output()
    if "--skill" in arguments:
        print_skill()
        return EXIT_OK
    parser = argparse.ArgumentParser(
        "zerostate diff", description="Compare the calls, errors and times of two runs."
    )
    add, flag = parser.add_argument, partial(parser.add_argument, action="store_true")
    add("before", metavar="BEFORE", nargs="+", help="recordings of the earlier code")
    add("after", metavar="AFTER", help="the recording of the later code")
    flag("--check", help="exit with 1 if there is a regression")
    flag("--markdown", dest="as_markdown", help="print Markdown, for a pull request")
    flag("--json", dest="as_json", help="print the result as JSON")
    flag("-v", "--verbose", help="show a traceback on errors")
    return run_diff(DiffOptions(**vars(parser.parse_intermixed_args(arguments))))


async def _show(options: DiffOptions) -> int:
    if options.as_json and options.as_markdown:
        raise ConfigError("--json cannot be combined with --markdown")
    fetch_trace = partial(_fetch_trace, options.url)
    result = await compare_runs(options.before, options.after, fetch_trace)
    if not options.check and find_spec("numpy") is None:
        result.notes.append("Times were not compared, because that needs NumPy.")
    if options.as_json:
        print_json(rendering.as_json(result))
    elif options.as_markdown:
        print_text(rendering.markdown_lines(result))
    else:
        print_lines(rendering.text_lines(result))
    if options.check and os.environ.get("GITHUB_ACTIONS") == "true":
        # The runner also reads standard error, so the report can go to a file.
        print_notes(rendering.annotation_lines(result, working_tree()))
    return EXIT_TASK if options.check and result.regressions else EXIT_OK


async def _fetch_trace(url: str, trace_id: str) -> Trace:
    from zerostate.cli.query import open_query, trace_prefix  # noqa: PLC0415  # needs the extra cli

    async with open_query(url) as query:
        return await query.trace(trace_prefix(trace_id))
