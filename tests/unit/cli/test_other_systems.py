"""The behaviour of the CLI that differs on macOS and Windows."""

import io
import json
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
import typer

from zerostate._base.platform import peers
from zerostate.cli import home_paths
from zerostate.cli.extras import missing_package
from zerostate.cli.main import main
from zerostate.cli.output import print_json
from zerostate.client import Client
from zerostate.errors import UnsupportedPlatformError

PEER_COMMANDS = ["node", "task", "guild", "channel", "key", "demo", "watchtower"]


@pytest.fixture
def macos(monkeypatch):
    monkeypatch.setattr(peers, "sys", SimpleNamespace(platform="darwin"))


@pytest.mark.parametrize("command", PEER_COMMANDS)
def test_peer_command_needs_linux_except_for_its_help(macos, command, capsys):
    assert main([command, "--json"]) == 3
    out, err = capsys.readouterr()
    assert json.loads(out)["error"]["code"] == "unsupported_platform"
    assert "this is macOS" in err
    assert "Linux virtual machine or container" in err

    assert main([command, "--help"]) == 0


def test_receipt_can_be_verified_without_linux(macos, tmp_path, capsys):
    assert main(["task", "verify", str(tmp_path / "absent")]) == 2
    assert "Linux" not in capsys.readouterr().err


def test_client_needs_linux(macos):
    with pytest.raises(UnsupportedPlatformError):
        Client()


@pytest.mark.parametrize(
    ("command", "module", "advice"),
    [
        ("node run", "typer", "in WSL"),
        ("trace verify --chain", "web3", "in WSL"),
        ("trace verify", "nacl", "[stack]"),
    ],
)
def test_node_extra_is_not_suggested_on_windows(command, module, advice):
    error = ModuleNotFoundError(name=module)
    assert advice in missing_package(error, command.split(), system="win32")


def test_wildcards_are_expanded_only_in_paths(tmp_path, monkeypatch):
    monkeypatch.setattr(home_paths, "_EXPANDS_WILDCARDS", True)
    monkeypatch.chdir(tmp_path)
    for name in ("b [1].json", "a [1].json", "a 1.json"):
        Path(name).touch()
    app = typer.Typer(add_completion=False)

    @app.command()
    def show(query: str, files: list[Path]):
        return query, list(map(str, files))

    command = typer.main.get_command(app)
    home_paths.expand_path_parameters(command)

    assert command(["*", "*[1].json", "*.gz", "-"], standalone_mode=False) == (
        "*",
        ["a [1].json", "b [1].json", "*.gz", "-"],
    )


@pytest.mark.parametrize("encoding", ["cp1252", "cp437"])
def test_json_stays_valid_in_a_legacy_code_page(encoding, monkeypatch):
    stream = io.TextIOWrapper(io.BytesIO(), encoding, "backslashreplace")
    monkeypatch.setattr(sys, "stdout", stream)
    print_json({"name": "é └ \U0001f512"})
    assert json.loads(stream.buffer.getvalue()) == {"name": "é └ \U0001f512"}
