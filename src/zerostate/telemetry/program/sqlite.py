"""Repairs to the proxies that OpenTelemetry puts around SQLite connections and cursors."""

import sqlite3
from collections.abc import Callable
from importlib import import_module
from typing import Any


def repair_proxies(is_wanted: Callable[[], bool]) -> None:
    """Make `backup` and `next` work, and trace the shortcuts of a connection.

    Args:
        is_wanted: Whether the program still leaves the instrumentation to ZeroState.
    """
    dbapi: Any = import_module("opentelemetry.instrumentation.dbapi")
    make_proxy = dbapi.get_traced_connection_proxy

    def shortcut(name: str) -> Callable[..., object]:
        def execute(self: Any, *args: object, **kwargs: object) -> object:  # noqa: ANN401  # a proxy
            connection = self.__wrapped__
            if getattr(type(connection), name) is not getattr(sqlite3.Connection, name):
                return getattr(connection, name)(*args, **kwargs)
            # Like the original, this ignores a subclass's `cursor` method.
            cursor = dbapi.get_traced_cursor_proxy(
                sqlite3.Connection.cursor(connection), self._self_db_api_integration
            )
            return getattr(cursor, name)(*args, **kwargs)

        return execute

    class TracedConnection(dbapi.TracedConnectionProxy):  # type: ignore[misc]  # an optional package
        execute, executemany = shortcut("execute"), shortcut("executemany")

        def backup(self, target: object, **options: object) -> object:
            target = getattr(target, "__wrapped__", target)
            return self.__wrapped__.backup(target, **options)

    def make_repaired_proxy(
        connection: object, *args: object, **kwargs: object
    ) -> object:
        is_ours = isinstance(connection, sqlite3.Connection) and is_wanted()
        return (TracedConnection if is_ours else make_proxy)(
            connection, *args, **kwargs
        )

    dbapi.TracedCursorProxy.__next__ = lambda self: next(self.__wrapped__)
    dbapi.get_traced_connection_proxy = make_repaired_proxy
