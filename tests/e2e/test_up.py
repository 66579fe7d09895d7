"""``zerostate up`` as a process."""

import json
import re
import signal
import socket

import pytest

from kit.processes.nodes import end, running, zerostate

pytestmark = pytest.mark.e2e

FREE = ("--otlp-http", "0", "--otlp-grpc", "0", "--ui", "0")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_prints_banner_and_exits_on_signal(tmp_path, monkeypatch, number):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    with running("up", *FREE) as process:
        lines = [process.stdout.readline() for _ in range(7)]
        code, rest, _ = end(process, number)

    text = "".join(lines)
    address = r"127\.0\.0\.1:\d+"
    assert re.search(rf"^Web UI           http://{address}$", text, re.MULTILINE)
    assert re.search(
        rf"^Send traces to   http://{address} \(OTLP over HTTP\)$", text, re.MULTILINE
    )
    assert re.search(rf"^ +{address} \(OTLP over gRPC\)$", text, re.MULTILINE)
    assert f"Storage          {tmp_path / 'zerostate'}\n" in text
    assert "Retention        --keep 7d --max-disk " in text
    assert (code, rest) == (0, "")


def test_json_logs_writes_only_json_and_notifies_systemd(tmp_path, monkeypatch):
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as supervisor:
        supervisor.bind(str(tmp_path / "notify"))
        supervisor.settimeout(30)
        with running("up", "--json-logs", "--data", tmp_path, *FREE) as process:
            assert supervisor.recv(99) == b"READY=1"
            code, output, errors = end(process, signal.SIGTERM)

    [ready] = map(json.loads, errors.splitlines())
    assert (ready["message"], ready["data"]) == ("ready", str(tmp_path))
    assert ready["ui"].startswith("http://127.0.0.1:")
    assert (code, output) == (0, "")


@pytest.mark.parametrize("option", ["--otlp-http", "--otlp-grpc", "--ui"])
def test_port_in_use_error_names_port_and_option(tmp_path, option):
    with socket.create_server(("127.0.0.1", 0)) as holder:
        port = holder.getsockname()[1]
        options = dict(zip(FREE[::2], FREE[1::2], strict=True)) | {option: str(port)}
        code, output, errors = zerostate(
            "up", "--data", tmp_path, *sum(options.items(), ()), cwd=tmp_path
        )

    assert (code, output) == (3, "")
    [error] = errors.splitlines()
    assert error.startswith(f"error: port {port} ")
    assert f"change {option} " in error


def test_misspelt_variable_gets_suggestion(tmp_path):
    (tmp_path / "file").write_text("")

    args = ("up", "--data", tmp_path / "file", *FREE)
    _, _, errors = zerostate(*args, cwd=tmp_path, ZEROSTATE_MAX_DISC="1GB")

    assert "did you mean ZEROSTATE_MAX_DISK?" in errors


@pytest.mark.parametrize("home", ["", "~"])
def test_uncreatable_data_directory_is_reported(tmp_path, home):
    file = tmp_path / "file"
    file.write_text("")

    args = ("up", f"--data={home or tmp_path}/file/data", *FREE)
    code, _, errors = zerostate(*args, cwd=tmp_path, HOME=str(tmp_path))

    assert code == 3
    assert errors.startswith("error: ")
    assert str(file) in errors
