"""The layer between a WSGI server and its application."""

# ruff: noqa: ANN401  # the arguments and the body are passed on

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final, final

from opentelemetry.context import Context

from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME, hide_frame
from zerostate.telemetry.runtime.runtime_context import (
    SPAN_KEY,
    get_context,
    set_context,
)
from zerostate.telemetry.serving.generic_spans import FIRST_SERVER_ERROR
from zerostate.telemetry.serving.messages import WSGI, Carrier, decoded_path
from zerostate.telemetry.serving.request import CURRENT, Layer, Request

_CONTENT_LENGTH: Final = frozenset({"Content-Length", "content-length"})


@final
class WsgiLayer(Layer):
    def __call__(self, environ: Carrier, start_response: Callable[..., object]) -> Any:
        outer = CURRENT.get()
        if outer is not None and self.is_inside(outer, environ):
            with HIDDEN_FRAME:
                return self.__wrapped__(environ, start_response)
        previous = get_context()
        path = environ.get("SCRIPT_NAME", "") + environ.get("PATH_INFO", "")
        request = _Request(
            self, environ, path if path.isascii() else decoded_path(path)
        )
        request.start_at_server, request.previous = start_response, previous
        try:
            body = self.__wrapped__(environ, request.start_response)
        except BaseException as error:
            hide_frame(error)
            request.leave(error)
            raise
        if request.stream is not None:
            request.stream.resume()
        elif not request.is_pending:
            CURRENT.set(None)
            # A framework keeps its span current while it streams the body.
            if SPAN_KEY not in get_context():
                set_context(previous)
            return body
        # A server treats these types specially, and they run no code of the application.
        if type(body) in (list, tuple, environ.get("wsgi.file_wrapper")):
            request.leave()
            return body
        return (_SizedBody if hasattr(body, "__len__") else _Body)(body, request)


@final
class _Request(Request):
    interface = WSGI
    start_at_server: Callable[..., object]
    previous: Context

    def start_response(self, status: Any, *args: Any, **kwargs: Any) -> object:
        if self.is_pending or self.mounted or str(status)[:1] == "5":
            with suppress(TypeError, ValueError):  # the server reports an invalid call
                self._observe(status, *args, **kwargs)
        try:
            write = self.start_at_server(status, *args, **kwargs)
        except BaseException as error:
            hide_frame(error)
            raise
        if not args or type(args[0]) is not list:
            return write
        # Wrapping every body would be slower, so only one of unknown length is a stream.
        for header in args[0]:
            if header[0] in _CONTENT_LENGTH:
                return write
        if CURRENT.get() is self and SPAN_KEY in get_context():
            self.expect_stream()
        return write

    def _observe(self, status: str, headers: Any = (), exc_info: Any = None) -> None:
        self.respond(int(status[:3]), headers)
        if exc_info:
            self.note_exception(exc_info[1])

    def leave(self, error: BaseException | None = None) -> None:
        self.finish(error)
        if CURRENT.get() is self:
            CURRENT.set(None)
            set_context(self.previous)


class _Body:
    """A response body, whose production belongs to the request."""

    def __init__(self, body: Any, request: _Request) -> None:
        self._body, self._request = body, request
        self._chunks: Iterator[bytes] | None = None

    def __getattr__(self, name: str) -> object:
        return getattr(self._body, name)

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        is_first = self._chunks is None
        try:
            if self._chunks is None:
                self._chunks = iter(self._body)
            return next(self._chunks)
        except StopIteration:
            self._request.finish()
            raise
        except BaseException as error:
            hide_frame(error)
            if is_first and isinstance(error, Exception):
                # The server has not sent the headers yet, and responds with an error.
                self._request.respond(FIRST_SERVER_ERROR, ())
            self._request.finish(error)
            raise

    def close(self) -> None:
        try:
            if hasattr(self._body, "close"):
                with HIDDEN_FRAME:
                    self._body.close()
        finally:
            self._request.leave()


@final
class _SizedBody(_Body):
    """A body from whose single chunk the server may derive ``Content-Length``."""

    def __len__(self) -> int:
        return len(self._body)
