"""The title of an incident: its subject and its symptom, without addresses or statements."""

import re
from typing import Final

from zerostate.trace_analysis.changes.blame import Mechanism
from zerostate.trace_analysis.changes.detector.records import Status
from zerostate.trace_analysis.changes.episodes import Episode
from zerostate.trace_analysis.changes.incidents import Incident
from zerostate.trace_analysis.changes.tracks import FAILURES

MAX_TITLE_CHARS: Final = 80

_SYSTEMS: Final = {"mongodb": "MongoDB", "mysql": "MySQL", "postgresql": "PostgreSQL"}
"""The database systems whose names need more than a capital letter."""

_ADDRESS: Final = re.compile(r"[.:/]")


def title_of(incident: Incident, status: Status) -> str:
    """Return a title of at most `MAX_TITLE_CHARS`. A long subject is truncated."""
    main = incident.main
    predicate = f"{'is' if status is Status.ONGOING else 'was'} {main.state}"
    if main.mechanism is Mechanism.DEPLOYMENT:
        predicate += " after its deployment"
    if incident.requests[1] and main.effect not in FAILURES:
        predicate += ", with failures"
    subject, max_chars = _subject(main), MAX_TITLE_CHARS - len(predicate) - 1
    if len(subject) > max_chars:
        subject = f"{subject[: max_chars - 1]}…"
    return f"{subject} {predicate}"


def _subject(episode: Episode) -> str:
    # The parenthesis names an instance or an operation, which may be an address or a statement.
    subject, _, part = episode.subject.partition(" (")
    caller = episode.chart.series.service
    for name, kind, _ in episode.causes:
        if kind == "service" or name not in subject or not _ADDRESS.search(name):
            continue
        if kind == "dependency":
            subject = subject.replace(name, _dependency(name, caller))
        elif kind == "queue":
            subject = subject.replace(name, re.split("[:/]", name)[-1])
        else:
            subject = f"A {kind} of {caller}"
    return f"Part of {subject}" if part else subject


def _dependency(address: str, caller: str) -> str:
    """Name the kind of a dependency, given its ``system://host`` or ``host:port``."""
    system, is_database, _ = address.partition("://")
    name = _SYSTEMS.get(system, system.capitalize()) if is_database else "A dependency"
    # Without spans, the caller is unknown, and the chart repeats the address.
    return name if caller in ("", address) else f"{name} of {caller}"
