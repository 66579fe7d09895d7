"""The dependency whose address is in an error. Many drivers record no span for a connection."""

import re
from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from zerostate.trace_analysis.incidents.decisions import rule
from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.reasons.case import Case
from zerostate.trace_analysis.incidents.saturation import host_of
from zerostate.trace_analysis.incidents.wording.facts import fact

_WORD: Final = re.compile(r"\w+(?:[.-]\w+)*")


@rule
def named_dependency(case: Case, error: Reason) -> Iterator[Reason]:
    """Yield the only dependency that the exception or the log record of failures names."""
    own = case.main.series
    is_unknown = case.blame.server == own.service or (
        own.signal is Signal.CONNECTION and "://" not in own.server
    )
    if case.blame.mechanism or not (case.is_failure and is_unknown):
        return
    words = set(_WORD.findall(error.value("error") or error.value("message")))
    named = defaultdict(set)
    for series in case.timeline.series:
        if series.service == own.service and series.signal is Signal.CALL:
            port = series.server.rpartition(":")[2]
            if port.isdigit() and {host_of(series.server), port} <= words:
                named[series.server].add(series.subsystem)
    if len(named) == 1:
        [(server, subsystems)] = named.items()
        name = min(subsystems) if len(subsystems) == 1 else server
        claim = fact("dependency", name=name)
        yield error._replace(kind="dependency", claim=claim, is_stated=True, cause=name)
