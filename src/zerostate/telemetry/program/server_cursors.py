"""Wrappers that time the fetches of psycopg 3's server-side cursors.

They have the signature that ``wrapt`` expects.
"""

# ruff: noqa: ANN401  # the driver is optional

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from time import time_ns
from typing import Any, Final
from weakref import WeakKeyDictionary

from zerostate.telemetry.program.cursors import Method, query_span
from zerostate.telemetry.program.fetching import Rows, await_rows
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME

_ROWS: Final = WeakKeyDictionary[object, Rows | None]()
"""By cursor, which has no room for an attribute."""


@contextmanager
def _executing(cursor: object, args: Any, kwargs: Any) -> Iterator[None]:
    _ROWS.pop(cursor, None)
    span = query_span(cursor, "", args, kwargs)
    with ExitStack() as on_failure:
        on_failure.enter_context(span)
        yield
        on_failure.pop_all()
    _ROWS[cursor] = await_rows(span)


@contextmanager
def _fetching(cursor: object, method: Method) -> Iterator[None]:
    rows, start_ns = _ROWS.pop(cursor, None), time_ns()
    if rows is None:
        yield
        return
    try:
        yield
    except BaseException as error:
        rows.add_time_since(start_ns)
        rows.fail(error)
        raise
    rows.add_time_since(start_ns)
    if method.__name__ not in {"fetchall", "close"}:
        _ROWS[cursor] = rows


def _execute(method: Method, cursor: object, args: Any, kwargs: Any) -> Any:
    with _executing(cursor, args, kwargs), HIDDEN_FRAME:
        return method(*args, **kwargs)


def _fetch(method: Method, cursor: object, args: Any, kwargs: Any) -> Any:
    with _fetching(cursor, method), HIDDEN_FRAME:
        return method(*args, **kwargs)


async def _execute_async(method: Method, cursor: object, args: Any, kwargs: Any) -> Any:
    with _executing(cursor, args, kwargs), HIDDEN_FRAME:
        return await method(*args, **kwargs)


async def _fetch_async(method: Method, cursor: object, args: Any, kwargs: Any) -> Any:
    with _fetching(cursor, method), HIDDEN_FRAME:
        return await method(*args, **kwargs)


_METHODS: Final = ("fetchone", "fetchmany", "fetchall", "scroll", "close")

WRAPPERS: Final[dict[str, Method]] = {
    "execute": _execute,
    **dict.fromkeys((*_METHODS, "__next__"), _fetch),
}
ASYNC_WRAPPERS: Final[dict[str, Method]] = {
    "execute": _execute_async,
    **dict.fromkeys((*_METHODS, "__anext__"), _fetch_async),
}
