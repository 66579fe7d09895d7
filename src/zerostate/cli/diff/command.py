"""``zerostate diff``: the command's definition and options."""

from typing import Annotated

import typer

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.options import DEFAULT_UI_URL, Json, StackUrl, Verbose
from zerostate.cli.parameters import argument, option

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415


def _print_skill(*, is_wanted: bool) -> None:
    if is_wanted:
        from zerostate.cli.diff.execution import print_skill

        print_skill()
        raise typer.Exit(EXIT_OK)


def diff(
    before: Annotated[
        list[str],
        argument(
            "BEFORE",
            "The earlier file or trace id. With several, counts that vary among them"
            " are noise.",
        ),
    ],
    after: Annotated[str, argument("AFTER", "The later file or trace id.")],
    *,
    check: Annotated[
        bool,
        option(
            "--check",
            "Exit with 1 if calls were added or multiplied, or a finding or an"
            " error is new. Timing never fails the check, and the tool's own errors exit"
            " with 2 or 3.",
        ),
    ] = False,
    as_markdown: Annotated[
        bool, option("--markdown", "Print Markdown, for a pull request.")
    ] = False,
    as_json: Json = False,
    _skill: Annotated[
        bool,
        option(
            "--skill",
            "Print the skill file for coding agents, and exit.",
            callback=_print_skill,
            is_eager=True,
        ),
    ] = False,
    url: StackUrl = DEFAULT_UI_URL,
    verbose: Verbose = False,
) -> int:
    """Compare the calls, errors and times of two runs.

    Record a run with 'zerostate run --output FILE' or 'pytest --zerostate-output FILE'.
    Only trace ids need a running stack. The table [tool.zerostate.diff] of
    pyproject.toml selects what fails the check.
    """
    from zerostate.cli.diff.execution import DiffOptions, run_diff

    options = DiffOptions(
        before=before,
        after=after,
        check=check,
        as_markdown=as_markdown,
        as_json=as_json,
        verbose=verbose,
        url=url,
    )
    return run_diff(options)
