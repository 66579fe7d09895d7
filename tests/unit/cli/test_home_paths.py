"""Expansion of a leading tilde in the path parameters of all commands."""

from pathlib import Path
from typing import Annotated

import typer

from zerostate.cli.home_paths import expand_path_parameters
from zerostate.cli.main import main


def test_key_show_expands_tilde_in_node_option(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("HOME", str(tmp_path))

    assert main(["key", "show", "--node=~/missing"]) != 0
    assert str(tmp_path / "missing") in capsys.readouterr().err


def test_paths_are_expanded_unless_they_name_an_existing_file(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", "/home/ann")
    monkeypatch.chdir(tmp_path)
    Path("~root").touch()
    app = typer.Typer(add_completion=False)

    @app.command()
    def show(
        files: list[Path],
        text: str = "",
        output: Annotated[Path | None, typer.Option()] = None,
    ):
        return list(map(str, files)), text, output

    command = typer.main.get_command(app)
    expand_path_parameters(command)
    words = ["~/a", "~root", "~no-such-user/b", "--text=~/c"]

    assert command(words, standalone_mode=False) == (
        ["/home/ann/a", "~root", "~no-such-user/b"],
        "~/c",
        None,
    )
