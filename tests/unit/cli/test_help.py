"""The ``--help`` output of every command."""

import re
import sys
from collections.abc import Iterator
from itertools import takewhile

import pytest
import typer
from typer.core import TyperGroup

from architecture.commands import check
from zerostate.cli.main import app, main


def contexts(
    command: typer.core.TyperCommand | TyperGroup,
    parent_context: typer.Context | None = None,
) -> Iterator[typer.Context]:
    name = command.name if parent_context else "zerostate"
    context = command.context_class(
        command, info_name=name, parent=parent_context, **command.context_settings
    )
    yield context
    if isinstance(command, TyperGroup):
        for subcommand in command.commands.values():
            yield from contexts(subcommand, context)


def pages_at(width: int) -> dict[str, list[str]]:
    """Return the help lines by command path."""
    pages = {}
    for context in contexts(typer.main.get_command(app)):
        context.terminal_width = width
        pages[context.command_path] = context.get_help().splitlines()
    return pages


@pytest.fixture(scope="module")
def help_pages() -> dict[str, list[str]]:
    return pages_at(78)


def options_of(lines: list[str]) -> list[tuple[str, str]]:
    """Return each option's usage and description."""
    rows = [line.strip().partition("  ") for line in lines if line.startswith("  -")]
    return [(option, description.strip()) for option, _, description in rows]


def test_all_commands_are_collected(help_pages):
    assert {"zerostate", "zerostate up", "zerostate channel close"} <= help_pages.keys()


def test_help_fits_80_columns(help_pages):
    assert {
        name for name, lines in help_pages.items() if max(map(len, lines)) > 80
    } == set()


def test_command_summaries_are_not_truncated(help_pages):
    ends = {
        line for lines in help_pages.values() for line in lines if line.endswith("...")
    }

    assert {end for end in ends if not end.startswith("Usage: ")} == set()


def test_optional_arguments_have_single_brackets(help_pages):
    usages = {
        name: lines[0].removeprefix("Usage: ") for name, lines in help_pages.items()
    }

    assert usages["zerostate services"] == "zerostate services [OPTIONS] [NAME]"
    assert {name for name, usage in usages.items() if "[[" in usage} == set()


def test_options_have_metavars_and_flags_have_none(help_pages):
    options = {
        option for lines in help_pages.values() for option, _ in options_of(lines)
    }

    assert {"-h, --help", "--json", "--ui PORT"} <= options
    assert {option for option in options if "<" in option} == set()


def test_every_option_has_description(help_pages):
    undocumented = {
        (name, option)
        for name, lines in help_pages.items()
        for option, description in options_of(lines)
        if description.startswith("[")
    }

    assert undocumented == set()


def test_h_is_short_for_help(capsys):
    assert main(["up", "-h"]) == 0
    assert "--otlp-http PORT" in capsys.readouterr().out


def test_options_of_up_are_in_sections(help_pages):
    lines = help_pages["zerostate up"]

    def flags(title):
        section = takewhile(bool, lines[lines.index(f"{title}:") + 1 :])
        return [option for option, _ in options_of(list(section))]

    assert "--ui PORT" in flags("Addresses")
    assert flags("Other options") == ["-v, --verbose", "-h, --help"]
    assert "--notify-user NAME" in flags("Proxy and single sign-on")


def test_every_command_is_in_one_section(help_pages):
    listed = [line.split()[0] for line in help_pages["zerostate"] if line[:2] == "  "]
    commands = typer.main.get_command(app).commands

    assert sorted(name for name in listed if name in commands) == sorted(commands)


def test_help_has_no_python_types_or_paths_of_a_checkout(help_pages):
    pattern = re.compile(r"<(str|int|path|list)\b|docs/")

    assert [
        e for lines in help_pages.values() for e in lines if pattern.search(e)
    ] == []


@pytest.mark.parametrize("missing", ["duckdb", "starlette"])
def test_first_steps_need_only_the_installed_extras(capsys, monkeypatch, missing):
    main(["--help"])
    assert "  zerostate up " in capsys.readouterr().out

    monkeypatch.setitem(sys.modules, missing, None)
    main(["--help"])
    steps = capsys.readouterr().out.partition("First steps:")[2]
    assert "zerostate run --tree" in steps
    assert "zerostate up" not in steps


@pytest.mark.parametrize("has_stack", [True, False])
def test_first_steps_are_valid_commands(capsys, monkeypatch, has_stack):
    with monkeypatch.context() as patch:
        if not has_stack:
            patch.setitem(sys.modules, "duckdb", None)
        main(["--help"])
    section = capsys.readouterr().out.partition("First steps:")[2]
    steps = re.findall(r"(?m)^  (zerostate .*?)  ", section)

    assert steps
    for step in steps:
        check(step)


@pytest.mark.parametrize(
    ("title", "command"),
    [
        ("Start", "up"),
        ("Start", "run"),
        ("Investigate", "incidents"),
        ("Operate", "backup"),
        ("Operate", "repair"),
        ("Task network", "demo"),
    ],
)
def test_command_is_in_its_section_of_the_manual(help_pages, title, command):
    lines = help_pages["zerostate"]
    section = takewhile(bool, lines[lines.index(f"{title}:") + 1 :])

    assert command in [line.split()[0] for line in section]


@pytest.mark.parametrize("width", [50, 64, 78])
def test_wrapping_neither_splits_nor_drops_words(width):
    unwrapped = pages_at(1000)

    for name, lines in pages_at(width).items():
        assert " ".join(lines).split() == " ".join(unwrapped[name]).split()
        assert max(map(len, lines)) <= width, name


def test_variables_and_defaults_stay_with_their_labels(help_pages):
    labels = "[env", "[env var:", "[default:", "; default:"

    assert [e for page in help_pages.values() for e in page if e.endswith(labels)] == []


def test_required_arguments_and_ranges_have_conventional_notation(help_pages):
    text = {name: " ".join(" ".join(page).split()) for name, page in help_pages.items()}

    assert help_pages["zerostate diff"][0].endswith("[OPTIONS] BEFORE... AFTER")
    assert help_pages["zerostate alerts silence"][0].endswith("] LABEL=VALUE...")
    assert "[default: 20; 1 to 1500]" in text["zerostate trace find"]
    assert "[default: 100; at least 0]" in text["zerostate trace export"]
    assert {name for name in text if re.search(r"\bx[<>]|<=", text[name])} == set()
