"""The instrumentations that `capspans` needs, and the reasons why it may miss calls.

An upper limit on calls holds trivially if they have no spans, so an assertion must know.
"""

import gc
import sys
from collections.abc import Mapping
from importlib import metadata
from types import ModuleType
from typing import Any, Final, final

from opentelemetry.metrics import NoOpMeterProvider
from opentelemetry.trace import TracerProvider

from zerostate.telemetry.program.advice import PREFIX
from zerostate.telemetry.program.instrumentations import (
    activate_selected,
    disabled_instrumentations,
)

_DRIVERS: Final = {
    "asyncpg": "asyncpg",
    "mysql.connector": "mysql",
    "MySQLdb": "mysqlclient",
    "psycopg": "psycopg",
    "psycopg2": "psycopg2",
    "pymongo": "pymongo",
    "pymysql": "pymysql",
    "redis": "redis",
    "sqlite3": "sqlite3",
}
_HTTP_CLIENTS: Final = {
    "aiohttp": "aiohttp-client",
    "httpx": "httpx",
    "httpx2": "httpx2",
    "requests": "requests",
    "urllib.request": "urllib",
    "urllib3": "urllib3",
}
"""The name of each module's instrumentation."""

_CONNECTIONS: Final = {
    "mysql.connector": ("mysql.connector.abstracts", "MySQLConnectionAbstract"),
    "MySQLdb": ("MySQLdb.connections", "Connection"),
    "psycopg": ("psycopg", "BaseConnection"),
    "psycopg2": ("psycopg2.extensions", "connection"),
    "pymongo": ("pymongo", "MongoClient"),
    "pymysql": ("pymysql.connections", "Connection"),
    "sqlite3": ("sqlite3", "Connection"),
}
"""The class, with its module, of the objects that are traced only if they are created later."""

_DISABLED: Final = "OTEL_PYTHON_DISABLED_INSTRUMENTATIONS"


@final
class CallVisibility:
    """What the instrumentations of this process can see."""

    def __init__(self) -> None:
        entries = metadata.entry_points(group="opentelemetry_instrumentor")
        self._entries = {entry.name: entry for entry in entries}
        self._failures: list[str] = []
        self._early_connections: dict[int, str] = {}
        """The driver of each open connection, by `id`, that precedes the activation."""

    def activate(self, provider: TracerProvider) -> None:
        """Activate the installed instrumentations of calls, unless the program has."""
        inactive = [
            module
            for module in _CONNECTIONS
            if module in sys.modules and not self._is_active(_DRIVERS[module])
        ]
        self._early_connections = _open_connections(inactive)
        originals = {m: getattr(sys.modules[m], "connect", None) for m in inactive}
        activate_selected(
            {*_DRIVERS.values(), *_HTTP_CLIENTS.values()},
            self._failures.append,
            tracer_provider=provider,
            meter_provider=NoOpMeterProvider(),
        )
        for module, original in originals.items():
            if original is not None:
                _replace_imported_function(module, original)

    def forget_closed_connections(self) -> None:
        """Call this before a test, which may use an early connection and then close it."""
        early = self._early_connections
        still_open = _open_connections(list({*early.values()}))
        self._early_connections = dict(early.items() & still_open.items())

    def hidden_queries(self) -> list[str]:
        """Return a cause and its remedy for each source of queries without spans."""
        causes = self._uninstrumented(_other_drivers() | _DRIVERS)
        early = {*self._early_connections.values()}
        return causes + [
            f"a connection of {module} was opened before its instrumentation was activated;"
            " open it in a fixture, or activate the instrumentation at the top of conftest.py"
            for module in sorted(early)
            if _DRIVERS[module] not in disabled_instrumentations()
        ]

    def hidden_http_calls(self) -> list[str]:
        """Like `hidden_queries`."""
        return self._uninstrumented(_HTTP_CLIENTS)

    def sees_any_database(self) -> bool:
        return any(map(self._is_active, _DRIVERS.values()))

    def _uninstrumented(self, names: Mapping[str, str]) -> list[str]:
        disabled = disabled_instrumentations()
        return [
            f"{module} is imported, but not instrumented; {self._remedy(module, name)}."
            f" If the tests do not use it, add {name} to {_DISABLED}"
            for module, name in names.items()
            if module in sys.modules and name not in disabled
            if not self._is_active(name)
        ]

    def _remedy(self, module: str, name: str) -> str:
        if name in self._entries:
            failures = (each for each in self._failures if each.startswith(f"{name} "))
            return next(failures, "activate its instrumentation before the test")
        if module in _DRIVERS | _HTTP_CLIENTS:
            return f"run: pip install {PREFIX}{name.replace('httpx2', 'httpx')}"
        return "activate an instrumentation that covers it, such as that of its ORM"

    def _is_active(self, name: str) -> bool:
        entry = self._entries.get(name)
        # Not `load`, which would import the library.
        kind = entry and getattr(sys.modules.get(entry.module), entry.attr, None)
        return bool(kind and kind().is_instrumented_by_opentelemetry)


def _modules() -> list[tuple[str, dict[str, Any]]]:
    # Reading the variables of a lazy module would load it.
    modules = list(sys.modules.items())
    return [(name, vars(each)) for name, each in modules if type(each) is ModuleType]


def _package(module: object) -> str:
    """Return the top-level package of a module, or of its native counterpart."""
    return str(module).partition(".")[0].removeprefix("_")


def _other_drivers() -> dict[str, str]:
    """Return the imported packages that implement PEP 249, and are not in `_DRIVERS`."""
    packages = {
        _package(name)
        for name, variables in _modules()
        if "apilevel" in variables
        and _package(getattr(variables.get("connect"), "__module__", ""))
        == _package(name)
    }
    return {name: name for name in sorted(packages - {*map(_package, _DRIVERS)})}


def _replace_imported_function(driver: str, original: object) -> None:
    """Update the modules that have run ``from driver import connect``."""
    instrumented = sys.modules[driver].connect
    for name, variables in _modules():
        if _package(name) != _package(driver):
            names = [key for key, value in variables.items() if value is original]
            variables.update(dict.fromkeys(names, instrumented))


def _open_connections(drivers: list[str]) -> dict[int, str]:
    """Return the driver of each open connection of `drivers`, by its `id`."""
    classes = {}
    for driver in drivers:
        module, name = _CONNECTIONS[driver]
        if isinstance(kind := getattr(sys.modules.get(module), name, None), type):
            classes[kind] = driver
    if not classes:
        return {}
    gc.collect()  # an unreachable connection cannot be used
    bases = tuple(classes)
    # Not `isinstance`, which would evaluate lazy proxies.
    connections = [each for each in gc.get_objects() if issubclass(type(each), bases)]
    return {
        id(each): driver
        for each in connections
        for kind, driver in classes.items()
        if isinstance(each, kind) and _is_open(each, driver)
    }


def _is_open(connection: Any, driver: str) -> bool:  # noqa: ANN401  # of any driver
    if driver == "sqlite3":
        try:
            return bool(connection.total_changes >= 0)
        except sys.modules[driver].ProgrammingError:
            return False
    if driver in {"psycopg", "psycopg2"}:
        return not connection.closed
    return driver not in {"MySQLdb", "pymysql"} or bool(connection.open)
