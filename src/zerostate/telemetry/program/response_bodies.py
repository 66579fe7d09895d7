"""Hooks that extend the span of an HTTP call by the reads of the response's body.

The instrumentations end the span when the client returns, which may be right after the
headers. Their response hooks attach a `Body` to the object that the program reads. Its
class gets wrappers that time the reads, so that the program sees the same objects and types.

From its first read, a call counts as running, so an endless stream is a running span.
Reads are not timed if the program has a span processor or its own tracer provider, or
applies the instrumentation itself.
"""

# ruff: noqa: ANN401, SLF001  # the clients are optional, and get an attribute of ours

import functools
import threading
import weakref
from collections.abc import AsyncGenerator, Callable, Generator
from contextlib import closing
from contextvars import ContextVar
from http import HTTPStatus
from importlib import import_module
from typing import Any, Final, final

from opentelemetry import trace
from typing_extensions import override

from zerostate.telemetry.program.fetching import Body, can_stay_open
from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME, hide_frame
from zerostate.telemetry.runtime.runtime_context import SPAN_KEY, get_context

_Method = Callable[..., Any]
_IsComplete = Callable[[Any], bool]

_CALLER: Final = ContextVar[object]("zerostate.caller", default=None)
"""The parent of the latest call, which is no longer current when a hook runs."""

_AIOHTTP_BODIES: Final = weakref.WeakValueDictionary[int, Body]()
"""By the `id` of the stream, which allows neither attributes nor weak references."""


def body_options(name: str, provider: trace.TracerProvider) -> dict[str, object]:
    """Return the options with which the instrumentation `name` also times bodies."""
    return {"tracer_provider": _CallerProvider(provider), **_HOOKS[name]()}


@final
class _CallerProvider(trace.TracerProvider):
    def __init__(self, provider: trace.TracerProvider) -> None:
        self._provider = provider

    @override
    def get_tracer(self, *args: Any, **kwargs: Any) -> trace.Tracer:
        return _CallerTracer(self._provider.get_tracer(*args, **kwargs))


@final
class _CallerTracer(trace.Tracer):
    """Tracer that sets `_CALLER`."""

    def __init__(self, tracer: trace.Tracer) -> None:
        self._tracer = tracer

    @override
    def start_span(self, *args: Any, **kwargs: Any) -> trace.Span:
        _CALLER.set(get_context().get(SPAN_KEY))
        return self._tracer.start_span(*args, **kwargs)

    @override
    def start_as_current_span(self, *args: Any, **kwargs: Any) -> Any:
        _CALLER.set(get_context().get(SPAN_KEY))
        return self._tracer.start_as_current_span(*args, **kwargs)


def _attach_body(span: RecordedSpan, response: Any) -> Body:
    parent = _CALLER.get()
    # The generator of a request's body may have made a call of its own.
    if type(parent) is RecordedSpan and parent.span_id == span.parent_id:
        body = Body(span, parent if parent.end_time is None else None)
    else:
        body = Body(span, None)
    response._zerostate_body = body
    return body


def _wrap(kind: Any, wrap: Callable[[_Method], _Method], *names: str) -> None:
    kind._zerostate_body = None
    for name in names:
        # Releases differ in their methods.
        if method := getattr(kind, name, None):
            wrapper = wrap(method)
            # Stack samples show the names of the code.
            wrapper.__code__ = wrapper.__code__.replace(
                co_name=name, co_qualname=f"{kind.__name__}.{name}"
            )
            setattr(kind, name, functools.update_wrapper(wrapper, method))


def _timed_read(is_complete: _IsComplete, method: _Method) -> _Method:
    def read(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        body = self._zerostate_body
        is_timed = body is not None and body.start_read()
        try:
            result = method(self, *args, **kwargs)
        except BaseException as error:
            hide_frame(error)
            if body is not None and is_timed:
                body.end_read(is_last=False, error=error)
            raise
        if body is not None and is_timed:
            body.end_read(is_last=is_complete(self))
        return result

    return read


def _ending(method: _Method) -> _Method:
    def close(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        if body := self._zerostate_body:
            self._zerostate_body = None
            body.end()
        try:
            return method(self, *args, **kwargs)
        except BaseException as error:
            hide_frame(error)
            raise

    return close


def _ending_async(method: _Method) -> _Method:
    async def close(self: Any, /) -> Any:
        if body := self._zerostate_body:
            self._zerostate_body = None
            body.end()
        with HIDDEN_FRAME:
            return await method(self)

    return close


def _timed_iteration(method: _Method) -> _Method:
    def iterate(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        with HIDDEN_FRAME:
            chunks = method(self, *args, **kwargs)
        if body := self._zerostate_body:
            if isinstance(chunks, Generator):
                return _timed_chunks(body, chunks)
            if isinstance(chunks, AsyncGenerator):
                return _TimedChunks(body, chunks)
        return chunks

    return iterate


def _timed_chunks(
    body: Body, chunks: Generator[bytes, None, None]
) -> Generator[bytes, None, None]:
    with closing(chunks):
        while True:
            is_timed = body.start_read()
            try:
                chunk = next(chunks, None)
            except BaseException as error:
                hide_frame(error)
                if is_timed:
                    body.end_read(is_last=True, error=error)
                raise
            if is_timed:
                body.end_read(is_last=chunk is None)
            if chunk is None:
                return
            yield chunk


@final
class _TimedChunks(AsyncGenerator[bytes, None]):
    """Proxy of an asynchronous generator.

    The event loop would finalize a second generator concurrently with the first.
    """

    def __init__(self, body: Body, chunks: AsyncGenerator[bytes, None]) -> None:
        self._body, self._chunks = body, chunks

    @override
    async def asend(self, value: None = None, /) -> bytes:
        is_timed = self._body.start_read()
        try:
            chunk = await self._chunks.asend(value)
        except BaseException as error:
            hide_frame(error)
            if is_timed:
                failure = None if isinstance(error, StopAsyncIteration) else error
                self._body.end_read(is_last=True, error=failure)
            raise
        if is_timed:
            self._body.end_read(is_last=False)
        return chunk

    __anext__ = asend

    @override
    def athrow(self, *args: Any) -> Any:
        return self._chunks.athrow(*args)

    @override
    def aclose(self) -> Any:
        return self._chunks.aclose()


def _httpx_hooks(package: str) -> dict[str, object]:
    in_memory = import_module(package).ByteStream

    @functools.cache
    def is_timed(kind: type) -> bool:
        """Wrap the class of a transport's stream, which has no public name."""
        # Any other stream comes from a mock.
        if kind is in_memory or not kind.__module__.startswith(f"{package}."):
            return False
        _wrap(kind, _timed_iteration, "__iter__", "__aiter__")
        _wrap(kind, _ending, "close")
        _wrap(kind, _ending_async, "aclose")
        return True

    def on_response(span: object, _request: object, response: Any) -> None:
        kind: Any = type(response.stream)
        if can_stay_open(span) and is_timed(kind):
            _attach_body(span, response.stream)

    async def on_async_response(span: object, request: object, response: Any) -> None:
        on_response(span, request, response)

    return {"response_hook": on_response, "async_response_hook": on_async_response}


def _timed_aiohttp_read(method: _Method) -> _Method:
    async def read(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        body = _AIOHTTP_BODIES.get(id(self))
        is_timed = body is not None and body.start_read()
        try:
            result = await method(self, *args, **kwargs)
        except BaseException as error:
            hide_frame(error)
            if body is not None and is_timed:
                body.end_read(is_last=False, error=error)
            raise
        if body is not None and is_timed:
            body.end_read(is_last=self.is_eof())
        return result

    return read


def _aiohttp_hooks() -> dict[str, object]:
    aiohttp = import_module("aiohttp")
    kind = aiohttp.StreamReader
    # The other ways to read call these.
    reads = ("read", "readany", "readchunk", "readuntil", "wait_eof")
    _wrap(kind, _timed_aiohttp_read, *reads)
    _wrap(aiohttp.ClientResponse, _ending, "close", "release")

    def on_response(span: object, outcome: object) -> None:
        response = getattr(outcome, "response", None)  # none after an exception
        stream: Any = getattr(response, "content", None)
        if can_stay_open(span) and type(stream) is kind and not stream.is_eof():
            body = _AIOHTTP_BODIES[id(stream)] = _attach_body(span, response)
            body.source = stream

    return {"response_hook": on_response}


def _urllib_hooks() -> dict[str, object]:
    kind = import_module("http.client").HTTPResponse
    latest_error = threading.local()

    def is_complete(response: Any) -> bool:
        return bool(response.isclosed() or response.length == 0)

    # The other ways to read call these.
    reads = ("peek", "read", "read1", "readinto", "readline")
    _wrap(kind, functools.partial(_timed_read, is_complete), *reads)
    _wrap(kind, _ending, "close")

    def on_response(span: object, _request: object, response: Any) -> None:
        # The instrumentation leaves an `HTTPError` in a reference cycle. If the program
        # has ignored its body, the failed span would wait for the garbage collector.
        reference = vars(latest_error).pop("body", None)
        if reference and (previous := reference()):
            previous.end()
        if can_stay_open(span) and type(response) is kind and not is_complete(response):
            body = _attach_body(span, response)
            if response.status >= HTTPStatus.MULTIPLE_CHOICES:
                latest_error.body = weakref.ref(body)

    return {"response_hook": on_response}


@functools.cache
def _urllib3_hook() -> Callable[[object, object, Any], None]:
    kind = import_module("urllib3").HTTPResponse

    def is_complete(response: Any) -> bool:
        return bool(response.closed or response.length_remaining == 0)

    # The other ways to read call these.
    reads = ("drain_conn", "read", "read1")
    _wrap(kind, functools.partial(_timed_read, is_complete), *reads)
    _wrap(kind, _timed_iteration, "read_chunked")
    _wrap(kind, _ending, "close")

    def on_response(span: object, _pool: object, response: Any) -> None:
        if can_stay_open(span) and type(response) is kind and not is_complete(response):
            _attach_body(span, response)

    return on_response


def _requests_hooks() -> dict[str, object]:
    on_raw_response = _urllib3_hook()

    def on_response(span: object, request: object, response: Any) -> None:
        on_raw_response(span, request, response.raw)

    return {"response_hook": on_response}


_HOOKS: Final[dict[str, Callable[[], dict[str, object]]]] = {
    "aiohttp-client": _aiohttp_hooks,
    "httpx": functools.partial(_httpx_hooks, "httpx"),
    "httpx2": functools.partial(_httpx_hooks, "httpx2"),
    "requests": _requests_hooks,
    "urllib": _urllib_hooks,
    "urllib3": lambda: {"response_hook": _urllib3_hook()},
}
"""By the name of the instrumentation, a function that wraps the client's classes."""
