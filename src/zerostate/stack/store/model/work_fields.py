"""The values of the intrinsics that the model of a request infers."""

from collections.abc import Callable, Mapping
from operator import attrgetter
from typing import Final

from zerostate.stack.traceql.syntax import Intrinsic
from zerostate.trace_analysis.reading.columns.work import Labels, WorkColumns

WORK_LABELS: Final[Mapping[Intrinsic, Callable[[WorkColumns], Labels]]] = {
    Intrinsic.OUTCOME: attrgetter("span_outcomes"),
    Intrinsic.WORK_KIND: attrgetter("kinds"),
    Intrinsic.WORK_NAME: attrgetter("names"),
    Intrinsic.WORK_OUTCOME: attrgetter("outcomes"),
}
