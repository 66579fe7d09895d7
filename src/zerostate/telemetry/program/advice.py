"""Messages that name what to install for a library that has no instrumentation."""

from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractContextManager, suppress
from importlib import import_module, metadata
from importlib.machinery import PathFinder
from typing import Final, final

from zerostate._base.platform.installation import install_command

PREFIX: Final = "opentelemetry-instrumentation-"

EXTRA: Final = "instrumentations"

IN_EXTRA: Final = {"aiohttp": "aiohttp-client", "MySQLdb": "mysqlclient"} | {
    name: name
    for name in (
        "asyncpg",
        "celery",
        "django",
        "falcon",
        "fastapi",
        "flask",
        "httpx",
        "pika",
        "psycopg",
        "psycopg2",
        "pymongo",
        "pymysql",
        "pyramid",
        "redis",
        "requests",
        "sqlite3",
        "tornado",
    )
}
"""The suffix of the package for each top-level module whose import suggests `EXTRA`."""

SEPARATE: Final = {
    "aio_pika": "aio-pika",
    "aiokafka": "aiokafka",
    "botocore": "botocore",
    "confluent_kafka": "confluent-kafka",
    "grpc": "grpc",
    "kafka": "kafka-python",
    "openai": "genai-openai",
    "pymemcache": "pymemcache",
    "remoulade": "remoulade",
    # These drivers have none that is tested. For the others, SQLAlchemy's would repeat their spans.
    **dict.fromkeys(
        ("aiomysql", "oracledb", "pg8000", "pymssql", "pyodbc"), "sqlalchemy"
    ),
}
"""Likewise for the packages that `EXTRA` does not have. Each has a differential test."""


def extra_command() -> str:
    return install_command(EXTRA)


def is_installed(library: str) -> bool:
    """Return whether `library` is a package, unlike a program's ``redis.py`` or ``redis/``."""
    spec = PathFinder.find_spec(library)
    return bool(spec and spec.origin and spec.submodule_search_locations)


@final
class Advisor:
    """Import hook that finds nothing, but reports the first import of each library.

    Args:
        covered: The packages, their suffixes and the modules that need no advice.
        guard: Returns the context in which OpenTelemetry is loaded.
    """

    def __init__(
        self,
        covered: Collection[str],
        note: Callable[[str], None],
        guard: Callable[[], AbstractContextManager[object]],
    ) -> None:
        self._note, self._guard = note, guard
        self._pending = {
            module
            for module, suffix in (IN_EXTRA | SEPARATE).items()
            if {module, suffix, PREFIX + suffix}.isdisjoint(covered)
        }

    def find_spec(
        self, name: str, _path: Sequence[str] | None = None, _target: object = None, /
    ) -> None:
        if name not in self._pending:
            return
        self._pending.discard(name)
        # No advice is better than a failed import. Without `EXTRA`, nothing shows which
        # versions the separate packages support.
        with suppress(Exception):
            if command := self._remedy(name):
                self._note(f"{name} is not traced; run: {command}")

    def _remedy(self, module: str) -> str | None:
        if module in IN_EXTRA:
            if not is_installed(module):
                return None
            self._pending -= IN_EXTRA.keys()  # one command installs them all
            with self._guard():
                return extra_command()
        package = PREFIX + SEPARATE[module]
        if PathFinder.find_spec(module) is None:
            return None
        with self._guard():
            is_useful = _supports_installed_library(package, module)
        return f"pip install {package}" if is_useful else None


def _supports_installed_library(package: str, module: str) -> bool:
    """Look `package` up in the table of ``opentelemetry-bootstrap``."""
    table = import_module("opentelemetry.instrumentation.bootstrap_gen").libraries
    parse = import_module("packaging.requirements").Requirement
    supported = [
        parse(row["library"])
        for row in table
        if parse(row["instrumentation"]).name == package
    ]
    for library in supported:
        with suppress(metadata.PackageNotFoundError):
            version = metadata.version(library.name)
            if library.specifier.contains(version, prereleases=True):
                return True
    # The table lacks the packages that are released separately.
    return not supported and is_installed(module)
