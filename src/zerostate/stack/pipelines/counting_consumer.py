"""Consumer wrappers that count the items passing between pipeline components."""

from collections.abc import Callable
from typing import Any, final

from zerostate.stack.pipelines.consumer import Consumer, RequestConsumer
from zerostate.stack.pipelines.log_batch import Batch
from zerostate.stack.store import Accepted


class Passage:
    """Wrapper that counts the items accepted by the next consumer."""

    def __init__(self, following: Consumer[Any]) -> None:
        self.span_count = 0
        self._following = following

    async def consume(self, spans: Batch) -> None:
        await self._following.consume(spans)
        self.span_count += len(spans)


@final
class _CountingRequestConsumer(Passage):
    def __init__(self, following: RequestConsumer) -> None:
        super().__init__(following)
        self._request_consumer = following

    async def consume_request(self, body: bytes) -> tuple[Accepted, Callable[[], None]]:
        accepted, record = await self._request_consumer.consume_request(body)
        self.span_count += accepted.span_count
        return accepted, record


def passage_to(following: Consumer[Any]) -> Passage:
    """Wrap `following`, preserving its support for `RequestConsumer`."""
    if isinstance(following, RequestConsumer):
        return _CountingRequestConsumer(following)
    return Passage(following)
