"""Usage errors, exit codes and stream handling of the ``zerostate`` command."""

import json
import os
import subprocess
import sys

import pytest

from zerostate import __version__
from zerostate.cli.main import main
from zerostate.cli.output import print_json, print_lines


def test_version_option(capsys):
    assert main(["--version"]) == 0
    assert capsys.readouterr().out == f"zerostate {__version__}\n"


@pytest.mark.parametrize("arguments", [[], ["--help"]])
def test_help_shows_the_commands(arguments, capsys):
    assert main(arguments) == 0
    out = capsys.readouterr().out
    assert all(command in out for command in ("up", "demo", "trace"))


@pytest.mark.parametrize(
    "arguments",
    [
        ["demo", "--bad"],
        ["up", "--ui", "https"],
        ["demo", "--peers", "many"],
        ["nonsense"],
        ["trace"],
        ["trace", "show"],
    ],
)
def test_usage_error_goes_to_stderr_and_exits_2(arguments, capsys):
    assert main(arguments) == 2
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err.startswith("error: ")
    assert len(captured.err.splitlines()) == 2


def test_usage_error_points_to_command_help(capsys):
    main(["trace", "show"])
    assert "hint: run 'zerostate trace show --help'" in capsys.readouterr().err


def test_invalid_port_error_names_option(capsys):
    assert main(["up", "--ui", "70000"]) == 2
    assert "must be 0 to 65535, is 70000; change --ui" in capsys.readouterr().err


@pytest.mark.parametrize("peers", ["-1", "2", "13"])
def test_peer_count_out_of_range_is_rejected(peers, capsys):
    assert main(["demo", "--once", "--peers", peers]) == 2
    expected = f"error: --peers: must be between 3 and 12, got {peers}"
    assert expected in capsys.readouterr().err


def test_invalid_option_is_reported_as_json(capsys):
    assert main(["demo", "--once", "--json", "--peers", "2"]) == 2
    report = json.loads(capsys.readouterr().out)
    assert report["error"]["code"] == "config"
    assert report["spans"] == []


@pytest.mark.parametrize("trace_id", ["xyz", "0" * 32, "a" * 33])
def test_invalid_trace_id_is_rejected(trace_id, capsys):
    assert main(["trace", "show", trace_id]) == 2
    assert "error: not a trace id" in capsys.readouterr().err


def test_unreachable_stack_prints_hint(nowhere, capsys):
    assert main(["trace", "show", "ab", "--url", nowhere]) == 3
    assert capsys.readouterr().err.splitlines() == [
        f"error: cannot connect to a tracing stack at {nowhere}",
        "hint: check that the stack is running (zerostate up) and that the URL is the one it printed",
    ]


@pytest.mark.parametrize(
    "command", [["services"], ["trace", "find"], ["compare", "{}"]]
)
def test_url_variable_applies_to_all_commands(command, nowhere, monkeypatch, capsys):
    monkeypatch.setenv("ZEROSTATE_URL", nowhere)

    assert main(command) == 3
    assert f"cannot connect to a tracing stack at {nowhere}" in capsys.readouterr().err


def test_invalid_choice_error_lists_choices(capsys):
    assert main(["trace", "export", "ab", "--format", "zipkin"]) == 2
    assert "'--format': 'zipkin' is not one of 'otlp-json'" in capsys.readouterr().err


def test_help_imports_no_heavy_modules():
    script = """
import sys
from zerostate.cli.main import main
assert main(["--help"]) == 0
heavy = {"httpx", "asyncio", "opentelemetry", "libp2p", "trio", "starlette", "uvicorn",
         "grpc", "wasmtime", "cryptography"}
print(sorted(heavy & set(sys.modules)), file=sys.stderr)
"""
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=True
    )

    assert done.stderr == "[]\n"


@pytest.mark.parametrize(
    "arguments",
    [
        ["demo", "--json", "--bogus"],
        ["demo", "--once", "--json", "--peers", "abc"],
        ["demo", "--json", "--input"],
    ],
)
def test_usage_error_is_reported_as_json(arguments, capsys):
    assert main(arguments) == 2
    captured = capsys.readouterr()
    report = json.loads(captured.out)
    assert report["error"]["code"] == "config"
    assert captured.err.startswith(f"error: {report['error']['message']}\n")
    assert report["trace_id"] is None


@pytest.mark.parametrize("option", ["--input", "--module", "--data"])
def test_unreadable_path_is_not_rejected_by_parser(
    option, tmp_path, monkeypatch, capsys
):
    file = tmp_path / "file"
    file.write_text("x")
    # Root can read everything, so simulate an unprivileged user.
    monkeypatch.setattr(os, "access", lambda *_args, **_options: False)

    assert main(["demo", "--once", option, str(file), "--peers", "2"]) == 2

    assert "error: --peers: must be between" in capsys.readouterr().err


COMMAND = "from zerostate.cli import entry_point; entry_point()"


@pytest.mark.parametrize(
    ("redirection", "code", "out", "err"),
    [
        ("--version >&-", 0, "", ""),
        ("--version 2>&-", 0, f"zerostate {__version__}\n", ""),
        ("demo --bogus --json 2>&-", 2, '"code": "config"', ""),
        ("demo --bogus --json >&-", 2, "", "error: "),
        ("demo --bogus >&- 2>&- <&-", 2, "", ""),
        ("--version >/dev/full", 3, "", "error: standard output: No space left"),
        ("--help >/dev/full", 3, "", "error: standard output: No space left"),
        ("demo --peers 2 --json >/dev/full", 3, "", "error: standard output: No space"),
        ("demo --bogus 2>/dev/full", 2, "", ""),
    ],
)
def test_closed_or_full_stream_is_handled_without_traceback(
    redirection, code, out, err
):
    line = f'"$0" -c "$1" {redirection}'

    done = subprocess.run(
        ["sh", "-c", line, sys.executable, COMMAND],
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == code
    assert out in done.stdout
    # Nothing meant for stderr ends up on stdout.
    assert done.stdout.count("\n") == bool(out)
    assert err in done.stderr
    assert bool(err) == bool(done.stderr)
    assert "Traceback" not in done.stderr


def test_print_lines_returns_false_on_closed_pipe():
    script = """
import os, sys
from zerostate.cli.output import print_lines
reader, writer = os.pipe()
os.dup2(writer, 1)
os.close(reader)
print(print_lines([("a", False)]), file=sys.stderr)
"""
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=True
    )

    assert done.stderr == "False\n"


def test_json_is_one_line_without_ascii_escapes(capsys):
    assert print_json({"a": "µ"})
    assert capsys.readouterr().out == '{"a": "µ"}\n'


def test_non_terminal_output_has_no_colour(capsys):
    assert print_lines([("bad", True), ("good", False)])
    assert capsys.readouterr().out == "bad\ngood\n"
