"""Shared fixtures for CLI tests."""

import socket

import pytest


@pytest.fixture
def nowhere():
    """Return an address that refuses connections for as long as the test runs."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{held.getsockname()[1]}"
