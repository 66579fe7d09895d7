"""Between the components of a pipeline."""

from collections.abc import Callable
from typing import Any, final

from zerostate.stack.pipelines.consumer import Consumer, RequestConsumer
from zerostate.stack.pipelines.log_batch import Batch
from zerostate.stack.store import Accepted


class Passage:
    """Counts what is handed to a consumer.

    Attributes:
        span_count: Spans that it has taken.
    """

    def __init__(self, following: Consumer[Any]) -> None:
        """Stand before `following`."""
        self.span_count = 0
        self._following = following

    async def consume(self, spans: Batch) -> None:
        """See `Consumer.consume`."""
        await self._following.consume(spans)
        self.span_count += len(spans)


@final
class _RequestPassage(Passage):
    def __init__(self, following: RequestConsumer) -> None:
        super().__init__(following)
        self._reading = following

    async def consume_request(self, body: bytes) -> tuple[Accepted, Callable[[], None]]:
        """See `RequestConsumer.consume_request`."""
        accepted, enter = await self._reading.consume_request(body)
        self.span_count += accepted.span_count
        return accepted, enter


def passage_to(following: Consumer[Any]) -> Passage:
    """Return a passage that takes whatever `following` does."""
    if isinstance(following, RequestConsumer):
        return _RequestPassage(following)
    return Passage(following)
