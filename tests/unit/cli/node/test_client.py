"""Selection of a node by ``--node`` or the environment."""

import asyncio
import json
import socket

import pytest

from zerostate.cli.node.client import call_node
from zerostate.errors import ConfigError, NodeNotRunningError
from zerostate.jobs.node_lookup import control_socket
from zerostate.node.config import NodeConfig


@pytest.fixture
def listening(tmp_path):
    """A listening control socket that never responds."""
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "control.sock"))
        listener.listen()
        yield tmp_path / "control.sock"


def test_directory_socket_and_settings_resolve_to_same_socket(listening, tmp_path):
    settings = tmp_path / "node.json"
    settings.write_text(json.dumps({"data_dir": str(tmp_path), "more": 1}))

    assert control_socket(tmp_path, {}) == listening
    assert control_socket(listening, {}) == listening
    assert control_socket(settings, {}) == listening


def test_variable_is_fallback_for_node_option(listening, tmp_path):
    assert control_socket(None, {"ZEROSTATE_NODE": str(tmp_path)}) == listening
    assert control_socket(tmp_path, {"ZEROSTATE_NODE": "/nowhere"}) == listening


@pytest.mark.parametrize("environ", [{}, {"ZEROSTATE_NODE": ""}])
def test_unspecified_node_is_config_error(environ):
    with pytest.raises(ConfigError, match="--node: no node specified"):
        control_socket(None, environ)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"not json", "expected a data directory, control socket or settings file"),
        (b"[" * 100_000, "expected a data directory, control socket"),
        (b'{\n"data_dir" "x"}', "file: not JSON: .* line 2, column 12"),
        (b"[]", "file: not a JSON object"),
        (b'{"data_dir": 1}', "settings file has no data_dir"),
        (None, "No such file or directory"),
    ],
)
def test_invalid_node_path_is_rejected(tmp_path, content, message):
    path = tmp_path / "file"
    if content is not None:
        path.write_bytes(content)

    with pytest.raises(ConfigError, match=message):
        control_socket(path, {})


def test_missing_data_directory_suggests_creating_a_node(tmp_path):
    with pytest.raises(ConfigError) as raised:
        control_socket(tmp_path / "missing", {})

    assert "zerostate node init" in raised.value.hint


def test_directory_without_socket_is_not_running(tmp_path):
    with pytest.raises(NodeNotRunningError, match="no node is running in"):
        control_socket(tmp_path, {})


def test_stale_socket_is_not_running(tmp_path):
    path = tmp_path / "control.sock"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))

    with pytest.raises(NodeNotRunningError, match="cannot connect to the node at"):
        asyncio.run(call_node(path, "guild_list", {}, timeout_s=5))


def test_call_node_uses_one_connection(tmp_path):
    connections = []

    async def respond(reader, writer):
        connections.append(asyncio.current_task())
        await reader.readline()
        writer.write(b'{"id": 1, "result": {"so": "it is"}}\n')
        writer.close()
        await writer.wait_closed()

    async def run():
        path = tmp_path / "control.sock"
        async with await asyncio.start_unix_server(respond, path):
            result = await call_node(path, "info", {}, timeout_s=5)
            await asyncio.gather(*connections)
            return result

    assert asyncio.run(run()) == {"so": "it is"}
    assert len(connections) == 1


def test_socket_path_matches_node_config(tmp_path):
    config = NodeConfig(service_name="node", data_dir=tmp_path)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(config.control_socket))

        assert control_socket(tmp_path, {}) == config.control_socket
