"""The ClickHouse client under restricted user profiles and overload."""

from types import SimpleNamespace
from unittest.mock import Mock

import pyarrow as pa
import pytest
from clickhouse_connect.driver.exceptions import DatabaseError, OperationalError

from zerostate.errors import StoreUnavailableError
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.store.clickhouse.client import AccessDeniedError, Client
from zerostate.stack.store.context.cancellation import StoreOverloadedError


def test_insert_is_rejected_if_profile_forbids_waiting_for_it(monkeypatch):
    fixed = SimpleNamespace(value="0", readonly=1)
    driver = Mock(server_settings={"wait_for_async_insert": fixed})
    monkeypatch.setattr("clickhouse_connect.get_client", lambda **_options: driver)

    with pytest.raises(AccessDeniedError, match="wait_for_async_insert"):
        Client(StoreAddress(host="127.0.0.1")).insert("spans", pa.table({"a": [1]}))

    driver.insert_arrow.assert_not_called()


def _after(network_error):
    error = OperationalError("Error executing HTTP request")
    error.__cause__ = network_error
    return error


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (_after(TimeoutError("timed out")), StoreOverloadedError),
        (
            DatabaseError("Too many simultaneous queries", code=202),
            StoreOverloadedError,
        ),
        (DatabaseError("Memory limit exceeded", code=241), StoreOverloadedError),
        (_after(ConnectionRefusedError()), StoreUnavailableError),
        (DatabaseError("Unknown table", code=60), StoreUnavailableError),
    ],
)
def test_overload_is_distinguished_from_other_failures(monkeypatch, error, expected):
    driver = Mock(server_settings={})
    driver.query.side_effect = error
    monkeypatch.setattr("clickhouse_connect.get_client", lambda **_options: driver)

    with pytest.raises(StoreUnavailableError) as raised:
        Client(StoreAddress(host="127.0.0.1")).rows("SELECT 1")

    assert raised.type is expected
