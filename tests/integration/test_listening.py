"""Binding the stack's ports before startup."""

import socket
from contextlib import ExitStack

import pytest

from zerostate.errors import PortInUseError
from zerostate.stack.server.sockets import listen_on_all

HOST = "127.0.0.1"


def test_all_port_conflicts_are_reported_with_their_options():
    with ExitStack() as holders:
        holding = [holders.enter_context(socket.create_server((HOST, 0))) for _ in "ab"]
        first, second = (holder.getsockname()[1] for holder in holding)

        with pytest.raises(PortInUseError) as caught:
            listen_on_all(HOST, {"--a": first, "--free": 0, "--b": second})

    message = str(caught.value)
    assert f"port {first} and port {second} of {HOST} are in use" in message
    assert "change --a and --b" in message
    assert "--free" not in message


def test_bound_ports_are_released_after_conflict():
    with (
        socket.create_server((HOST, 0)) as holder,
        socket.create_server((HOST, 0)) as b,
    ):
        taken, free = holder.getsockname()[1], b.getsockname()[1]
        b.close()

        with pytest.raises(PortInUseError):
            listen_on_all(HOST, {"--free": free, "--taken": taken})

        for listening in listen_on_all(HOST, {"--free": free}):
            listening.close()
