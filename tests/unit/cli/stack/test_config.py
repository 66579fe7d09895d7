"""``zerostate config check``."""

import json

import pytest

from zerostate.cli.main import main

FILE = """
receivers: {otlp: }
exporters: {zerostate: }
service:
  pipelines:
    traces: {receivers: [otlp], exporters: [zerostate]}
"""
WARNING = (
    "receivers.otlp drops logs and metrics: no pipeline receives them; to store them, "
    "add a logs and a metrics pipeline with this receiver and the zerostate exporter"
)


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "pipelines.yaml"
    path.write_text(FILE)
    return str(path)


def test_check_warns_if_file_has_only_traces_pipeline(file, capsys):
    assert main(["config", "check", file]) == 0

    printed = capsys.readouterr()
    assert printed.err == f"warning: {WARNING}\n"
    assert printed.out == f"traces: otlp -> zerostate\n{file} is valid.\n"


def test_check_lists_warnings_in_json(file, capsys):
    assert main(["config", "check", file, "--json"]) == 0

    assert json.loads(capsys.readouterr().out)["warnings"] == [WARNING]
