"""The dependency that an error names, or whose driver raised it. Many drivers record no span for a connection."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Final

from zerostate.trace_analysis.error_groups.stack_traces import parse_stack_trace
from zerostate.trace_analysis.incidents.decisions import rule
from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.reasons.case import Case
from zerostate.trace_analysis.incidents.reasons.exceptions import nearest_exception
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
    subsystems = defaultdict(set)
    for series in case.timeline.series:
        if series.service == own.service and series.signal is Signal.CALL:
            subsystems[series.server].add(series.subsystem)
    kind, named = (
        "dependency",
        [each for each in subsystems if _has_address(words, each)],
    )
    if not named:
        kind, raiser = "driver", _raiser(case)
        named = [each for each in subsystems if _is_driver(raiser, each)]
    if len(named) == 1:
        [server] = named
        name = min(subsystems[server]) if len(subsystems[server]) == 1 else server
        claim = fact(kind, name=name)
        # An address is part of the error, which the summary quotes.
        yield error._replace(
            kind="dependency", claim=claim, is_stated=kind != "driver", cause=name
        )


def _has_address(words: set[str], server: str) -> bool:
    port = server.rpartition(":")[2]
    return port.isdigit() and {host_of(server), port} <= words


def _raiser(case: Case) -> str:
    """Return the innermost frame that most of the failures have, or an empty string."""
    rows, frames = case.sample.affected, Counter[str]()
    for key, spans in zip(rows["span"].tolist(), case.spans_of(rows), strict=True):
        fields = nearest_exception(spans, key)
        chain = parse_stack_trace(fields[2]) if fields else []
        innermost = next((each.frames[0] for each in chain if each.frames), None)
        if spans:
            frames[f"{innermost.path} {innermost.function}" if innermost else ""] += 1
    return next((e for e, count in frames.items() if 2 * count > frames.total()), "")


def _is_driver(frame: str, server: str) -> bool:
    """Return whether a frame is in an installed package that is named after a database system."""
    system, is_database, _ = server.partition("://")
    package = (
        rf"(?:node_modules/@?|-packages/|/gems/|\b(?:org|com)\.)\w*{re.escape(system)}"
    )
    return bool(
        is_database and re.search(package, frame.replace("\\", "/"), re.IGNORECASE)
    )
