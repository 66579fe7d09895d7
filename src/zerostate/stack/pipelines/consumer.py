"""What the parts of a pipeline have in common."""

from collections.abc import Callable
from typing import Protocol, runtime_checkable

from typing_extensions import TypeVar

from zerostate.stack.pipelines.log_batch import Batch
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.store import Accepted

_Batch_contra = TypeVar("_Batch_contra", contravariant=True, default=SpanBatch)


class Consumer(Protocol[_Batch_contra]):
    """A processor or an exporter; of spans only, unless declared with `Batch`."""

    async def consume(self, batch: _Batch_contra, /) -> None:
        """Take the spans or log records of `batch`.

        MUST return only when each of them is durable, was handed to a consumer that has
        returned, or was dropped and entered into the books.

        Raises:
            StoreUnavailableError: They cannot be taken now; whoever sent them may try
                again.
        """


@runtime_checkable
class RequestConsumer(Consumer, Protocol):
    """A consumer that reads requests by itself, several at once."""

    async def consume_request(self, body: bytes) -> tuple[Accepted, Callable[[], None]]:
        """Take the spans of an ``ExportTraceServiceRequest``, as `consume` does.

        Returns:
            How many there are, and what enters them into the books.

        Raises:
            OtlpDecodeError: `body` is no such request.
        """


@runtime_checkable
class Running(Protocol):
    """A consumer with work of its own."""

    async def run(self) -> None:
        """Do it until cancelled, which happens when nothing more will be consumed.

        What is handed on then still arrives. MUST end within a few seconds.
        """


class Books(Protocol):
    """Notes what becomes of the spans that a processor does not hand on at once."""

    def sample_out(self, component: str, spans: Batch, unread: int = 0) -> None:
        """Note that `component` leaves out `spans` on purpose.

        Args:
            component: Its name.
            spans: The spans.
            unread: How many more there are, all held before, that are not looked at.
        """

    def drop(self, reason: str, spans: SpanBatch) -> None:
        """Note that `spans` are lost, and why."""

    def hold(self, count: int) -> None:
        """Note that spans are kept for later."""

    def restore(self, count: int) -> None:
        """Note that spans are kept since before the process began."""

    def release(self, count: int) -> None:
        """Note that spans are kept no longer.

        MUST be called just before they are handed on, sampled out, dropped, or held again
        because nobody took them.
        """
