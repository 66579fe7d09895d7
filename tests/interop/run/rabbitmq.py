"""A private RabbitMQ broker, which listens only on free loopback ports."""

import os
import shutil
import signal
import socket
import subprocess
import threading
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from kit.processes.held_ports import held_ports
from kit.processes.requirements import cannot_run, require

SETTINGS = """
listeners.tcp.1 = 127.0.0.1:{amqp_port}
distribution.listener.interface = 127.0.0.1
"""


@contextmanager
def running_broker(directory):
    """Yield the AMQP URL of a new broker that keeps all its files in `directory`."""
    program = require("rabbitmq")
    epmd = shutil.which("epmd") or cannot_run("rabbitmq", "Erlang is not on PATH")
    with held_ports(3) as ports, ExitStack() as stack:
        amqp_port, distribution_port, epmd_port = ports
        (directory / "rabbitmq.conf").write_text(SETTINGS.format(amqp_port=amqp_port))
        environ = {
            "PATH": f"{Path(epmd).parent}{os.pathsep}{os.defpath}",
            "HOME": str(directory),
            "LANG": "C.UTF-8",
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "ERL_EPMD_PORT": str(epmd_port),
            "RABBITMQ_NODENAME": "rabbit@localhost",
            "RABBITMQ_DIST_PORT": str(distribution_port),
            "RABBITMQ_CONFIG_FILE": str(directory / "rabbitmq.conf"),
            "RABBITMQ_CONF_ENV_FILE": str(directory / "rabbitmq-env.conf"),
            "RABBITMQ_ADVANCED_CONFIG_FILE": str(directory / "advanced.config"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(directory / "enabled_plugins"),
            "RABBITMQ_MNESIA_BASE": str(directory / "data"),
            "RABBITMQ_LOG_BASE": str(directory / "log"),
            "RABBITMQ_LOGS": "-",
            # The broker starts a second, short-lived node, which reads only these flags.
            "ERL_FLAGS": "+sbwt none -kernel inet_dist_use_interface {127,0,0,1}",
        }
        # Unless a port mapper is running, Erlang starts one as a daemon, which outlives it.
        mapper = stack.enter_context(_running([epmd, "-d"], environ, "epmd running"))
        _await_listener(mapper, epmd_port)
        stack.enter_context(_running([program], environ, "Server startup complete"))
        yield f"amqp://guest:guest@127.0.0.1:{amqp_port}/%2F"


def _await_listener(mapper, port):
    """Wait for epmd, which logs just before it listens."""
    while mapper.poll() is None:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        os.sched_yield()
    pytest.fail(f"epmd cannot listen on port {port}")


@contextmanager
def _running(command, environ, ready_text):
    """Run a server until it logs `ready_text`; afterwards, kill it with its children."""
    with subprocess.Popen(
        command,
        cwd=environ["HOME"],
        env=environ,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as server:
        # A full pipe would block the server.
        drain = threading.Thread(target=server.stdout.read)
        try:
            log = []
            for line in server.stdout:
                if ready_text in line:
                    break
                log.append(line)
            else:
                pytest.fail("".join(log))
            drain.start()
            yield server
        finally:
            with suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)
            if drain.is_alive():
                drain.join()
