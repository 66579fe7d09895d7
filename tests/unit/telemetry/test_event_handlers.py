"""The names and outcomes of Socket.IO's events. The real library is in tests/interop/run."""

import errno
from types import SimpleNamespace

import pytest

from zerostate.telemetry.program.event_handlers import _handler_name, _is_rejection

SERVER = SimpleNamespace(
    reserved_events=["connect"],
    handlers={"/": {"*": print, "chat": print}, "*": {"join": print}},
    namespace_handlers={},
)


@pytest.mark.parametrize(
    ("event", "namespace", "name"),
    [
        ("chat", "/", "event chat"),
        ("made up", "/", "event *"),
        ("join", "/made-up", "event * join"),
        ("connect", "/", ""),
        ("chat", "/made-up", ""),
    ],
)
def test_event_is_named_after_its_registered_handler(event, namespace, name):
    assert _handler_name(SERVER, event, namespace) == name


def test_refused_connection_of_a_socket_is_no_rejection_of_the_client():
    assert _is_rejection(ConnectionRefusedError("unauthorised"))
    assert not _is_rejection(ConnectionRefusedError(errno.ECONNREFUSED, "refused"))
