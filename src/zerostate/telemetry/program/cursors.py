"""Spans for the statements of database cursors, as their instrumentation describes them."""

# ruff: noqa: ANN401, SLF001  # the instrumentations are optional, and have no public hooks

import functools
import re
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from typing import Any, Final, cast, final

from opentelemetry.trace import SpanKind
from opentelemetry.util.types import AnyValue

from zerostate.telemetry.program.fetching import FETCHES, ROWS, await_rows, timed_fetch
from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.attributes import plain_attributes
from zerostate.telemetry.recorder.unrecorded import skip_child
from zerostate.telemetry.runtime.hidden_frame import hide_frame

TRACER: Final = "_zerostate_tracer"
"""Attribute of a traced connection that holds the instrumentation's ``CursorTracer``."""

MAX_CLASSES: Final = 256
"""Traced subclasses to cache. A program may define a class for each connection."""

MAX_STATEMENTS: Final = 256
MAX_STATEMENT_CHARS: Final = 8192
"""Limits of the cache of described statements, which together allow about 2 MB."""

_DESCRIBER: Final = "_zerostate_describer"
_CLIENT: Final = SpanKind.CLIENT
_NO_SPAN: Final = nullcontext()
_METHODS: Final = ("execute", "executemany", "executescript", "callproc", "copy_expert")
_COPIES: Final = {"copy_from": "COPY {} FROM STDIN", "copy_to": "COPY {} TO STDOUT"}
_PARAMETERS: Final = ("query", "sql", "statement", "procname")
_OPERATION: Final = re.compile(r"(?:\s|/\*.*?\*/|--[^\n]*)*+(\S*)", re.DOTALL)

Method = Callable[..., Any]


def query_span(
    cursor: Any, method: str, args: tuple[Any, ...], kwargs: dict[str, Any]
) -> AbstractContextManager[object]:
    """Return the context in which to call a method of `cursor` that sends a statement."""
    tracer = getattr(cursor.connection, TRACER, None)
    # The program has applied the instrumentation to this connection itself.
    if tracer is None or type(cursor).__name__.startswith("TracedCursor"):
        return _NO_SPAN
    integration = tracer._db_api_integration
    is_measured = getattr(integration, "_meter", None) is not None
    if not is_measured and skip_child():
        return _NO_SPAN
    if args and method not in _COPIES:
        query: object = args[0]
    elif method in _COPIES:
        query = _COPIES[method].format(
            args[1] if len(args) > 1 else kwargs.get("table")
        )
    else:
        query = next(filter(None, map(kwargs.get, _PARAMETERS)), "")
    statement = query if isinstance(query, str) else _text(tracer, cursor, query)
    describer = getattr(tracer, _DESCRIBER, None) or _describer_of(tracer)
    is_cached = type(statement) is str and len(statement) <= MAX_STATEMENT_CHARS
    describe = _describe if is_cached else _describe.__wrapped__
    operation, attributes = describe(describer, statement)
    name = operation or integration.database or integration.name
    # Not made current, because the program runs during a `copy` or a `stream`.
    span = integration._tracer.start_span(name, None, _CLIENT)
    span.set_attributes(attributes)
    if is_measured:
        return _measured(
            span, functools.partial(tracer._record_metrics, cursor, operation)
        )
    return span  # type: ignore[no-any-return]  # the instrumentation's tracer is untyped


@final
class _Attributes(dict[str, AnyValue]):
    """A stand-in for a span, which collects what the instrumentation would record."""

    set_attribute = dict.__setitem__
    set_attributes = dict.update

    def is_recording(self) -> bool:
        return True


@final
class _Describer:
    """The ``CursorTracer`` of a connection, which also serves those with its attributes."""

    def __init__(self, tracer: Any) -> None:
        self._tracer = tracer

    def attributes(self, statement: str) -> dict[str, AnyValue]:
        attributes = _Attributes()
        self._tracer._populate_span(attributes, None, statement)
        return attributes


_describers: Final[dict[tuple[type, str], _Describer]] = {}


def _describer_of(tracer: Any) -> _Describer:
    # Shared, because many applications open a connection for each request.
    describer = _Describer(tracer)
    if len(_describers) >= MAX_CLASSES:
        _describers.clear()
    key = type(tracer), repr(describer.attributes("?"))
    describer = _describers.setdefault(key, describer)
    setattr(tracer, _DESCRIBER, describer)
    return describer


@functools.lru_cache(MAX_STATEMENTS)
def _describe(
    describer: _Describer, statement: str
) -> tuple[str, Mapping[str, AnyValue]]:
    """Return the operation of a statement, and the attributes of its span."""
    operation = cast("re.Match[str]", _OPERATION.match(statement))[1]
    return operation, plain_attributes(describer.attributes(statement))


def _text(tracer: Any, cursor: Any, query: Any) -> str:
    with suppress(Exception):  # the driver reports an invalid query
        if hasattr(query, "as_string"):
            query = query.as_string(cursor)
        return str(tracer.get_statement(cursor, (query,)))
    return ""


@contextmanager
def _measured(span: AbstractContextManager[object], record: Method) -> Iterator[None]:
    start_s, failure = time.perf_counter(), None
    with span:
        try:
            yield
        except Exception as error:
            failure = error
            raise
        finally:
            record(start_s, failure)


def subclass(*bases: type, metaclass: Method = type, **members: object) -> Any:
    """Return a subclass that has the name of its first base, for messages and `repr`."""
    names = {"__module__": bases[0].__module__, "__qualname__": bases[0].__qualname__}
    return metaclass(bases[0].__name__, bases, names | members)


@functools.lru_cache(MAX_CLASSES)
def traced_class(kind: Any, metaclass: Method = type, *, is_lazy: bool = False) -> Any:
    """Return a subclass of a cursor class whose statements have spans; or else `kind`.

    Args:
        is_lazy: Whether the database still works on a statement while rows are fetched.
    """
    if not isinstance(kind, type) or hasattr(kind, TRACER):
        return kind

    def inherited(name: str) -> Method:
        # Looked up at each call, because a test may patch the program's class.
        def call(self: Any, /, *args: Any, **kwargs: Any) -> Any:
            if is_lazy:
                self.__dict__[ROWS] = None
            span = query_span(self, name, args, kwargs)
            if type(span) is not RecordedSpan:  # whose method does nothing
                span.__enter__()
            try:
                result = getattr(super(traced, self), name)(*args, **kwargs)
            except BaseException as error:
                hide_frame(error)
                span.__exit__(type(error), error, error.__traceback__)
                raise
            # A named cursor of psycopg2 has no description before its first fetch.
            if is_lazy and (self.description or hasattr(self, "itersize")):
                self.__dict__[ROWS] = await_rows(span)
            else:
                span.__exit__(None, None, None)
            return result

        return call

    methods = {n: inherited(n) for n in (*_METHODS, *_COPIES) if hasattr(kind, n)}
    if is_lazy:
        methods |= {n: timed_fetch(kind, n) for n in FETCHES if hasattr(kind, n)}
    for name, method in methods.items():
        # Tracebacks and stack samples show the names of the code.
        qualified = f"{kind.__name__}.{name}"
        method.__code__ = method.__code__.replace(co_name=name, co_qualname=qualified)
        functools.update_wrapper(method, getattr(kind, name))
    members = {**methods, TRACER: None}
    traced = subclass(kind, metaclass=metaclass, **members)
    return traced
