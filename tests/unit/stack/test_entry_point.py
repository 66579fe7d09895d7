"""``python -m zerostate.stack`` reads the same variables as ``zerostate up``."""

import subprocess
import sys

import pytest
import typer

from zerostate.cli.main import app
from zerostate.cli.main import main as cli_main
from zerostate.stack.__main__ import main
from zerostate.stack.app import stack

VARIABLES = {
    "ZEROSTATE_DATA": "~/traces",
    "ZEROSTATE_HOST": "127.0.0.2",
    "ZEROSTATE_OTLP_HTTP": "1",
    "ZEROSTATE_OTLP_GRPC": "2",
    "ZEROSTATE_UI": "3",
    "ZEROSTATE_KEEP": "3d",
    "ZEROSTATE_CORS_ORIGINS": "http://a.test, http://b.test",
    "ZEROSTATE_TRUSTED_PROXIES": "127.0.0.3",
    "ZEROSTATE_REQUIRE_TOKENS": "yes",
}


@pytest.fixture
def configs(monkeypatch, tmp_path):
    started = []
    monkeypatch.setattr(stack, "run", lambda config, on_ready: started.append(config))
    for name, value in (VARIABLES | {"HOME": str(tmp_path)}).items():
        monkeypatch.setenv(name, value)
    return started


def test_both_entry_points_build_the_same_settings(configs, tmp_path):
    assert (main([]), cli_main(["up"])) == (0, 0)

    module, command = configs
    assert (module.data_dir, module.ui_port) == (tmp_path / "traces", 3)
    for name in set(module.__slots__) - {"chosen", "bounds"}:
        assert getattr(module, name) == getattr(command, name), name


def test_process_setup_precedes_the_large_imports():
    program = (
        "import sys, zerostate.stack.__main__ as entry; entry.prepare_process()\n"
        "import zerostate.stack.app.stack, pyarrow\n"
        "print(pyarrow.default_memory_pool().backend_name, 'pandas' in sys.modules)"
    )

    output = subprocess.check_output([sys.executable, "-c", program], text=True)

    assert output == "system False\n"


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has these pages")
def test_process_setup_disables_transparent_huge_pages():
    program = (
        "import zerostate.stack.__main__ as entry; entry.prepare_process()\n"
        "print(open('/proc/self/status').read())"
    )

    status = subprocess.check_output([sys.executable, "-c", program], text=True)

    assert "THP_enabled:\t0" in status


def test_options_override_variables(configs, tmp_path):
    assert main(["--ui", "0", "--data", str(tmp_path)]) == 0

    assert [(each.ui_port, each.data_dir) for each in configs] == [(0, tmp_path)]


def test_variables_of_up_are_named_after_their_options():
    parameters = typer.main.get_command(app).commands["up"].params
    irregular = {
        each.name
        for each in parameters
        if each.envvar != f"ZEROSTATE_{each.name.upper()}"
    }

    assert irregular == {
        "cors_origin",
        "notify_user",
        "triage_user",
        "trusted_proxy",
        "_verbose",
    }
