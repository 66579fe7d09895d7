"""Spans for the statements of database cursors, as their instrumentation describes them."""

# ruff: noqa: ANN401, SLF001  # the instrumentations are optional, and have no public hooks

import functools
import re
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from typing import Any, Final, cast

from opentelemetry.trace import SpanKind

from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME

TRACER: Final = "_zerostate_tracer"
"""Attribute of a traced connection that holds the instrumentation's ``CursorTracer``."""

MAX_CLASSES: Final = 256
"""Traced subclasses to cache. A program may define a class for each connection."""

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
        return nullcontext()
    if method in _COPIES:
        query: object = _COPIES[method].format(
            args[1] if len(args) > 1 else kwargs.get("table")
        )
    else:
        query = (
            args[0] if args else next(filter(None, map(kwargs.get, _PARAMETERS)), "")
        )
    statement = query if isinstance(query, str) else _text(tracer, cursor, query)
    integration = tracer._db_api_integration
    operation = cast("re.Match[str]", _OPERATION.match(statement))[1]
    name = operation or integration.database or integration.name
    # Not made current, because the program runs during a `copy` or a `stream`.
    span: AbstractContextManager[object] = integration._tracer.start_span(
        name, kind=SpanKind.CLIENT
    )
    tracer._populate_span(span, cursor, statement)
    if getattr(integration, "_meter", None) is None:
        return span
    return _measured(span, functools.partial(tracer._record_metrics, cursor, operation))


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
def traced_class(kind: Any, metaclass: Method = type) -> Any:
    """Return a subclass of a cursor class whose statements have spans; or else `kind`."""
    if not isinstance(kind, type) or hasattr(kind, TRACER):
        return kind

    def inherited(name: str) -> Method:
        # Looked up at each call, because a test may patch the program's class.
        def call(self: Any, /, *args: Any, **kwargs: Any) -> Any:
            with query_span(self, name, args, kwargs), HIDDEN_FRAME:
                return getattr(super(traced, self), name)(*args, **kwargs)

        # Tracebacks and stack samples show the names of the code.
        qualified = f"{kind.__name__}.{name}"
        call.__code__ = call.__code__.replace(co_name=name, co_qualname=qualified)
        return functools.update_wrapper(call, getattr(kind, name))

    members = {n: inherited(n) for n in (*_METHODS, *_COPIES) if hasattr(kind, n)}
    traced = subclass(kind, metaclass=metaclass, **members, **{TRACER: None})
    return traced
