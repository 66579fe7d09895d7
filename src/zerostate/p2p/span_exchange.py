"""The hook through which a higher layer exchanges spans with other peers."""

from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import TypedDict, TypeVar

from zerostate.ids import PeerId
from zerostate.p2p.types import Message
from zerostate.telemetry.trust import Admission

SpanT = TypeVar("SpanT")


class ExchangeFields(TypedDict, total=False):
    """Fields of an outbound message; see `zerostate.p2p.Message`."""

    wants_spans: str
    shares_spans: bool
    is_undecided: bool
    shared_task: str


class SpanExchange:
    """Observer of traced messages. This base class neither requests nor returns spans.

    Its methods are called for every message, so they must be fast and must not raise.
    """

    def on_send(
        self, _span: object, _message_type: str, _to: PeerId | None, /
    ) -> ExchangeFields:
        """Return the fields for a message that carries the context of the span."""
        return {}

    def handling(
        self,
        block: AbstractContextManager[SpanT],
        _message: Message,
        _admission: Admission,
        /,
    ) -> AbstractContextManager[SpanT]:
        """Wrap `block`, which starts the span that handles an inbound message."""
        return block

    def stats(self) -> Mapping[str, int]:
        return {}
