"""Output, health endpoints and shutdown of ``zerostate node run``."""

import json
import signal
import sys
from pathlib import Path

import pytest

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.processes.nodes import (
    RUN,
    WAIT_S,
    end,
    http_get,
    poll_peers_until,
    poll_until_status,
    ready_line,
    running,
    running_program,
)

pytestmark = pytest.mark.e2e


def write_config(directory, **fields):
    directory.mkdir(exist_ok=True)
    path = directory / "node.json"
    settings = {
        "service_name": "peer-1",
        "data_dir": str(directory / "data"),
        "otlp_endpoint": UNREACHABLE_ADDRESS,
        "ops_listen": "127.0.0.1:0",
        "die_with_parent": True,
        **fields,
    }
    path.write_text(json.dumps(settings))
    return path


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_prints_banner_and_exits_on_signal(tmp_path, number):
    with running(*RUN, write_config(tmp_path)) as node:
        lines = [node.stdout.readline() for _ in range(5)]
        url = lines[2].split()[-1]
        assert http_get(url, "/healthz")[0] == http_get(url, "/readyz")[0] == 200
        code, rest, errors = end(node, number)

    assert code == 0, errors
    assert lines[0].startswith("Peer id")
    assert lines[0].split()[-1] in lines[1]
    assert lines[3].split()[-1] == str(tmp_path / "data" / "control.sock")
    assert lines[4] == "Press Ctrl-C to stop.\n"
    assert rest == ""
    for line in errors.splitlines():
        assert json.loads(line)["service"] == "peer-1"


def test_json_output_has_ready_and_ended_events(tmp_path):
    # Use the installed script and a fresh interpreter.
    command = Path(sys.executable).with_name("zerostate")
    config = write_config(tmp_path, ops_listen=None)
    with running_program(command, *RUN, config, "--json") as node:
        ready = ready_line(node)
        code, rest, _ = end(node)

    assert ready["event"] == "ready"
    assert ready["pid"] == node.pid
    assert ready["ops"] is None
    assert ready["addresses"][0].endswith(ready["peer_id"])
    assert code == 0
    assert json.loads(rest) == {"event": "ended"}


def test_all_settings_errors_are_reported(tmp_path):
    config = write_config(
        tmp_path,
        listen=["nowhere"],
        bootstrap=["/ip4/127.0.0.1/tcp/1"],
        ops_listen="example.org:80",
        max_conections=3,
    )
    with running(*RUN, config, "--json") as node:
        output, errors = node.communicate(timeout=WAIT_S)

    assert node.returncode == 2
    message = json.loads(output)["error"]["message"]
    for part in (
        "listen.0: ",
        "bootstrap.0: ",
        "ops_listen: ",
        "max_conections: there is no such setting; did you mean max_connections?",
    ):
        assert part.replace(".0", "") in message
    assert errors.startswith("error: ")


def test_second_node_on_same_directory_is_rejected(tmp_path):
    config = write_config(tmp_path)
    with running(*RUN, config, "--json") as first:
        ready = ready_line(first)
        with running(*RUN, config) as second:
            output, errors = second.communicate(timeout=WAIT_S)
        assert http_get(ready["ops"], "/healthz")[0] == 200
        assert Path(ready["control"]).exists()

    assert second.returncode == 3
    assert output == ""
    assert f"(process {first.pid})" in errors


def test_port_in_use_is_reported(tmp_path):
    with running(*RUN, write_config(tmp_path / "a"), "--json") as first:
        taken = ready_line(first)["ops"].removeprefix("http://")
        config = write_config(tmp_path / "b", ops_listen=taken)
        with running(*RUN, config, "--json") as second:
            output, _ = second.communicate(timeout=WAIT_S)

    assert second.returncode == 3
    assert json.loads(output)["error"]["code"] == "port_in_use"


def test_readyz_succeeds_after_bootstrap_peer_connects(tmp_path):
    with running(*RUN, write_config(tmp_path / "a"), "--json") as node:
        address = ready_line(node)["addresses"][0]
        end(node)
    again = write_config(tmp_path / "a", listen=[address.partition("/p2p/")[0]])
    config = write_config(tmp_path / "b", bootstrap=[address], health_interval_s=1)
    with running(*RUN, config, "--json") as node:
        url = ready_line(node)["ops"]
        response = poll_until_status(url, "/readyz", 503)
        assert "bootstrap" in response.json()["reasons"][0]
        assert http_get(url, "/healthz")[0] == 200

        with running(*RUN, again, "--json") as bootstrap:
            peer_id = ready_line(bootstrap)["peer_id"]
            poll_until_status(url, "/readyz", 200)
            reports = poll_peers_until(url, lambda peers: peers["reports"])["reports"]
    (report,) = reports
    assert report["peer_id"] == peer_id
    # Both peers share a clock, so the true offset is zero.
    assert abs(report["clock_offset_ns"]) <= report["clock_error_ns"]
    assert 0 < report["round_trip_s"] < 5


def test_blocked_event_loop_fails_health_checks(tmp_path):
    config = write_config(tmp_path, loop_stuck_after_s=1.0)
    program = Path(__file__).parent / "node_that_blocks.py"
    with running_program(sys.executable, program, config) as node:
        url = ready_line(node)["ops"]
        poll_until_status(url, "/healthz", 200)

        node.stdin.write("5\n")
        node.stdin.flush()
        stuck = poll_until_status(url, "/healthz", 503)
        metrics = http_get(url, "/metrics")
        assert "has been blocked for" in stuck.json()["reasons"][0]
        assert http_get(url, "/readyz")[0] == http_get(url, "/health")[0] == 503
        assert metrics[0] == 200

        assert node.stdout.readline() == "resumed\n"
        poll_until_status(url, "/healthz", 200)
