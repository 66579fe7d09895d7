"""The proxy of a WSGI response body whose production belongs to the request.

Servers do more than iterate once: they test a body's type, take its length, and iterate
over it again to add up the lengths of its chunks. The proxy must behave like the body in
each case.
"""

# ruff: noqa: ANN401  # a body is any iterable

from collections import deque
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final, final

from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME, hide_frame
from zerostate.telemetry.serving.generic_spans import FIRST_SERVER_ERROR
from zerostate.telemetry.serving.request import Request

_BUILT_IN_ITERATIONS: Final = (list.__iter__, tuple.__iter__, deque.__iter__)


def is_complete(body: object) -> bool:
    """Return whether iterating over `body` runs no code of the application."""
    return getattr(type(body), "__iter__", None) in _BUILT_IN_ITERATIONS


def observed(body: Any, request: Request, on_close: Callable[[], None]) -> object:
    """Return a proxy that finishes `request` when `body` is exhausted or raises."""
    kind = _SizedBody if hasattr(body, "__len__") else _Body
    return kind(body, request, on_close)


class _Body:
    def __init__(
        self, body: Any, request: Request, on_close: Callable[[], None]
    ) -> None:
        self._body, self._request, self._on_close = body, request, on_close
        self._is_iterated = self._has_content = False

    def __getattr__(self, name: str) -> object:
        return getattr(self._body, name)

    if not TYPE_CHECKING:

        @property
        def __class__(self) -> type:
            """The body's class, which `isinstance` also accepts."""
            return self._body.__class__

    def __iter__(self) -> Iterator[bytes]:
        is_first, self._is_iterated = not self._is_iterated, True
        try:
            chunks = iter(self._body)
        except BaseException as error:
            hide_frame(error)
            self.fail(error)
            raise
        return _Chunks(self, chunks, is_response=is_first or chunks is self._body)

    def __next__(self) -> bytes:
        with HIDDEN_FRAME:
            return next(_Chunks(self, self._body, is_response=True))

    def note_chunk(self, chunk: object) -> None:
        if not self._has_content:
            self._has_content = isinstance(chunk, bytes) and len(chunk) > 0

    def succeed(self) -> None:
        self._request.finish()

    def fail(self, error: BaseException) -> None:
        if not self._has_content and isinstance(error, Exception):
            # The server has not sent the headers yet, and responds with an error.
            self._request.respond(FIRST_SERVER_ERROR, ())
        self._request.finish(error)

    def close(self) -> None:
        try:
            if hasattr(self._body, "close"):
                with HIDDEN_FRAME:
                    self._body.close()
        finally:
            self._on_close()


@final
class _SizedBody(_Body):
    """A body from which the server may derive ``Content-Length``."""

    def __len__(self) -> int:
        with HIDDEN_FRAME:
            return len(self._body)


@final
class _Chunks:
    """One iteration over a body.

    Args:
        is_response: False for a further iteration, whose end is not that of the response.
    """

    def __init__(
        self, body: _Body, chunks: Iterator[bytes], *, is_response: bool
    ) -> None:
        self._body, self._chunks, self._is_response = body, chunks, is_response

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        try:
            chunk = next(self._chunks)
        except StopIteration:
            if self._is_response:
                self._body.succeed()
            raise
        except BaseException as error:
            hide_frame(error)
            self._body.fail(error)
            raise
        self._body.note_chunk(chunk)
        return chunk
