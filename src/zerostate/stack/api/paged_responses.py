"""Streamed responses whose content is loaded while they are sent."""

from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import TypeVar

import msgspec
from starlette.responses import Response, StreamingResponse

from zerostate.stack.api.responses import (
    HEADERS,
    build_in_thread,
    json_chunks,
    json_parts,
    prepend,
)

_Page = TypeVar("_Page")
_Result = TypeVar("_Result")


async def convert_pages(
    pages: AsyncIterator[_Page], convert: Callable[[_Page], _Result]
) -> AsyncIterator[_Result]:
    """Apply `convert` to each page in a worker thread, holding one page at a time."""
    async for page in pages:
        yield await build_in_thread(partial(convert, page))
        del page


async def streamed_response(chunks: AsyncIterator[bytes], media_type: str) -> Response:
    """Return a response of `chunks`. An error before the first one is raised here.

    A later error aborts the connection, so that clients detect the incomplete response.
    """
    first = await anext(chunks, b"")
    return StreamingResponse(prepend(first, chunks), 200, HEADERS, media_type)


async def paged_response(content: Mapping[str, object]) -> Response:
    """Like `lazy_response`, but an asynchronous iterator is an array too.

    It yields the array's items in iterables, one per page. Members are encoded in order,
    so a later one may be filled while the pages are produced.
    """
    return await streamed_response(_chunks(content), "application/json")


async def _chunks(content: object) -> AsyncIterator[bytes]:
    """Hold back punctuation, so that the first chunk follows the first page."""
    pending = bytearray()
    async for chunk in _encode(content, pending):
        yield bytes(pending) + chunk
        pending.clear()
    yield bytes(pending)


async def _encode(content: object, pending: bytearray) -> AsyncIterator[bytes]:
    if isinstance(content, AsyncIterator):
        pending += b"["
        is_first = [True]
        async for page in content:
            async for chunk in json_chunks(_items(page, is_first)):
                yield chunk
            del page
        pending += b"]"
    elif isinstance(content, Iterator):
        async for chunk in json_chunks(json_parts(content)):
            yield chunk
    elif isinstance(content, dict | list) and _is_lazy(content):
        is_object = isinstance(content, dict)
        pending += b"{" if is_object else b"["
        for index, key in enumerate(content):
            pending += b"," if index else b""
            item = key
            if isinstance(content, dict):
                pending += msgspec.json.encode(key) + b":"
                item = content[key]
            async for chunk in _encode(item, pending):
                yield chunk
        pending += b"}" if is_object else b"]"
    else:
        pending += msgspec.json.encode(content)


def _is_lazy(content: object) -> bool:
    if isinstance(content, dict):
        content = list(content.values())
    if isinstance(content, list):
        return any(map(_is_lazy, content))
    return isinstance(content, Iterator | AsyncIterator)


def _items(page: Iterable[object], is_first: list[bool]) -> Iterator[bytes]:
    for item in page:
        yield b"" if is_first[0] else b","
        is_first[0] = False
        yield from json_parts(item)
