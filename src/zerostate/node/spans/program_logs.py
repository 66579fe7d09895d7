"""Export of a program's log lines, which arrive as events of returned spans."""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from zerostate.execution.stderr_marks import MAX_LINE_BYTES, MAX_LINES
from zerostate.ids import PeerId
from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.spans.tasks import Reporter
from zerostate.semconv import attributes as attr
from zerostate.telemetry.sharing import forward_log

SCOPE: Final = "zerostate.program"


def export_program_logs(
    author: PeerId,
    reporter: Reporter,
    spans: Iterable[pb.Span],
    when_kept: Callable[[Callable[[], None]], None],
) -> None:
    """Export each line once, although every report of an open span repeats its events."""
    attributes: dict[str, str | bool] = {
        attr.REPORTED_BY: author,
        attr.PROGRAM_REPORTED: True,
    }
    for span in spans:
        lines = [event for event in span.events if event.name == attr.EVENT_PROGRAM_LOG]
        if not lines:
            continue
        room = MAX_LINES - reporter.logged.total()
        for event in lines[reporter.logged[span.span_id] :][:room]:
            reporter.logged[span.span_id] += 1
            values = {pair.key: pair.value.string_value for pair in event.attributes}
            export = partial(
                forward_log,
                SCOPE,
                values.get(attr.STDERR, "")[: MAX_LINE_BYTES + 1],
                attributes,
                time_ns=event.time_unix_nano,
                ids=(int.from_bytes(span.trace_id), int.from_bytes(span.span_id)),
            )
            when_kept(export)
