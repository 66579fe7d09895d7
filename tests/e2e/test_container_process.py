"""The stack's process under the conditions of a container."""

import asyncio
import errno
import os
import signal
import socket
import subprocess
import sys

import httpx
import pytest

from zerostate.cli.trace.receiver_discovery import _is_remapped
from zerostate.errors import StoreUnavailableError
from zerostate.stack.app.listeners import open_listeners
from zerostate.stack.config.container import all_interfaces
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.pipelines import DEFAULT
from zerostate.stack.server.descriptors import DescriptorBudget
from zerostate.stack.store.writing import directory

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(sys.platform != "linux", reason="containers need Linux"),
]


def test_first_process_exits_on_sigterm_before_its_command_handles_it():
    script = (
        "import os, signal, sys, zerostate.cli as cli, zerostate.cli.main as main\n"
        "main.main = lambda *_: signal.raise_signal(signal.SIGTERM)\n"
        "os.getpid = lambda: 1\n"
        "signal.signal(signal.SIGTERM, signal.SIG_IGN)\n"
        "cli.entry_point()\n"
    )
    result = subprocess.run([sys.executable, "-c", script], check=False)

    assert result.returncode == 128 + signal.SIGTERM


def test_directory_of_another_user_is_reported_with_both_users(tmp_path, monkeypatch):
    def deny(path):
        raise PermissionError(errno.EACCES, "Permission denied", str(path))

    owner = os.geteuid()
    monkeypatch.setattr(directory, "make_private_directory", deny)
    monkeypatch.setattr(os, "geteuid", lambda: 10001)
    message = f"{tmp_path} belongs to user {owner}, but the stack runs as user 10001"

    with pytest.raises(StoreUnavailableError, match=message):
        directory.DataDirectory(tmp_path / "zerostate")


def test_all_interfaces_are_those_of_ipv4_if_ipv6_is_disabled(monkeypatch):
    def unsupported(_family):
        raise OSError(errno.EAFNOSUPPORT, "Address family not supported")

    monkeypatch.setattr(socket, "socket", unsupported)

    assert all_interfaces() == "0.0.0.0"


@pytest.mark.skipif(all_interfaces() != "::", reason="IPv6 is disabled")
def test_ipv4_client_of_a_dual_stack_port_has_its_own_address(tmp_path):
    ports = {"otlp_http_port": 0, "otlp_grpc_port": 0, "ui_port": 0}
    config = StackConfig(data_dir=tmp_path, host="::", **ports)

    async def app(scope, _receive, send):
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": scope["client"][0].encode()})

    async def addresses():
        with open_listeners(config, DEFAULT) as listeners:
            server = listeners.page.web_server(app, 1, DescriptorBudget.of_process())
            serving = asyncio.create_task(server.run_until_stopped())
            async with httpx.AsyncClient(trust_env=False) as client:
                responses = [
                    await client.get(f"http://{host}:{listeners.page.port.number}/")
                    for host in ("127.0.0.1", "[::1]")
                ]
            server.stop()
            await serving
        return [each.text for each in responses]

    assert asyncio.run(addresses()) == ["127.0.0.1", "::1"]


@pytest.mark.parametrize(("port", "expected"), [(16686, False), (26686, True)])
def test_import_notices_a_remapped_port(port, expected):
    about = {"ports": [{"number": 4318}, {"number": 16686}]}

    assert _is_remapped(about, f"http://localhost:{port}") == expected
