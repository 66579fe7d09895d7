"""The warnings that a stack logs about its pipelines when it starts."""

import json

import pytest

from kit.processes.stack import StackProcess


@pytest.mark.parametrize(
    ("signals", "count"), [(["traces"], 1), (["traces", "logs", "metrics"], 0)]
)
def test_stack_warns_if_its_configuration_drops_signals(tmp_path, signals, count):
    stages = {"receivers": ["otlp"], "exporters": ["zerostate"]}
    configuration = {
        "receivers": {"otlp": None},
        "exporters": {"zerostate": None},
        "service": {"pipelines": dict.fromkeys(signals, stages)},
    }
    path = tmp_path / "pipelines.yaml"
    path.write_text(json.dumps(configuration))

    with StackProcess(tmp_path / "data", "--config", str(path)) as stack:
        code, errors = stack.end()

    assert code == 0
    assert errors.count("receivers.otlp drops logs and metrics") == count
