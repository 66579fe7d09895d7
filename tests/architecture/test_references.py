"""The generated references are current and complete."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator

import typer

from architecture.repository import ROOT, documents, package_files
from zerostate.cli.main import app
from zerostate.telemetry.settings.known_variables import KNOWN_VARIABLES

REFERENCE = ROOT / "docs" / "reference"


def sections(name: str) -> dict[str, str]:
    """Return the text below each heading of a reference page."""
    _, *parts = re.split(r"(?m)^#+ `?(.+?)`?$", (REFERENCE / name).read_text())
    return dict(zip(parts[::2], parts[1::2], strict=True))


def visible_options(command, path: str) -> Iterator[tuple[str, str]]:
    """Yield the full name of a command and its subcommands with each of their options."""
    if command.hidden or command.help.startswith("Alias of"):
        return
    for parameter in command.params:
        if parameter.param_type_name == "option" and not parameter.hidden:
            yield path, parameter.opts[0]
    if hasattr(command, "list_commands"):
        context = typer.Context(command)
        for name in command.list_commands(context):
            child = command.get_command(context, name)
            yield from visible_options(child, f"{path} {name}")


def schema_fields(schema: object, types: dict, seen: set[str]) -> Iterator[str]:
    """Yield the names of the fields of a JSON schema, at any depth."""
    for name in re.findall(r"#/components/schemas/(\w+)", json.dumps(schema)):
        if name not in seen:
            seen.add(name)
            yield from types[name]["properties"]
            yield from schema_fields(types[name], types, seen)


def listed_fields(heading: str, texts: dict[str, str], seen: set[str]) -> Iterator[str]:
    """Yield the fields that a section lists, and those of the types that it links to."""
    seen.add(heading)
    for names in re.findall(r"(?m)^ *- ((?:`[^`]+`(?:, )?)+)", texts[heading]):
        yield from re.findall("`([^`]+)`", names)
    for name in re.findall(r"\[`?([A-Z]\w+)`?\]\(#", texts[heading]):
        if name not in seen:
            yield from listed_fields(name, texts, seen)


def test_generated_references_are_up_to_date() -> None:
    command = [
        sys.executable,
        ROOT / "tools/generators/generate_references.py",
        "--check",
    ]

    subprocess.run(command, check=True, timeout=60)


def test_cli_reference_describes_every_option_of_each_command() -> None:
    texts = {
        heading.lower().replace(" ", "-"): text
        for heading, text in sections("cli.md").items()
    }

    for path, option in visible_options(typer.main.get_command(app), "zerostate"):
        text = texts[path.replace(" ", "-")]
        if link := re.search(rf"\[`{option}`\]\(#([\w-]+)\)", text):
            text = texts[link[1]]
        elif option in ("--json", "-v"):
            text = texts["common-options"]
        assert re.search(rf"(?m)^\| `{option}[ ,`]", text), (path, option)


def test_http_reference_lists_every_field_of_each_native_response() -> None:
    description = json.loads((REFERENCE / "openapi.json").read_text())
    texts, types = sections("http-api.md"), description["components"]["schemas"]
    responses = {
        f"{method.upper()} {path}": operation["responses"]["200"]
        for path, methods in description["paths"].items()
        for method, operation in methods.items()
        if path.startswith("/api/zs/")
    }

    for heading, response in responses.items():
        expected = set(schema_fields(response, types, set()))
        assert set(listed_fields(heading, texts, set())) == expected, heading


def test_generated_protobuf_modules_are_up_to_date() -> None:
    command = [sys.executable, ROOT / "tools/generators/generate_proto.py", "--check"]

    subprocess.run(command, check=True, timeout=60)


def test_environment_reference_lists_every_variable() -> None:
    (page,) = (path for path in documents() if path.name == "environment.md")
    name = r"(?:OTEL|ZEROSTATE)_[A-Z_]*[A-Z]"
    in_source = {
        variable
        for path in package_files()
        if path.name != "known_variables.py"  # also lists variables that are not read
        for variable in re.findall(f'"({name})"', path.read_text())
    }

    assert (
        set(re.findall(f"`({name})`", page.read_text())) == KNOWN_VARIABLES | in_source
    )
