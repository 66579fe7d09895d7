"""The messages behind a figure of a queue."""

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

import numpy as np

from zerostate.stack.queues.figures import MEASURES, lane_id
from zerostate.stack.queues.ledger import Ledger, Present
from zerostate.stack.queues.schemas import (
    MessageFigure,
    MessageSpan,
    MessageState,
    QueueMessage,
)
from zerostate.trace_analysis.queues.counts import (
    Measure,
    counted,
    wait_measures,
    waits_s,
)
from zerostate.trace_analysis.queues.settlement import State
from zerostate.trace_analysis.queues.table import Table
from zerostate.trace_analysis.reading.columns.spans import Array, span_keys
from zerostate.units import NS_PER_S

_MEASURES: Final[Mapping[MessageFigure, Measure]] = {
    **MEASURES,
    "scheduled": Measure.SCHEDULED,
    "waiting": Measure.LEFT,
    "waited": Measure.WAIT,
}

_STATES: Final[Mapping[int, MessageState]] = {
    State.DONE: "done",
    State.FAILED: "failed",
    State.DEAD_LETTERED: "deadLettered",
    State.WAITING: "waiting",
    State.SCHEDULED: "scheduled",
}


class Selection(NamedTuple):
    """The messages of a figure. `min_wait_s` applies to those that have ``waited``."""

    queue_id: str
    figure: MessageFigure
    minutes: range
    partition: int | None = None
    min_wait_s: float = 0

    def of_lane(self, table: Table) -> Array:
        is_own = np.array([lane_id(e) == self.queue_id for e in table.lanes], bool)
        if self.partition is None:
            return np.asarray(is_own[table.rows["lane"]])
        return np.asarray(
            is_own[table.rows["lane"]] & (table.rows["partition"] == self.partition)
        )

    def is_counted_at(self, minutes: Array) -> Array:
        if self.figure == "waiting":
            return np.asarray(minutes >= self.minutes.stop)
        first = 0 if self.figure == "scheduled" else self.minutes.start
        return np.asarray((minutes >= first) & (minutes < self.minutes.stop))

    @property
    def min_wait_measure(self) -> int:
        """The bucket of `min_wait_s`, all of whose waits count like that one."""
        return int(wait_measures(np.array(self.min_wait_s)))

    def has_any(self, cells: Table) -> bool:
        measures = cells.rows["measure"]
        is_counted = measures == _MEASURES[self.figure]
        if self.figure == "waited":
            is_counted = measures >= self.min_wait_measure
        is_counted &= self.is_counted_at(cells.rows["minute"])
        return bool((is_counted & self.of_lane(cells)).any())

    def wait_s(self, fate: Array, until_s: float) -> float:
        """Return a message's wait. That of a backlog ends with the range, like its age."""
        if self.figure == "waiting":
            return float(min(until_s, self.minutes.stop * 60) - fate["queued_s"])
        is_waiting = fate["state"] == State.WAITING
        return float(until_s - fate["queued_s"] if is_waiting else waits_s(fate))

    def among(self, fates: Table) -> Array:
        """Return the selected fates: the newest first, but of a backlog the oldest."""
        rows = fates.rows[self.of_lane(fates)]
        is_counted, times_s = counted(rows, _MEASURES[self.figure])
        is_counted &= self.is_counted_at(np.floor(times_s / 60))
        if self.figure == "waited":
            buckets = wait_measures(np.nan_to_num(waits_s(rows)))
            is_counted &= buckets >= self.min_wait_measure
        if self.figure == "waiting":
            is_counted &= rows["queued_s"] < self.minutes.stop * 60
            times_s = -rows["queued_s"]
        return np.asarray(
            rows[is_counted][np.argsort(-times_s[is_counted], kind="stable")]
        )


def messages(
    ledger: Ledger, present: Present, selection: Selection, offset: int
) -> Iterator[QueueMessage]:
    """Yield the messages of a selection after the first `offset`. Blocks."""
    for fates, events in ledger.fates(selection.minutes, present, selection.has_any):
        rows = selection.among(fates)
        for fate in rows[offset:]:
            yield _message(fate, events.rows, selection.wait_s(fate, present.until_s))
        offset = max(offset - len(rows), 0)


def _message(fate: Array, events: Array, wait_s: float) -> QueueMessage:
    message = QueueMessage(
        state=_STATES.get(int(fate["state"]), "unknown"),
        count=int(fate["count"]),
        attempts=int(fate["attempts"]),
    )
    if fate["partition"] >= 0:
        message["partition"] = int(fate["partition"])
    if wait_s >= 0:
        message["waitNano"] = round(wait_s * NS_PER_S)
    if fate["send"] >= 0:
        message["send"] = _span(events[[fate["send"]]])
    if fate["last"] >= 0:
        message["delivery"] = _span(events[[fate["last"]]])
    return message


def _span(events: Array) -> MessageSpan:
    """Describe the only row of an array."""
    [span_id] = span_keys(events["trace_high"], events["trace_low"], events["key"])
    [event] = events
    return MessageSpan(
        traceId=f"{event['trace_high']:016x}{event['trace_low']:016x}",
        spanId=f"{span_id:016x}",
        timeUnixNano=str(round(event["start_s"] * NS_PER_S)),
    )
