"""``debug``: tell people what passes by."""

import json
import sys
from dataclasses import dataclass
from typing import Literal, final

from zerostate.clock import Clock, SystemClock
from zerostate.stack.otlp import Span, decode_protobuf
from zerostate.stack.pipelines.exporters.encoding import request_to_json
from zerostate.stack.pipelines.log_batch import ITEM_NAMES, Batch, LogBatch
from zerostate.stack.pipelines.stats import ExporterAccount
from zerostate.units import NS_PER_S


@dataclass(frozen=True, slots=True)
class DebugSettings:
    """How much to tell.

    Attributes:
        verbosity: The number of spans, a line for each, or all that is in them.
        sampling_initial: How many requests are told of in each second.
        sampling_thereafter: Of those that follow, every how manieth is told of as well.
        use_internal_logger: Whether to write where the stack logs, or as its output.
    """

    verbosity: Literal["basic", "normal", "detailed"] = "basic"
    sampling_initial: int = 2
    sampling_thereafter: int = 1
    use_internal_logger: bool = True


@final
class DebugExporter:
    """Writes lines."""

    def __init__(
        self,
        settings: DebugSettings,
        account: ExporterAccount,
        clock: Clock | None = None,
    ) -> None:
        """Write as `settings` say; `clock` is the machine's unless given."""
        self._settings = settings
        self._account = account
        self._clock = clock or SystemClock()
        self._second = 0
        self._seen = 0

    async def consume(self, spans: Batch) -> None:
        """See `Consumer.consume`."""
        if self._is_told():
            out = sys.stderr if self._settings.use_internal_logger else sys.stdout
            out.write(self._text(spans))
            out.flush()
        self._account.sent += len(spans)

    def _is_told(self) -> bool:
        second = self._clock.monotonic_ns() // NS_PER_S
        if second != self._second:
            self._second, self._seen = second, 0
        self._seen += 1
        later = self._seen - self._settings.sampling_initial
        every = self._settings.sampling_thereafter
        return later <= 0 or (every > 0 and later % every == 0)

    def _text(self, spans: Batch) -> str:
        lines = [f"{self._account.id}: {ITEM_NAMES[spans.signal]}: {len(spans)}"]
        if self._settings.verbosity == "detailed":
            content = request_to_json(spans.encode(), spans.signal)
            lines.append(json.dumps(content, indent=2))
        elif self._settings.verbosity == "normal" and isinstance(spans, LogBatch):
            lines += [_value(entry.body) for entry in spans.entries]
        elif self._settings.verbosity == "normal":
            lines += [
                _line(span)
                for resource in decode_protobuf(spans.encode()).batch.resource_spans
                for scope in resource.scope_spans
                for span in scope.spans
            ]
        return "\n".join([*lines, ""])


def _line(span: Span) -> str:
    # JSON has no control characters, which a terminal might obey.
    pairs = (f"{json.dumps(key)}: {_value(value)}" for key, value in span.attributes)
    ids = f"{span.trace_id.hex()} {span.span_id.hex()}"
    return f"{json.dumps(span.name)} {ids} {{{', '.join(pairs)}}}"


def _value(value: object) -> str:
    return json.dumps(value, default=str)
