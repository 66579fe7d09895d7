"""Escaping of untrusted output, and JSON error reporting."""

import io
import json
import sys

import pytest

from zerostate.cli.output import escape_bytes, json_errors, print_bytes, print_json
from zerostate.errors import ConfigError
from zerostate.jobs.control import ControlError


class Terminal(io.TextIOWrapper):
    def isatty(self):
        return True


@pytest.mark.parametrize(
    ("data", "escaped"),
    [
        (b"\x1b[31mred\x07\x7f", r"\x1b[31mred\x07\x7f"),
        ("a\tä\r\n\u202eb\n".encode(), "a\tä\n\\u202eb\n"),
        (b"\xff\rover", r"\xff\rover"),
    ],
)
def test_escape_bytes_escapes_control_characters(data, escaped):
    assert escape_bytes(data) == escaped


def test_print_bytes_escapes_and_ends_line_on_terminal(monkeypatch):
    terminal = Terminal(io.BytesIO(), encoding="utf-8")
    monkeypatch.setattr(sys, "stdout", terminal)

    print_bytes(b"\x1b[2Jdone")

    assert terminal.buffer.getvalue() == b"\\x1b[2Jdone\n"


def test_print_bytes_is_verbatim_without_terminal(capsysbinary):
    print_bytes(b"\x1b\x00\xff\r")

    assert capsysbinary.readouterr().out == b"\x1b\x00\xff\r"


def test_print_json_escapes_control_characters_losslessly(capsys):
    document = {"text": "\x1b[2J \x9b2J \x7f \u202e ä \N{GRINNING FACE}"}

    print_json(document)

    escaped = capsys.readouterr().out
    assert json.loads(escaped) == document
    assert escaped.rstrip("\n").isprintable()
    assert "ä \N{GRINNING FACE}" in escaped


@pytest.mark.parametrize(
    "error", [ConfigError("--node: no"), ControlError("trap", "it stopped", {})]
)
def test_json_errors_prints_and_reraises(error, capsys):
    with pytest.raises(type(error)), json_errors(as_json=True):
        raise error

    printed = json.loads(capsys.readouterr().out)["error"]
    assert printed["message"] == str(error)
    assert printed["code"] == ("config" if isinstance(error, ConfigError) else "trap")


def test_json_errors_only_reraises_without_json(capsys):
    with pytest.raises(ConfigError), json_errors(as_json=False):
        raise ConfigError("--node: no")

    assert capsys.readouterr().out == ""
