"""Imports of data that a real stack has already."""

import json

import httpx
import pytest

from kit.processes.stack import StackProcess
from zerostate.cli.main import main
from zerostate.cli.trace import record_import

pytestmark = pytest.mark.e2e


@pytest.fixture
def stack(tmp_path):
    with StackProcess(tmp_path / "data") as process:
        yield process


def write_lines(path, messages):
    lines = ({"time": 1_700_000_000, "level": "info", "msg": m} for m in messages)
    path.write_text("".join(f"{json.dumps(line)}\n" for line in lines))


def messages(stack):
    logs = stack.get("/api/zs/logs", start="0")["logs"]
    return sorted(json.loads(log["body"]["stringValue"])["msg"] for log in logs)


@pytest.mark.parametrize(
    ("option", "key"), [("--url", "ui"), ("--endpoint", "otlp_http")]
)
def test_second_import_of_a_log_file_adds_only_its_new_lines(
    stack, tmp_path, monkeypatch, capsys, *, option, key
):
    monkeypatch.setattr(record_import, "_BATCH_RECORDS", 2)
    file = tmp_path / "app.log"
    command = ["trace", "import", str(file), option, stack.ready[key]]
    write_lines(file, "aabaa")

    assert main(command) == main(command) == 0
    assert messages(stack) == list("aaaab")
    assert "skipped 5 log records: already stored" in capsys.readouterr().out

    write_lines(file, "aabaaac")
    assert main(command) == 0
    assert messages(stack) == list("aaaaabc")


def test_records_of_another_stack_are_not_skipped(stack, tmp_path):
    write_lines(file := tmp_path / "app.log", "ab")
    command = ["trace", "import", str(file), "--url", stack.ready["ui"]]

    with StackProcess(tmp_path / "other") as other:
        assert main(command) == 0
        assert main([*command, "--endpoint", other.ready["otlp_http"]]) == 0
        assert messages(other) == ["a", "b"]


def test_example_is_labelled_and_imported_only_once(stack, monkeypatch, capsys):
    # With a token, the importer asks no web UI that it was not given.
    monkeypatch.setenv("ZEROSTATE_TOKEN", "unused")
    command = ["trace", "import", "--example", "--endpoint", stack.ready["otlp_http"]]

    assert [main(command), main(command)] == [0, 2]
    assert "already has the example" in capsys.readouterr().err
    for view in ("incidents", "errors"):
        assert main([view, "--url", stack.ready["ui"]]) == 0
        assert "example data" in capsys.readouterr().out
    metrics = httpx.get(f"{stack.ready['ui']}/metrics", timeout=60).text
    assert "traces_span_metrics_calls_total{" not in metrics
