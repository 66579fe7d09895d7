"""Session-scoped chains; each test gets fresh accounts."""

import pytest

from kit.payment.chain_backends import BACKENDS, running_backend
from kit.payment.chain_world import open_world


@pytest.fixture(scope="session", params=BACKENDS)
def backend(request, tmp_path_factory):
    """A running chain, parametrised over all backends."""
    with running_backend(request.param, tmp_path_factory.mktemp("chain")) as running:
        yield running


@pytest.fixture(scope="session")
def embedded(tmp_path_factory):
    """A running development chain."""
    with running_backend("embedded", tmp_path_factory.mktemp("chain")) as running:
        yield running


@pytest.fixture
async def world(backend, tmp_path):
    """Two parties, a watchtower and the contract."""
    async with open_world(backend, tmp_path) as opened:
        yield opened
