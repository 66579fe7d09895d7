"""cli.output: answers, errors as JSON, and what a module or a peer wrote."""

import io
import json
import sys

import pytest

from zerostate.cli.node.control import ControlError
from zerostate.cli.output import escape_bytes, json_errors, print_bytes, print_json
from zerostate.errors import ConfigError


class Terminal(io.TextIOWrapper):
    def isatty(self):
        return True


@pytest.mark.parametrize(
    ("data", "shown"),
    [
        (b"\x1b[31mred\x07\x7f", r"\x1b[31mred\x07\x7f"),
        ("a\tä\r\n\u202eb\n".encode(), "a\tä\n\\u202eb\n"),
        (b"\xff\rover", r"\xff\rover"),
    ],
)
def test_no_terminal_obeys_what_is_shown(data, shown):
    assert escape_bytes(data) == shown


def test_a_terminal_gets_text_that_ends_its_line(monkeypatch):
    terminal = Terminal(io.BytesIO(), encoding="utf-8")
    monkeypatch.setattr(sys, "stdout", terminal)

    print_bytes(b"\x1b[2Jdone")

    assert terminal.buffer.getvalue() == b"\\x1b[2Jdone\n"


def test_elsewhere_every_byte_is_kept(capsysbinary):
    print_bytes(b"\x1b\x00\xff\r")

    assert capsysbinary.readouterr().out == b"\x1b\x00\xff\r"


def test_no_terminal_obeys_json_which_stays_the_same(capsys):
    document = {"text": "\x1b[2J \x9b2J \x7f \u202e ä \N{GRINNING FACE}"}

    print_json(document)

    shown = capsys.readouterr().out
    assert json.loads(shown) == document
    assert shown.rstrip("\n").isprintable()
    assert "ä \N{GRINNING FACE}" in shown


@pytest.mark.parametrize(
    "error", [ConfigError("--node: no"), ControlError("trap", "it stopped", {})]
)
def test_an_error_is_printed_as_json_and_goes_through(error, capsys):
    with pytest.raises(type(error)), json_errors(as_json=True):
        raise error

    told = json.loads(capsys.readouterr().out)["error"]
    assert told["message"] == str(error)
    assert told["code"] == ("config" if isinstance(error, ConfigError) else "trap")


def test_without_json_an_error_goes_through_and_nothing_is_printed(capsys):
    with pytest.raises(ConfigError), json_errors(as_json=False):
        raise ConfigError("--node: no")

    assert capsys.readouterr().out == ""
