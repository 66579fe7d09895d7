"""The image's health check, against the socket that the stack opens for it."""

import asyncio
import runpy
import sys
from pathlib import Path

import pytest

from architecture.repository import ROOT
from zerostate.stack.app.health_socket import open_health_socket
from zerostate.stack.app.listeners import open_listeners
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.pipelines import DEFAULT
from zerostate.stack.server.descriptors import DescriptorBudget

pytestmark = pytest.mark.e2e

SCRIPT = ROOT / "deployments/healthcheck.py"


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (b"python /opt/zerostate/bin/zerostate up --ui 1", True),
        (b"/sbin/docker-init -- zerostate up", True),
        (b"python /opt/zerostate/bin/zerostate demo", False),
        (b"python /opt/zerostate/bin/zerostate run app.py up", False),
    ],
)
def test_health_check_expects_a_stack_only_of_up(
    command: bytes, *, expected: bool
) -> None:
    assert runpy.run_path(str(SCRIPT))["runs_stack"](command.split()) is expected


# A single test, because a PID namespace has only one such socket.
def test_health_check_follows_the_first_stack(tmp_path: Path) -> None:
    config = StackConfig(
        data_dir=tmp_path,
        otlp_http_port=0,
        otlp_grpc_port=0,
        ui_port=0,
        health_socket=True,
    )

    async def exit_status(problem: str) -> int:
        with (
            open_listeners(config, DEFAULT) as listeners,
            open_health_socket() as second,
        ):
            assert second is None
            budget = DescriptorBudget.of_process()
            [server] = listeners.health_servers(lambda: problem, 1, budget)
            serving = asyncio.create_task(server.run_until_stopped())
            check = await asyncio.create_subprocess_exec(sys.executable, "-IS", SCRIPT)
            status = await check.wait()
            server.stop()
            await serving
            return status

    assert asyncio.run(exit_status("")) == 0
    assert asyncio.run(exit_status("the disk is full")) == 1
