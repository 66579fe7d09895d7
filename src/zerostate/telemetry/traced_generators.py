"""Generator wrappers that keep a span open from the first resumption until the last."""

import functools
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from contextlib import AbstractContextManager
from contextvars import copy_context
from types import TracebackType
from typing import Any, final

from zerostate.telemetry.bound_ids import bind_new, bound_ids, unbind
from zerostate.telemetry.runtime.runtime_context import get_context, set_context


def wrap_generator(
    function: Callable[..., Generator[Any, Any, Any]],
    new_block: Callable[[], AbstractContextManager[object]],
) -> Callable[..., Generator[Any, Any, Any]]:
    @functools.wraps(function)
    def generate(*args: object, **kwargs: object) -> Generator[Any, Any, Any]:
        generator = function(*args, **kwargs)
        step = _Step(new_block(), is_context_manager=_is_resumed_by_contextlib())
        resume: Callable[[Any], object] = generator.send
        value: object = None
        while True:
            try:
                with step:
                    item = resume(value)
            except StopIteration as stop:
                return stop.value
            finally:
                value = None  # an exception would form a cycle with this frame
            try:
                resume, value = generator.send, (yield item)
            except BaseException as exc:  # noqa: BLE001  # forwarded, as by `yield from`
                resume, value = generator.throw, exc

    return generate


def wrap_async_generator(
    function: Callable[..., AsyncGenerator[Any, Any]],
    new_block: Callable[[], AbstractContextManager[object]],
) -> Callable[..., AsyncGenerator[Any, Any]]:
    @functools.wraps(function)
    async def generate(*args: object, **kwargs: object) -> AsyncGenerator[Any, Any]:
        generator = function(*args, **kwargs)
        step = _Step(new_block(), is_context_manager=_is_resumed_by_contextlib())
        resumption = first_resumption(generator)
        while True:
            try:
                with step:
                    item = await resumption
            except StopAsyncIteration:
                return
            try:
                resumption = generator.asend((yield item))
            except BaseException as exc:  # noqa: BLE001  # forwarded to the generator
                resumption = generator.athrow(exc)

    return generate


def first_resumption(generator: AsyncGenerator[Any, Any]) -> Awaitable[Any]:
    """Start a generator that only its wrapper will close."""
    # If the event loop tracked both, it would close them concurrently at shutdown, which
    # is an error.
    hooks = sys.get_asyncgen_hooks()
    sys.set_asyncgen_hooks(firstiter=None, finalizer=lambda _: None)
    try:
        return generator.asend(None)
    finally:
        sys.set_asyncgen_hooks(*hooks)


def _is_resumed_by_contextlib() -> bool:
    consumer = sys._getframe(1).f_back  # noqa: SLF001  # `inspect` offers only this too
    return consumer is not None and consumer.f_globals.get("__name__") == "contextlib"


@final
class _Step:
    """Reusable block around each resumption, which swaps in the generator's context.

    Any exception, including `StopIteration`, ends the span. Contexts are swapped without
    tokens, because each resumption may run in another thread or task.

    Args:
        is_context_manager: Leave the generator's context current while it is suspended,
            so that spans in the ``with`` body are its children.
    """

    def __init__(
        self, block: AbstractContextManager[object], *, is_context_manager: bool
    ) -> None:
        self._block = block
        self._is_context_manager = is_context_manager
        self._block_variables = copy_context()
        self._block_variables.run(block.__enter__)
        self._inner = self._block_variables.run(get_context)
        self._outer = get_context()
        self._ids = self._block_variables.run(bound_ids)

    def __enter__(self) -> None:
        current = get_context()
        if not self._is_context_manager or current is not self._inner:
            self._outer = current
        set_context(self._inner)
        self._ids_token = bind_new(self._ids)

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._ids_token is not None:
            unbind(self._ids_token)
        self._inner = get_context()
        if exc is not None or not self._is_context_manager:
            set_context(self._outer)
        if isinstance(exc, StopIteration | StopAsyncIteration | GeneratorExit):
            self._block_variables.run(self._block.__exit__, None, None, None)
        elif exc is not None:
            self._block_variables.run(self._block.__exit__, exc_type, exc, traceback)
