"""Untrusted text cannot control a terminal or forge a line of output."""

import logging
import sys

import pytest

from zerostate._base.control_characters import escape
from zerostate._base.launcher import launch
from zerostate.cli.output import print_notes, print_text
from zerostate.cli.progress import Progress

HOSTILE = "a\x1b[2J\r\nb\x9b\u202e\u2028"
ESCAPED = r"a\x1b[2J\r\nb\x9b\u202e\u2028"


def test_escape_keeps_ordinary_text_and_is_idempotent():
    text = "caf\u00e9 \U0001f469\u200d\U0001f4bb C:\\tmp"
    assert escape(text) == text
    assert escape(HOSTILE) == escape(ESCAPED) == ESCAPED


@pytest.mark.parametrize("write", [print_text, print_notes])
def test_cli_output_is_escaped(write, capsys):
    write([HOSTILE])
    assert "".join(capsys.readouterr()) == f"{ESCAPED}\n"


def test_server_log_escapes_messages_and_indents_tracebacks(capsys, monkeypatch):
    monkeypatch.setattr(logging, "lastResort", logging.StreamHandler())
    logger = logging.getLogger("test_control_characters")
    monkeypatch.setattr(logger, "propagate", False)

    launch(lambda: logger.warning("%s", HOSTILE, exc_info=OSError(HOSTILE)), log=print)

    assert capsys.readouterr().err.split("\n") == [
        ESCAPED,
        r"  OSError: a\x1b[2J\r",
        r"  b\x9b\u202e\u2028",
        "",
    ]


def test_spinner_text_is_not_parsed_as_markup(capsys, monkeypatch):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    monkeypatch.setenv("TERM", "xterm")
    progress = Progress()
    with progress.shown():
        progress.doing("[/bold] task")

    assert "[/bold] task" in capsys.readouterr().err
