"""Adapters that give a span to the statements that the drivers' instrumentations miss.

Those trace only a connection's default cursors, through a proxy or by replacing its
``cursor_factory``. Both change what the program sees, so neither is used, except for
the proxies of the MySQL drivers.

Each of these calls has one span:

- psycopg2: ``execute``, ``executemany``, ``callproc`` and the ``copy_`` methods, for
  named cursors and any class given as ``cursor_factory`` or ``connection_factory``. A
  cursor that is constructed directly, or by a factory that is not a class, has none.
- psycopg 3: ``execute``, ``executemany``, ``stream`` and ``copy`` of every cursor
  class.
- asyncpg: ``execute``, ``executemany``, and the ``fetch`` and ``copy_`` methods.
- `sqlite3`: ``execute``, ``executemany`` and ``executescript`` of connections and
  cursors.
"""

# ruff: noqa: ANN401, SLF001  # the drivers are optional, and have no public hooks

import functools
from abc import ABCMeta
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager, suppress
from importlib import import_module
from typing import Any

from typing_extensions import override

from zerostate.telemetry.program import server_cursors
from zerostate.telemetry.program.cursors import (
    MAX_CLASSES,
    TRACER,
    Method,
    query_span,
    subclass,
    traced_class,
)
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME, hide_frame
from zerostate.telemetry.runtime.private_patches import can_patch

_IsWanted = Callable[[], bool]
_Factory = tuple[int, str, type, Callable[[type], type]]
"""Position, name and default of the parameter for a connection class, and its adapter."""


def adapt_driver(name: str, instrumentor: Any, is_wanted: _IsWanted) -> None:
    """Complete the active instrumentation `name`, if it is that of a known driver.

    Args:
        is_wanted: Whether the program still leaves the instrumentation to ZeroState.
    """
    module = import_module(type(instrumentor).__module__)
    patched = (module, import_module(name)) if name == "asyncpg" else (module.dbapi,)
    if not all(map(can_patch, patched)):
        return
    if name == "asyncpg":
        _adapt_asyncpg(instrumentor, is_wanted)
    elif name in {"mysql", "mysqlclient", "pymysql"}:
        # Their cursors are iterators, which the instrumentation's proxy is not.
        module.dbapi.TracedCursorProxy.__next__ = lambda self: next(self.__wrapped__)
        _wrap(module.dbapi.CursorTracer, get_operation_name=_operation_or_nothing)
    elif name == "psycopg":
        _adapt_psycopg(import_module(name))
        _take_over(module.DatabaseApiIntegration, module, is_wanted)
        _take_over(module.DatabaseApiAsyncIntegration, module, is_wanted)
    elif name == "psycopg2":
        factory = _psycopg2_factory(import_module("psycopg2.extensions"))
        _take_over(module.DatabaseApiIntegration, module, is_wanted, factory)
    elif name == "sqlite3":
        factory = _sqlite_factory(import_module(name))
        _take_over(module.dbapi.DatabaseApiIntegration, module, is_wanted, factory)
        _wrap(module.dbapi, get_traced_connection_proxy=_leave_to_proxy)


def _operation_or_nothing(get_name: Method, _: object, args: Any, kwargs: Any) -> Any:
    try:
        return get_name(*args, **kwargs)
    except IndexError:  # a statement that is only a comment, as many in a dump are
        return ""


def _leave_to_proxy(make_proxy: Method, _: None, args: Any, kwargs: Any) -> Any:
    # The program applies the instrumentation to this connection itself.
    if args and hasattr(args[0], TRACER):
        setattr(args[0], TRACER, None)
    return make_proxy(*args, **kwargs)


def _take_over(
    kind: Any, module: Any, is_wanted: _IsWanted, factory: _Factory | None = None
) -> None:
    """Make an integration class return the driver's connections, with a `TRACER`."""
    original, make_tracer = kind.wrapped_connection, module.dbapi.CursorTracer

    def mark(integration: Any, connection: Any) -> Any:
        integration.get_connection_attributes(connection)
        with suppress(AttributeError):  # a test's fake
            setattr(connection, TRACER, make_tracer(integration))
        return connection

    async def mark_later(integration: Any, connecting: Any) -> Any:
        return mark(integration, await connecting)

    def connect(self: Any, method: Method, args: Any, kwargs: dict[str, Any]) -> Any:
        if self._name != module.__name__ or not is_wanted():
            return original(self, method, args, kwargs)
        if factory:
            position, name, default, adapt = factory
            given = args[position] if args[position:] else kwargs.get(name)
            if not isinstance(given := given or default, type):
                return original(self, method, args, kwargs)
            if args[position:]:
                args = (*args[:position], adapt(given), *args[position + 1 :])
            else:
                kwargs = kwargs | {name: adapt(given)}
        with HIDDEN_FRAME:
            connection = method(*args, **kwargs)
        return (mark_later if hasattr(connection, "__await__") else mark)(
            self, connection
        )

    kind.wrapped_connection = connect


def _beneath(base: type, **members: Method) -> Callable[[type], type]:
    """Return an adapter of connection classes, whose own methods precede `members`."""
    ours: type = subclass(base, **members)

    @functools.lru_cache(MAX_CLASSES)
    def adapt(kind: type) -> type:
        if issubclass(kind, ours) or not issubclass(kind, base):
            return kind
        return ours if kind is base else subclass(kind, ours)

    return adapt


def _psycopg2_factory(extensions: Any) -> _Factory:
    base = extensions.connection

    def cursor(
        self: Any,
        name: Any = None,
        cursor_factory: Any = None,
        *args: Any,
        **kwargs: Any,
    ) -> Any:
        kind = traced_class(
            cursor_factory or self.cursor_factory or extensions.cursor,
            is_lazy=name is not None,
        )
        with HIDDEN_FRAME:
            return base.cursor(self, name, kind, *args, **kwargs)

    return 1, "connection_factory", base, _beneath(base, cursor=cursor)


def _sqlite_factory(sqlite3: Any) -> _Factory:
    base, untraced = sqlite3.Connection, sqlite3.Cursor

    class CursorType(ABCMeta):
        """Keeps the cursors of untraced connections instances of `sqlite3.Cursor`."""

        @override
        def __subclasscheck__(cls, kind: type) -> bool:
            is_replacement = cls is default
            return (
                issubclass(kind, untraced)
                if is_replacement
                else super().__subclasscheck__(kind)
            )

    # For `sqlite3.Cursor(connection)`, and the subclasses that the program defines.
    default = sqlite3.Cursor = sqlite3.dbapi2.Cursor = traced_class(
        untraced, CursorType, is_lazy=True
    )

    def cursor(self: Any, factory: Any = untraced) -> Any:
        try:
            kind = (
                default if factory is untraced else traced_class(factory, is_lazy=True)
            )
            return base.cursor(self, kind)
        except BaseException as error:
            hide_frame(error)
            raise

    def shortcut(name: str) -> Method:
        # Like the original, this ignores a subclass's `cursor` method.
        def execute(self: Any, /, *args: Any, **kwargs: Any) -> Any:
            with HIDDEN_FRAME:
                return getattr(cursor(self), name)(*args, **kwargs)

        # Stack samples show the name of the code.
        execute.__code__ = execute.__code__.replace(co_qualname=f"Connection.{name}")
        return execute

    members = {n: shortcut(n) for n in ("execute", "executemany", "executescript")}
    return 5, "factory", base, _beneath(base, cursor=cursor, **members)


def _adapt_psycopg(psycopg: Any) -> None:
    """Wrap the methods that every cursor class inherits, including those of Django."""

    def execute(method: Method, self: Any, args: Any, kwargs: Any) -> Any:
        with query_span(self, "", args, kwargs), HIDDEN_FRAME:
            return method(*args, **kwargs)

    def stream(method: Method, self: Any, args: Any, kwargs: Any) -> Iterator[Any]:
        with query_span(self, "", args, kwargs):
            yield from method(*args, **kwargs)

    @contextmanager
    def copy(method: Method, self: Any, args: Any, kwargs: Any) -> Iterator[Any]:
        with query_span(self, "", args, kwargs), method(*args, **kwargs) as rows:
            yield rows

    async def aexecute(method: Method, self: Any, args: Any, kwargs: Any) -> Any:
        with query_span(self, "", args, kwargs), HIDDEN_FRAME:
            return await method(*args, **kwargs)

    async def astream(
        method: Method, self: Any, args: Any, kwargs: Any
    ) -> AsyncIterator[Any]:
        with query_span(self, "", args, kwargs):
            async with aclosing(method(*args, **kwargs)) as rows:
                async for row in rows:
                    yield row

    @asynccontextmanager
    async def acopy(
        method: Method, self: Any, args: Any, kwargs: Any
    ) -> AsyncIterator[Any]:
        with query_span(self, "", args, kwargs):
            async with method(*args, **kwargs) as rows:
                yield rows

    _wrap(
        psycopg.Cursor, execute=execute, executemany=execute, stream=stream, copy=copy
    )
    _wrap(psycopg.ServerCursor, **server_cursors.WRAPPERS)
    _wrap(
        psycopg.AsyncCursor,
        execute=aexecute,
        executemany=aexecute,
        stream=astream,
        copy=acopy,
    )
    _wrap(psycopg.AsyncServerCursor, **server_cursors.ASYNC_WRAPPERS)


def _adapt_asyncpg(instrumentor: Any, is_wanted: _IsWanted) -> None:
    trace = instrumentor._do_execute

    def traced(describe: Callable[[Any], str], parameter: str) -> Method:
        async def call(method: Method, self: Any, args: Any, kwargs: Any) -> Any:
            run = functools.partial(method, *args, **kwargs)
            if not is_wanted():
                return await run()
            statement = describe(args[0] if args else kwargs.get(parameter))
            return await trace(lambda _: run(), self, (statement,), {})

        return call

    query = traced(str, "query")
    records = traced("COPY {} FROM STDIN".format, "table_name")
    kind = import_module("asyncpg").Connection
    _wrap(
        kind,
        fetchmany=query,
        _copy_in=query,
        _copy_out=query,
        copy_records_to_table=records,
    )


def _wrap(kind: object, **wrappers: Method) -> None:
    """Pass the calls of methods to wrappers, unless an instrumentation already does."""
    wrapt = import_module("wrapt")
    for name, wrapper in wrappers.items():
        method = vars(kind).get(name)
        if method and not isinstance(method, wrapt.FunctionWrapper):
            wrapt.wrap_function_wrapper(kind, name, wrapper)
