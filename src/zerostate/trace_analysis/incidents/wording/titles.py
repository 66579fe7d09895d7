"""The title of an incident: its subject and its symptom, without IP addresses, ids or statements."""

import re
from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Status
from zerostate.trace_analysis.incidents.episodes.episode import Episode
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS, Effect, Track
from zerostate.trace_analysis.incidents.search.suspect import Mechanism
from zerostate.trace_analysis.incidents.shared.facts import Fact, fact
from zerostate.trace_analysis.incidents.wording.outcomes import only_rejects

MAX_TITLE_CHARS: Final = 80

_SYSTEMS: Final = {"mongodb": "MongoDB", "mysql": "MySQL", "postgresql": "PostgreSQL"}
"""The database systems whose names need more than a capital letter."""

_ADDRESS: Final = re.compile(r"[.:/]")

_HOST_NAME: Final = re.compile(r"((?:[\w-]+\.)*[A-Za-z][\w-]*)(?::\d+)?")
"""A DNS name, with an optional port."""

_OPAQUE: Final = re.compile(
    r"\d+\.\d+\.\d+\.\d+|::|(?:[0-9a-f]+:){3}|[0-9a-f]{12}|localhost", re.IGNORECASE
)
"""IP addresses, UUIDs and container ids, which tell a reader nothing."""

_CHANGES: Final[dict[str, str]] = {
    Effect.SLOW: "became slower",
    Effect.MORE_CALLS: "made more calls",
    Effect.FAILING: "had failures",
    Effect.REJECTING: "rejected requests",
    Effect.HANGING: "had unfinished requests",
    Effect.LOGGING: "logged errors",
    Effect.SILENT: "went quiet",
    "traffic_loss": "received fewer requests",
}


def change_title(track: Track) -> str:
    """Return the title of an anomaly that is not reported as an incident, because it seems harmless."""
    series = track.series
    subject = fact(
        "resource", name=series.service or series.server, part=series.operation
    )
    return f"{subject} {_CHANGES.get(track.symptom, _CHANGES[track.effect])}"


def title_of(incident: Incident, status: Status) -> str:
    """Return a title of at most `MAX_TITLE_CHARS`. A long subject is truncated."""
    main, is_rejected = incident.main, only_rejects(incident)
    subjects = _subjects(main)
    _, failing_s = incident.failures_around_s
    only_fails = status is Status.ONGOING and failing_s > 0
    is_slow = main.effect in DELAYS and not only_fails
    state = main.state
    if main.is_period and isinstance(state, Fact):
        # The evidence for these comes and goes while a fault stays the same.
        state = state.revised("state", pressures=())
    if only_fails:
        state = "rejecting requests" if is_rejected else "failing"
    elif incident.resumed_s and status is Status.ONGOING:
        state = "working off a backlog"
    predicate = str(
        fact(
            "predicate",
            count=subjects[-1].values.get("count", 1),
            state=state,
            is_rejected=is_rejected,
            is_ongoing=status is Status.ONGOING,
            is_release=main.mechanism is Mechanism.DEPLOYMENT,
            has_failures=incident.requests[1] > 0 and is_slow,
        )
    )
    texts, max_chars = list(map(str, subjects)), MAX_TITLE_CHARS - len(predicate) - 1
    text = next((each for each in texts if len(each) <= max_chars), texts[-1])
    if len(text) > max_chars:
        text = f"{text[: max_chars - 1]}…"
    return f"{text} {predicate}"


def _subjects(episode: Episode) -> list[Fact]:
    """Return the ways to name the subject, the most specific first."""
    subject = episode.subject
    name = str(subject.values.get("name", ""))
    kind = next((each.kind for each in episode.causes if each.name == name), "service")
    generic = _generic_subject(episode, name, kind)
    part = str(subject.values.get("part") or "")
    if _OPAQUE.search(part):
        return [generic]
    if kind == "service":
        return [subject, generic]
    host = _HOST_NAME.fullmatch(name)
    # The operation of a dependency may be a statement.
    if part or not host or kind == "queue" or _OPAQUE.search(name):
        return [generic]
    return [subject.revised(subject.kind, name=host[1]), generic]


def _generic_subject(episode: Episode, name: str, kind: str) -> Fact:
    """Return the subject without its address, and without the name of its affected part."""
    subject, caller = episode.subject, episode.chart.series.service
    if kind == "service" or not _ADDRESS.search(name):
        subject = subject.revised(subject.kind, part=None)
    elif kind == "queue":
        subject = subject.revised(subject.kind, name=re.split("[:/]", name)[-1])
    else:
        count = subject.values.get("count", 1)
        system, is_database, _ = name.partition("://")
        system = _SYSTEMS.get(system, system.capitalize()) if is_database else ""
        # Without spans, the caller is unknown, and the chart repeats the address.
        subject = fact(
            "unnamed",
            kind=kind,
            count=count,
            is_plural=count != 1,
            system=system,
            caller="" if caller == name else caller,
        )
    return (
        fact("part", subject=subject) if episode.subject.values.get("part") else subject
    )
