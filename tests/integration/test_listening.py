"""The stack's ports, taken before anything is started."""

import socket
from contextlib import ExitStack

import pytest

from zerostate.errors import PortInUseError
from zerostate.stack.server.sockets import listen_on_all

HOST = "127.0.0.1"


def test_all_ports_in_use_are_told_at_once_with_their_options():
    with ExitStack() as holders:
        holding = [holders.enter_context(socket.create_server((HOST, 0))) for _ in "ab"]
        first, second = (each.getsockname()[1] for each in holding)

        with pytest.raises(PortInUseError) as caught:
            listen_on_all(HOST, {"--a": first, "--free": 0, "--b": second})

    told = str(caught.value)
    assert f"port {first} and port {second} of {HOST} are in use" in told
    assert "change --a and --b" in told
    assert "--free" not in told


def test_what_was_free_is_free_again_after_a_refusal():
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
