"""ClickHouse HTTP client. This is the only module that imports the client library."""

import logging
import math
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from time import monotonic
from typing import Any, Final, final

import clickhouse_connect
import pyarrow as pa
from clickhouse_connect.driver.exceptions import ClickHouseError, Error

from zerostate.errors import (
    ConfigError,
    InvalidQueryError,
    QueryDeadlineError,
    StoreUnavailableError,
)
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.store.context.cancellation import StoreOverloadedError
from zerostate.stack.store.model.records import DEFAULT_TIMEOUT_S
from zerostate.stack.store.queries.backend import ID_COLUMNS

_TOO_COMPLEX: Final = (167, 168, 306)
"""The error codes TOO_DEEP_AST, TOO_BIG_AST and TOO_DEEP_RECURSION."""

_TIMEOUT_EXCEEDED: Final = 159
"""ClickHouse's error code for a query that exceeded ``max_execution_time``."""

_DENIED: Final = (164, 392, 497)
"""The error codes READONLY, QUERY_IS_PROHIBITED and ACCESS_DENIED."""

_OVERLOADED: Final = (202, 209, 241)
"""The error codes TOO_MANY_SIMULTANEOUS_QUERIES, SOCKET_TIMEOUT and MEMORY_LIMIT_EXCEEDED."""

STATEMENT_TIMEOUT_S: Final = 600
"""Timeout of DDL and of background work. Progress headers keep the socket alive."""

_CONNECT_TIMEOUT_S: Final = 5
_SOCKET_TIMEOUT_S: Final = 60
"""Socket read and write timeout, longer than the query timeout."""

_SERVER_ERROR_PREFIX: Final = "DB::Exception: "

_COLUMN_FORMATS: Final[dict[str, str | dict[str, str]]] = dict.fromkeys(
    ID_COLUMNS, "bytes"
)
"""Binary columns that the library would otherwise decode as strings."""

_WRITE_SETTINGS: Final = {
    # A request that spans more than 100 daily partitions is unusual but valid.
    "throw_on_max_partitions_per_insert_block": 0,
    # Otherwise a Distributed table responds before the shards have the rows.
    "distributed_foreground_insert": 1,
}
_INSERT_SETTINGS: Final = _WRITE_SETTINGS | {
    # The server batches inserts from many clients into one part and responds once it is
    # written. Many small parts would overwhelm its merges.
    "async_insert": 1,
    "wait_for_async_insert": 1,
}
_STATEMENT_SETTINGS: Final = _WRITE_SETTINGS | {
    # Replicated tables drop a block that equals a recent one, even if that was deleted.
    "insert_deduplicate": 0,
    "deduplicate_insert": "disable",
    "deduplicate_insert_select": "disable",
}
_CONDITION_CACHE: Final = "use_query_condition_cache"
_ARROW_STRINGS: Final = "output_format_arrow_string_as_string"

# The library also logs every exception that it raises, with a traceback.
logging.getLogger("clickhouse_connect").setLevel(logging.ERROR)


class AccessDeniedError(StoreUnavailableError):
    """The ClickHouse user is read-only, or lacks a privilege."""


@final
class Client:
    """A thread-safe ClickHouse client that reconnects automatically."""

    def __init__(
        self, address: StoreAddress, environ: Mapping[str, str] = os.environ
    ) -> None:
        """Connect to the server.

        Args:
            address: The server address. Its credentials take precedence over
                ``CLICKHOUSE_USER`` and ``CLICKHOUSE_PASSWORD``.
            environ: The environment to read these variables from.

        Raises:
            ConfigError: The CA certificate file does not exist.
            StoreUnavailableError: The server is unreachable or denies access.
        """
        if address.ca_cert and not Path(address.ca_cert).is_file():
            raise ConfigError(f"--store: ca_cert: file not found: {address.ca_cert}")
        self._address = address
        with self._translate_errors():
            self._client = clickhouse_connect.get_client(
                host=address.host,
                port=address.port,
                interface="https" if address.is_secure else "http",
                username=address.user or environ.get("CLICKHOUSE_USER"),
                password=address.password or environ.get("CLICKHOUSE_PASSWORD", ""),
                ca_cert=address.ca_cert,
                connect_timeout=_CONNECT_TIMEOUT_S,
                send_receive_timeout=_SOCKET_TIMEOUT_S,
                # Queries in the same server session cannot run concurrently.
                autogenerate_session_id=False,
                show_clickhouse_errors="scrub",
            )

    @property
    def caches_conditions(self) -> bool:
        """Whether the user's profile prevents disabling the query condition cache."""
        setting = self._client.server_settings.get(_CONDITION_CACHE)
        return bool(setting and setting.readonly and setting.value != "0")

    def rows(self, query: str, deadline_s: float = math.inf) -> list[tuple[Any, ...]]:
        """Run `query` and return its rows, with `ID_COLUMNS` as bytes.

        Raises:
            QueryDeadlineError: The query exceeded `deadline_s` on the monotonic clock,
                or `DEFAULT_TIMEOUT_S` if there is no deadline.
            StoreUnavailableError: The server is unreachable or the query failed.
        """
        settings = self._allowed(_settings(deadline_s))
        with self._translate_errors():
            result = self._client.query(
                query, settings=settings, column_formats=_COLUMN_FORMATS
            )
            return [tuple(row) for row in result.result_rows]

    def table(self, query: str, deadline_s: float = math.inf) -> pa.Table:
        """Like `rows`, but return an Arrow table with strings as bytes."""
        settings = self._allowed(_settings(deadline_s))
        use_strings = False if self._allowed({_ARROW_STRINGS: 0}) else None
        with self._translate_errors():
            table = self._client.query_arrow(
                query, settings=settings, use_strings=use_strings
            )
        return table.cast(
            pa.schema(
                field.with_type(pa.binary()) if field.type == pa.string() else field
                for field in table.schema
            )
        )

    def run(self, statement: str) -> None:
        """Execute a statement that returns no rows.

        Raises:
            StoreUnavailableError: The server is unreachable or the statement failed.
        """
        settings = _settings(monotonic() + STATEMENT_TIMEOUT_S) | _STATEMENT_SETTINGS
        with self._translate_errors():
            self._client.command(statement, settings=self._allowed(settings))

    def is_granted(self, privileges: str) -> bool:
        """Return whether the user has `privileges`, such as ``INSERT ON db.spans``.

        Raises:
            StoreUnavailableError: The server is unreachable, or too old to tell.
        """
        with self._translate_errors():
            return str(self._client.command(f"CHECK GRANT {privileges}")) != "0"

    def insert(self, table: str, rows: pa.Table) -> None:
        """Insert `rows` into `table` and wait until they are stored.

        Raises:
            StoreUnavailableError: The server is unreachable, the insert failed, or the
                user may not wait for it.
        """
        wait = self._client.server_settings.get("wait_for_async_insert")
        if wait and wait.readonly and wait.value == "0":
            raise AccessDeniedError(
                f"ClickHouse at {self._address}: the user's profile fixes "
                "wait_for_async_insert at 0, so inserts would be acknowledged before "
                "they are stored; remove that constraint"
            )
        settings = self._allowed(_INSERT_SETTINGS)
        with self._translate_errors():
            self._client.insert_arrow(table, rows, settings=settings)

    def close(self) -> None:
        self._client.close()

    def _allowed(self, settings: Mapping[str, object]) -> dict[str, object]:
        """Return the settings that the server has and that the user may change."""
        known = self._client.server_settings
        return {
            name: value
            for name, value in settings.items()
            if name in known and not known[name].readonly
        }

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except (ClickHouseError, OSError) as error:
            if isinstance(error, Error) and error.code == _TIMEOUT_EXCEEDED:
                raise QueryDeadlineError("query timed out") from error
            if isinstance(error, Error) and (
                error.code in _TOO_COMPLEX or "Max query size exceeded" in str(error)
            ):
                raise InvalidQueryError(
                    "the query is too long or too complex for ClickHouse; simplify it"
                ) from error
            message = f"ClickHouse at {self._address}: {_reason(error)}"
            raise _error_class(error)(message) from error


def _settings(deadline_s: float) -> dict[str, object]:
    has_deadline = deadline_s < math.inf
    timeout_s = deadline_s - monotonic() if has_deadline else DEFAULT_TIMEOUT_S
    if timeout_s <= 0:
        raise QueryDeadlineError("query timed out")
    return {
        "max_execution_time": timeout_s,
        # Consecutive queries read the same replicas, whose lag may differ.
        "load_balancing": "nearest_hostname",
        # After an index has excluded granules for one subquery of GLOBAL IN, ClickHouse
        # 26.5 skips them for other subqueries too.
        _CONDITION_CACHE: 0,
    }


def _error_class(error: Exception) -> type[StoreUnavailableError]:
    code = error.code if isinstance(error, Error) else None
    if code in _DENIED:
        return AccessDeniedError
    if code in _OVERLOADED or isinstance(_network_error(error), TimeoutError):
        return StoreOverloadedError
    return StoreUnavailableError


def _network_error(error: Exception) -> OSError | None:
    cause: BaseException | None = error
    while cause:
        if isinstance(cause, OSError):
            return cause
        cause = cause.__cause__ or cause.__context__
    return None


def _reason(error: Exception) -> str:
    """Return the network error or the first line of the server's error message."""
    if cause := _network_error(error):
        return cause.strerror or str(cause)
    message = str(error)
    return message.partition(_SERVER_ERROR_PREFIX)[2].partition("\n")[0] or message
