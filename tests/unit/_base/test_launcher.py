"""The ready and failed events that a server reports to its parent process."""

import json
import os

import pytest

from zerostate._base.launcher import launch, report_ready
from zerostate.errors import PortInUseError


def port_in_use():
    raise PortInUseError("port in use")


def test_ready_event_includes_pid_and_address(capsys):
    logged = []

    assert launch(lambda: report_ready({"url": "here"}), log=logged.append) == 0
    ready = json.loads(capsys.readouterr().out)
    assert ready == {"event": "ready", "pid": os.getpid(), "url": "here"}
    assert logged == []


def test_failure_is_logged_and_reported_with_its_code(capsys):
    logged = []

    assert launch(port_in_use, log=logged.append, failed_exit_code=2) == 2
    error = {"code": "port_in_use", "message": "port in use"}
    assert json.loads(capsys.readouterr().out) == {"event": "failed", "error": error}
    assert list(map(str, logged)) == ["port in use"]


def test_failed_event_can_be_disabled(capsys):
    assert launch(port_in_use, log=str, reports_failure=False) == 1
    assert capsys.readouterr().out == ""


def test_unexpected_exception_propagates():
    with pytest.raises(ZeroDivisionError):
        launch(lambda: 1 / 0, log=str)


def test_failure_line_includes_the_hint(capsys):
    def serve():
        raise PortInUseError("port in use").with_hint("use port 0")

    launch(serve, log=str)
    assert json.loads(capsys.readouterr().out)["error"]["hint"] == "use port 0"
