"""The moment at which gRPC takes over a port that the stack has reserved."""

import socket
import sys

import pytest

from zerostate.stack.server.sockets import handing_over, listen


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux can hold the port")
def test_port_stays_occupied_until_the_library_binds_it():
    reserved = listen("127.0.0.1", 0, "--otlp-grpc")
    address = reserved.getsockname()

    with handing_over(reserved), socket.socket() as other:
        with pytest.raises(OSError, match="in use"):
            other.bind(address)
        with socket.create_server(address) as library:
            assert library.getsockname() == address
