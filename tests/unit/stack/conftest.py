import pytest

from kit.stack.temp_store import OPEN_STORES


@pytest.fixture(scope="module", autouse=True)
def _close_stores():
    with OPEN_STORES:
        yield
