"""Installation hints for missing optional dependencies."""

import json
import subprocess
import sys

import pytest

from zerostate._base.platform.installation import install_command
from zerostate.cli.extras import missing_package, require_modules
from zerostate.cli.main import main


def missing(module: str) -> ModuleNotFoundError:
    return ModuleNotFoundError(f"No module named {module!r}", name=module)


@pytest.mark.parametrize(
    ("arguments", "module", "expected"),
    [
        (["up"], "uvicorn", ("zerostate up", "uvicorn", "[stack]")),
        (["-v", "up"], "google.protobuf", ("zerostate up", "google", "[stack]")),
        (
            ["up", "--store", "clickhouse://host"],
            "clickhouse_connect",
            ("zerostate up", "clickhouse_connect", "[stack,clickhouse]"),
        ),
        (["demo", "--once"], "trio", ("zerostate demo", "trio", "[node,stack]")),
        (["trace", "show", "ab"], "httpx", ("zerostate trace", "httpx", "[cli]")),
        (["trace", "verify", "ab"], "nacl", ("zerostate trace", "nacl", "[cli,node]")),
        (["trace", "import"], "google", ("zerostate trace", "google", "[stack]")),
        (["mcp"], "mcp", ("zerostate mcp", "mcp", "[mcp]")),
        (["key", "show"], "coincurve", ("zerostate key", "coincurve", "[cli,node]")),
        ([], "typer", ("zerostate", "typer", "[cli]")),
    ],
)
def test_hint_names_extra_for_command(arguments, module, expected):
    command, module, extras = expected

    assert missing_package(missing(module), arguments) == (
        f"{command} requires {module}, which is not installed; run: "
        + install_command(extras.strip("[]"))
    )


@pytest.mark.parametrize(
    ("arguments", "module", "expected"),
    [
        (["node", "run"], "trio", "supports Python 3.11 to 3.13; this is Python 3.14"),
        (["demo"], "libp2p", "[node,stack] in a Python 3.13 environment"),
        (["trace", "verify", "--chain"], "trio", "supports Python 3.11 to 3.13"),
        (["trace", "verify"], "nacl", install_command("stack")),
        (["up"], "duckdb", install_command("stack")),
    ],
)
def test_only_peer_commands_reject_python_3_14(arguments, module, expected):
    assert expected in missing_package(missing(module), arguments, (3, 14))


@pytest.mark.parametrize(
    "error",
    [missing("zerostate.nowhere"), missing("sqlite3"), ImportError("x"), ValueError()],
    ids=["ours", "python's", "no module", "no import"],
)
def test_other_import_errors_get_no_hint(error):
    assert missing_package(error, ["up"]) is None


def test_require_modules_does_not_import():
    require_modules("this", "antigravity")
    with pytest.raises(ModuleNotFoundError) as caught:
        require_modules("this", "zerostate_nowhere")

    assert caught.value.name == "zerostate_nowhere"
    assert "this" not in sys.modules


@pytest.mark.parametrize(
    ("arguments", "module"),
    [(["demo", "--once"], "libp2p"), (["trace", "show", "ab"], "httpx")],
    ids=["demo", "trace show"],
)
def test_missing_package_prints_one_error_line(arguments, module, monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, module, None)

    assert main(arguments) == 3

    [line] = capsys.readouterr().err.splitlines()
    assert line.startswith("error: zerostate")
    assert f"requires {module}" in line


def test_missing_package_is_reported_as_json(monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "libp2p", None)

    assert main(["demo", "--json"]) == 3

    error = json.loads(capsys.readouterr().out)["error"]
    assert error["code"] == "missing_package"


@pytest.mark.parametrize("module", ["typer", "uvicorn"])
def test_package_missing_at_startup_gets_hint(module):
    # Use a subprocess, because this process has already imported these modules.
    script = f"""
import sys
sys.modules[{module!r}] = None
from zerostate.cli import entry_point
entry_point()
"""
    done = subprocess.run(
        [sys.executable, "-c", script, "up"],
        capture_output=True,
        text=True,
        check=False,
    )

    assert (done.returncode, done.stdout) == (3, "")
    assert done.stderr == (
        f"error: zerostate up requires {module}, which is not installed; run: "
        f"{install_command('stack')}\n"
    )
