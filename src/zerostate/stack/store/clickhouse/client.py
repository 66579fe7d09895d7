"""ClickHouse over its HTTP interface. The only module that knows its client library."""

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

from zerostate.errors import ConfigError, QueryDeadlineError, StoreUnavailableError
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.store.queries.backend import ID_COLUMNS
from zerostate.stack.store.records import DEFAULT_TIMEOUT_S

_TIMEOUT_EXCEEDED: Final = 159
"""ClickHouse's code for a query that its ``max_execution_time`` ended."""

_CONNECT_TIMEOUT_S: Final = 5
_SILENCE_S: Final = 60
"""How long the server may say nothing before it counts as gone; queries take less."""

_SERVER_SAYS: Final = "DB::Exception: "
"""What comes before the server's own words."""

_IDS: Final[dict[str, str | dict[str, str]]] = dict.fromkeys(ID_COLUMNS, "bytes")
"""What the library would take for text."""

_INSERT: Final = {
    # The server puts the rows of many senders into one part, and answers when it is
    # written: small parts by the dozen would keep it from merging.
    "async_insert": 1,
    "wait_for_async_insert": 1,
    # Spans of more than 100 days in one request are unusual, but no reason to refuse it.
    "throw_on_max_partitions_per_insert_block": 0,
}

# It warns of what it raises as well, with a traceback.
logging.getLogger("clickhouse_connect").setLevel(logging.ERROR)


@final
class Client:
    """A connection that is made anew whenever it was lost. Safe for threads."""

    def __init__(
        self, address: StoreAddress, environ: Mapping[str, str] = os.environ
    ) -> None:
        """Connect.

        Args:
            address: Where to. What it says of user and password counts before
                ``CLICKHOUSE_USER`` and ``CLICKHOUSE_PASSWORD``.
            environ: Where these are looked up.

        Raises:
            ConfigError: The file with certificates is not there.
            StoreUnavailableError: The server cannot be reached, or refuses us.
        """
        if address.ca_cert and not Path(address.ca_cert).is_file():
            raise ConfigError(f"--store: ca_cert: there is no file {address.ca_cert}")
        self._address = address
        with self._mapped():
            self._client = clickhouse_connect.get_client(
                host=address.host,
                port=address.port,
                interface="https" if address.is_secure else "http",
                username=address.user or environ.get("CLICKHOUSE_USER"),
                password=address.password or environ.get("CLICKHOUSE_PASSWORD", ""),
                ca_cert=address.ca_cert,
                connect_timeout=_CONNECT_TIMEOUT_S,
                send_receive_timeout=_SILENCE_S,
                # In a session of the server, one query would wait for the other.
                autogenerate_session_id=False,
                show_clickhouse_errors="scrub",
            )

    def rows(self, query: str, deadline_s: float = math.inf) -> list[tuple[Any, ...]]:
        """Return the rows of `query`; those of `ID_COLUMNS` hold bytes.

        Raises:
            QueryDeadlineError: It was not done by `deadline_s` on the monotonic clock;
                without one, within `DEFAULT_TIMEOUT_S`.
            StoreUnavailableError: The server cannot answer now.
        """
        settings = _settings(deadline_s)
        with self._mapped():
            result = self._client.query(query, settings=settings, column_formats=_IDS)
            return [tuple(row) for row in result.result_rows]

    def table(self, query: str, deadline_s: float = math.inf) -> pa.Table:
        """Return the rows of `query` by column, texts as bytes.

        Raises what `rows` does.
        """
        settings = _settings(deadline_s)
        with self._mapped():
            return self._client.query_arrow(query, settings=settings, use_strings=False)

    def run(self, statement: str) -> None:
        """Run a statement that returns nothing.

        Raises:
            StoreUnavailableError: The server cannot do it, or not now.
        """
        with self._mapped():
            self._client.command(statement)

    def insert(self, table: str, rows: pa.Table) -> None:
        """Add `rows` to a table. When it returns, they are stored.

        Raises:
            StoreUnavailableError: The server cannot take them, or not now.
        """
        with self._mapped():
            self._client.insert_arrow(table, rows, settings=_INSERT)

    def close(self) -> None:
        """Close the connection."""
        self._client.close()

    @contextmanager
    def _mapped(self) -> Iterator[None]:
        try:
            yield
        except (ClickHouseError, OSError) as error:
            if isinstance(error, Error) and error.code == _TIMEOUT_EXCEEDED:
                raise QueryDeadlineError("the query took too long") from error
            raise StoreUnavailableError(
                f"ClickHouse at {self._address}: {_reason(error)}"
            ) from error


def _settings(deadline_s: float) -> dict[str, float]:
    has_deadline = deadline_s < math.inf
    timeout_s = deadline_s - monotonic() if has_deadline else DEFAULT_TIMEOUT_S
    if timeout_s <= 0:
        raise QueryDeadlineError("the query took too long")
    return {
        "max_execution_time": timeout_s,
        # As in other engines, what an outer join does not find is null.
        "join_use_nulls": 1,
    }


def _reason(error: Exception) -> str:
    """Return in one line what the server says, or why it says nothing."""
    cause: BaseException | None = error
    while cause:
        if isinstance(cause, OSError):
            return cause.strerror or str(cause)
        cause = cause.__cause__ or cause.__context__
    told = str(error)
    return told.partition(_SERVER_SAYS)[2].partition("\n")[0] or told
