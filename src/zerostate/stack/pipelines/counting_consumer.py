"""Consumer wrappers that count the items passing between pipeline components."""

from collections.abc import Callable
from typing import Any, final

from zerostate.stack.pipelines.consumer import Consumer, RequestConsumer
from zerostate.stack.pipelines.log_batch import Batch
from zerostate.stack.store import Accepted


class CountingConsumer:
    def __init__(self, next_consumer: Consumer[Any]) -> None:
        self.span_count = 0
        self._next_consumer = next_consumer

    async def consume(self, spans: Batch) -> None:
        await self._next_consumer.consume(spans)
        self.span_count += len(spans)


@final
class _CountingRequestConsumer(CountingConsumer):
    def __init__(self, next_consumer: RequestConsumer) -> None:
        super().__init__(next_consumer)
        self._request_consumer = next_consumer

    async def consume_request(self, body: bytes) -> tuple[Accepted, Callable[[], None]]:
        accepted, record = await self._request_consumer.consume_request(body)
        self.span_count += accepted.span_count
        return accepted, record


def with_counter(next_consumer: Consumer[Any]) -> CountingConsumer:
    """Wrap `next_consumer`, preserving its support for `RequestConsumer`."""
    if isinstance(next_consumer, RequestConsumer):
        return _CountingRequestConsumer(next_consumer)
    return CountingConsumer(next_consumer)
