"""The lifecycle of incidents: the only code that opens, merges, splits and closes them.

Each run of the evaluation assembles the incidents from scratch. A stored `IncidentRecord` gives each a
lasting id, and keeps the transitions from which notifications are sent.
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum, StrEnum, auto
from typing import Final, NamedTuple, final

from zerostate.trace_analysis.incidents.detector.records import Status, track_hash
from zerostate.trace_analysis.incidents.episodes.episode import Episode
from zerostate.trace_analysis.incidents.lifecycle.incident import (
    Incident,
    Severity,
    short_hash,
)
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS, FAILURES
from zerostate.trace_analysis.incidents.shared.decisions import note, rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    CERTAIN_SHARE,
    DAY_S,
    HARM_RATIO,
    MIN_AFFECTED,
    ONSET_S,
    RECURRENCE_S,
)

SETTLE_S: Final = 60
"""How long an incident must be over or undetected, because late spans may extend it."""

UNCONFIRMED_S: Final = DAY_S
"""An outage whose data has stopped is closed only after this time."""

_MIN_WORSE_SHARE: Final = 0.2
"""A share of failed requests below this is not much worse than any other."""

_RELAPSE_MEMORY_S: Final = 3_600

_MAX_TOPICS: Final = 4
_MAX_ALIASES: Final = 100
_MAX_TRANSITIONS: Final = 200
"""Of an incident that keeps recurring, the oldest transitions and aliases are dropped."""


class Kind(StrEnum):
    OPENED = "opened"
    ESCALATED = "escalated"
    WORSENED = "worsened"
    REVISED = "revised"
    CLOSED = "closed"
    MERGED = "merged"
    WITHDRAWN = "withdrawn"


UPDATES: Final = (Kind.ESCALATED, Kind.WORSENED, Kind.REVISED)
"""The transitions of an incident that stays open, most important first."""

_WAITS_S: Final = {
    Kind.OPENED: 15,
    Kind.ESCALATED: 30,
    Kind.WORSENED: 30,
    Kind.REVISED: 120,
    Kind.WITHDRAWN: SETTLE_S,
}
"""How long a transition must be due, because the newest traces are still incomplete."""


class Transition(NamedTuple):
    """An event in the life of an incident, such as its opening, its escalation or its end.

    Attributes:
        sequence: A number that grows with each transition, also after a loss of the records.
        detail: The status at the end, or the id of the incident that it left or joined.
    """

    sequence: int
    kind: Kind
    at_s: float
    detail: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class IncidentRecord:
    """The identity and the history of an incident. Only `last_seen` has text from telemetry.

    Attributes:
        aliases: The other ids that its episodes have suggested, or that were merged into it.
        marks: Hashes of its cause and its tracks, by which a replay's incident is recognised.
        origin: The id of the incident from which it was split.
        reported: Its severity at the last transition.
        reported_failures: Its failed requests at that transition, until failures are relieved.
        topics: Hashes of the causes and reasons that its transitions have announced.
        due: The transition that is due, since `due_s`.
        relieved_s: Since when it has been far less severe than reported, or 0.
        last_seen: Its description, if it is no longer found.
    """

    id: str
    start_s: float
    end_s: float
    aliases: tuple[str, ...] = ()
    marks: tuple[str, ...] = ()
    origin: str = ""
    transitions: tuple[Transition, ...] = ()
    reported: Severity = Severity()  # noqa: RUF009  # immutable
    reported_failures: int = 0
    topics: tuple[str, ...] = ()
    due: Kind | None = None
    due_s: float = 0
    relieved_s: float = 0
    last_seen: Episode | None = None

    @property
    def state(self) -> Kind | None:
        return self.transitions[-1].kind if self.transitions else None

    @property
    def is_open(self) -> bool:
        return self.state in (Kind.OPENED, *UPDATES)

    def last(self, kind: Kind) -> Transition | None:
        return next((e for e in reversed(self.transitions) if e.kind is kind), None)


class _State(Enum):
    """Where an incident stands at the start of a round. It is derived, and not stored."""

    HELD = auto()
    """A hold keeps it from opening."""
    PENDING = auto()
    """It will open, or open again, if it is still found after a short wait."""
    CONFIRMED = auto()
    """That wait has passed."""
    OPEN = auto()
    CLOSED = auto()
    """It was closed, and its fault has not gone on since."""


class _Event(Enum):
    """What a round observes of an incident's fault."""

    ONGOING = auto()
    SETTLING = auto()
    """It has ended or has no data, but too recently to be sure."""
    OVER = auto()


@final
class Round:
    """One update of the stored incidents, from those that the latest evaluation has found.

    `is_current` means that all telemetry has been evaluated. Otherwise no incident is closed.
    """

    def __init__(
        self, records: Mapping[str, IncidentRecord], now_s: float, *, is_current: bool
    ) -> None:
        self._old, self._now_s, self._is_current = records, now_s, is_current
        sequences = (e.transitions[-1].sequence for e in records.values() if e.state)
        self._sequence = max([int(now_s * 1_000), *sequences])
        self.records: Final = dict(records)

    def advance(
        self, incidents: Sequence[Incident], previous: Iterable[Incident]
    ) -> list[Incident]:
        """Update `records`, and return the incidents under their lasting ids."""
        keys = _derived_ids(incidents)
        owners, result = self._owners(incidents, keys), []
        for at, incident in enumerate(incidents):
            record = (
                self.records[owners[at]]
                if at in owners
                else self._new(incident, keys[at])
            )
            seen = _seen(record, incident, keys[at])
            if seen is not record:
                note("incident", id=record.id, episodes=incident)
            self.records[record.id] = self._advanced(seen, incident)
            result.append(incident.named(record.id))
        found, last_seen = {e.id for e in result}, {e.id: e for e in previous}
        for key, record in self.records.items():
            if key not in found and record.state not in (Kind.MERGED, Kind.WITHDRAWN):
                self.records[key] = self._missing(record, last_seen.get(key))
        return result

    def _owners(
        self, incidents: Sequence[Incident], keys: Sequence[str]
    ) -> dict[int, str]:
        """Map the index of each incident to the id of its stored record.

        If several records match one incident, they are merged.
        """
        live = [each for each in self._old.values() if each.state is not Kind.MERGED]
        ids = {alias: each.id for each in live for alias in each.aliases}
        ids |= {each.id: each.id for each in live}
        places: dict[str, int] = {}
        for at, derived in enumerate(keys):
            key = ids.get(derived)
            if not key or _has_id_collision(self._old[key], incidents[at], incidents):
                continue
            if key not in places or key == derived:
                places[key] = at
        owners = {at: key for key, at in places.items()}
        orphans = [e for e in live if e.id not in places and e.state != Kind.WITHDRAWN]
        for orphan in sorted(orphans, key=_seniority):
            if (found := _successor(orphan, incidents)) is None:
                continue
            if found not in owners:
                owners[found] = orphan.id
            elif orphan.is_open or not _starts_later(incidents[found], orphan):
                rivals = orphan, self.records[owners[found]]
                survivor, merged = sorted(rivals, key=_seniority)
                self._merge(merged, survivor)
                owners[found] = survivor.id
        return owners

    def _merge(self, merged: IncidentRecord, survivor: IncidentRecord) -> None:
        self.records[merged.id] = self._transition(merged, Kind.MERGED, survivor.id)
        aliases = (*survivor.aliases, merged.id, *merged.aliases)
        self.records[survivor.id] = replace(survivor, aliases=aliases[-_MAX_ALIASES:])

    def _new(self, incident: Incident, key: str) -> IncidentRecord:
        old = self.records.get(key)
        if old and old.state is Kind.MERGED:
            return replace(old, origin=old.transitions[-1].detail)
        tracks = set(_marks(incident)[1:])
        origins = (
            each.id
            for each in self._old.values()
            if each.is_open and _overlaps(each, incident) and tracks & set(each.marks)
        )
        return IncidentRecord(
            id=_unused(key, self.records), start_s=0, end_s=0, origin=next(origins, "")
        )

    def _advanced(self, record: IncidentRecord, incident: Incident) -> IncidentRecord:
        """Apply the state machine of an incident that this round has found."""
        event = self._event(incident)
        match self._state(record, incident, event), event:
            case _State.HELD, _Event.ONGOING:
                # The time for which a fault goes on under a hold counts towards the wait.
                record = self._awaiting(record, Kind.OPENED)
            case _State.PENDING, _:
                record = self._awaiting(record, Kind.OPENED)
            case _State.CONFIRMED, _Event.ONGOING:
                record = self._updated(self._opened(record, incident), incident)
            case _State.CONFIRMED, _Event.SETTLING:
                record = self._opened(record, incident)
            case _State.CONFIRMED, _Event.OVER:
                record = self._backdated(record, incident)
            case _State.OPEN, _Event.ONGOING:
                record = self._updated(record, incident)
            case _State.OPEN, _Event.OVER if self._is_current:
                record = self._closed(record, incident)
            case _:
                # It stays held, open or closed, and no transition is due.
                record = self._awaiting(record, None)
        return record

    def _event(self, incident: Incident) -> _Event:
        status = incident.status(self._now_s)
        if status is Status.ONGOING:
            return _Event.ONGOING
        if self._now_s - incident.end_s < _settling_s(incident, status):
            return _Event.SETTLING
        return _Event.OVER

    def _state(
        self, record: IncidentRecord, incident: Incident, event: _Event
    ) -> _State:
        if record.is_open:
            return _State.OPEN
        if record.state is Kind.CLOSED and not _has_resumed(record, incident, event):
            return _State.CLOSED
        if incident.hold:
            return _State.HELD
        if record.due is Kind.OPENED and self._has_waited(record):
            return _State.CONFIRMED
        return _State.PENDING

    def _opened(
        self, record: IncidentRecord, incident: Incident, at_s: float = 0
    ) -> IncidentRecord:
        return replace(
            self._transition(record, Kind.OPENED, record.origin, at_s),
            reported=incident.severity,
            reported_failures=incident.requests[1],
            topics=(incident.topic,),
            origin="",
        )

    def _closed(
        self, record: IncidentRecord, incident: Incident, at_s: float = 0
    ) -> IncidentRecord:
        status = incident.status(self._now_s)
        return self._transition(record, Kind.CLOSED, status.value, at_s)

    def _backdated(self, record: IncidentRecord, incident: Incident) -> IncidentRecord:
        """Open and close an incident that is already over, as in an import, at the times of its telemetry.

        One that has earlier transitions opens now. It stays open while the evaluation lags.
        """
        opened_s = self._now_s if record.transitions else incident.episodes[0].alarm_s
        record = self._opened(record, incident, opened_s)
        if not self._is_current:
            return record
        return self._closed(record, incident, incident.end_s)

    def _updated(self, record: IncidentRecord, incident: Incident) -> IncidentRecord:
        now, reported = incident.severity, record.reported
        # The first figures of a fault include the time in which it built up.
        is_young = self._now_s < record.transitions[-1].at_s + SETTLE_S
        if now.is_failing is reported.is_failing and (
            is_young or not any(reported[1:])
        ):
            reported = reported.at_least(now)
        record = self._relieved(replace(record, reported=reported), now)
        reported = record.reported
        kind = (
            None if _has_same_failures(record, incident) else _worsening(reported, now)
        )
        is_new_topic = incident.topic not in record.topics
        if not kind and is_new_topic and len(record.topics) < _MAX_TOPICS:
            kind = Kind.REVISED
        record = self._awaiting(record, kind)
        if not (kind and self._has_waited(record)):
            return record
        return replace(
            self._transition(record, kind),
            reported=reported.at_least(now),
            reported_failures=incident.requests[1],
            topics=tuple(dict.fromkeys([*record.topics, incident.topic])),
        )

    def _relieved(self, record: IncidentRecord, now: Severity) -> IncidentRecord:
        """Lower the recorded severity after a lasting improvement, so that a relapse is notified."""
        if not _worsening(now, record.reported):
            return replace(record, relieved_s=0)
        since_s = record.relieved_s or self._now_s
        # The wait doubles with each recent relapse, so that an intermittent fault does not flap.
        relapses = sum(
            each.kind in (Kind.ESCALATED, Kind.WORSENED)
            and each.at_s > self._now_s - _RELAPSE_MEMORY_S
            for each in record.transitions
        )
        if self._now_s - since_s < SETTLE_S * 2 ** max(0, relapses - 2):
            return replace(record, relieved_s=since_s)
        failures = 0 if record.reported.is_failing else record.reported_failures
        return replace(record, reported=now, reported_failures=failures, relieved_s=0)

    def _missing(
        self, record: IncidentRecord, incident: Incident | None
    ) -> IncidentRecord:
        if incident:
            main = replace(incident.main, start_s=record.start_s, end_s=record.end_s)
            record = replace(record, last_seen=main)
        record = self._awaiting(record, Kind.WITHDRAWN)
        is_due = self._is_current and (not record.is_open or self._has_waited(record))
        return self._transition(record, Kind.WITHDRAWN) if is_due else record

    def _awaiting(self, record: IncidentRecord, kind: Kind | None) -> IncidentRecord:
        if kind is record.due:
            return record
        return replace(record, due=kind, due_s=self._now_s)

    def _has_waited(self, record: IncidentRecord) -> bool:
        return bool(record.due and self._now_s - record.due_s >= _WAITS_S[record.due])

    @rule
    def _transition(
        self, record: IncidentRecord, kind: Kind, detail: str = "", at_s: float = 0
    ) -> IncidentRecord:
        self._sequence += 1
        new = Transition(self._sequence, kind, at_s or self._now_s, detail)
        transitions = (*record.transitions, new)[-_MAX_TRANSITIONS:]
        return replace(record, transitions=transitions, due=None)


def _derived_ids(incidents: Sequence[Incident]) -> list[str]:
    """Return a distinct id for each incident, even if two of one service were detected together."""
    keys: dict[str, None] = {}
    for each in incidents:
        keys[_unused(each.derived_id, keys)] = None
    return list(keys)


def _unused(key: str, used: Container[str]) -> str:
    while key in used:
        key = f"{int(key[:8], 16) + 1:08x}{key[8:]}"
    return key


@rule
def _worsening(reported: Severity, now: Severity) -> Kind | None:
    """Return the transition that is due if an incident is much worse than last reported, or None."""
    is_outage = now.failed_share >= max(CERTAIN_SHARE, 2 * reported.failed_share)
    if now.is_failing and (is_outage or not reported.is_failing):
        return Kind.ESCALATED
    has_more_failures = now.failed_share >= max(
        _MIN_WORSE_SHARE, HARM_RATIO * reported.failed_share
    )
    is_slower = (
        not reported.is_failing and 0 < HARM_RATIO * reported.delay_s <= now.delay_s
    )
    return Kind.WORSENED if has_more_failures or is_slower else None


def _has_same_failures(record: IncidentRecord, incident: Incident) -> bool:
    """Return whether a slowdown was reclassified as failing with hardly any new failures."""
    reported, failed = record.reported_failures, incident.requests[1]
    is_same = 0 < reported <= failed < reported + MIN_AFFECTED
    is_retitled = incident.main.effect in FAILURES and not record.reported.is_failing
    return is_same and is_retitled


def _settling_s(incident: Incident, status: Status) -> float:
    """Return how long after its last abnormal request an incident is closed."""
    if status is Status.NO_DATA and incident.main.effect not in DELAYS:
        return UNCONFIRMED_S
    is_intermittent = status is Status.RECOVERED and len(incident.periods_s) > 1
    return SETTLE_S + is_intermittent * RECURRENCE_S


def _has_resumed(closed: IncidentRecord, incident: Incident, event: _Event) -> bool:
    """Return whether the fault of a closed incident has gone on since it was closed."""
    if event is _Event.ONGOING:
        return True
    margin_s = SETTLE_S if event is _Event.OVER else 0
    return incident.end_s > closed.transitions[-1].at_s + margin_s


def _marks(incident: Incident) -> tuple[str, ...]:
    tracks = sorted({track_hash(each.track) for each in incident.changes})
    return short_hash(incident.main.environment, incident.main.subsystem), *tracks


def _seen(record: IncidentRecord, incident: Incident, key: str) -> IncidentRecord:
    """Update the times, ids and hashes by which a stored record recognises its incident."""
    range_s = incident.start_s, incident.end_s
    is_known = key == record.id or key in record.aliases
    marks = _marks(incident)
    if is_known and (record.start_s, record.end_s, record.marks) == (*range_s, marks):
        return replace(record, last_seen=None) if record.last_seen else record
    return replace(
        record,
        start_s=incident.start_s,
        end_s=incident.end_s,
        aliases=record.aliases if is_known else (*record.aliases, key)[-_MAX_ALIASES:],
        marks=marks,
        last_seen=None,
    )


def _overlaps(record: IncidentRecord, incident: Incident) -> bool:
    return (
        incident.start_s - AFTERMATH_S <= record.end_s
        and record.start_s - AFTERMATH_S <= incident.end_s
    )


def _starts_with(record: IncidentRecord, incident: Incident) -> bool:
    """Return whether an incident matches the subsystem and the start time in a stored record."""
    mark = short_hash(incident.main.environment, incident.main.subsystem)
    return abs(incident.start_s - record.start_s) <= ONSET_S and mark in record.marks


def _starts_later(incident: Incident, record: IncidentRecord) -> bool:
    return incident.start_s > record.start_s + AFTERMATH_S


def _has_id_collision(
    record: IncidentRecord, incident: Incident, incidents: Sequence[Incident]
) -> bool:
    """Return whether an incident's id merely collides with a record that belongs to another one."""
    has_other_start = abs(incident.start_s - record.start_s) > ONSET_S
    return has_other_start and any(_starts_with(record, each) for each in incidents)


def _seniority(record: IncidentRecord) -> tuple[bool, bool, float, str]:
    """Return the sort key that decides which of two merged records survives.

    Open records come first, then those that were announced before, then the oldest.
    """
    return not record.is_open, not record.state, record.start_s, record.id


def _successor(record: IncidentRecord, incidents: Sequence[Incident]) -> int | None:
    """Return the index of the incident that best continues a record whose id no longer matches.

    The same cause and start are preferred, and then the most shared anomalies. Return None
    without a match.
    """

    def candidates() -> Iterator[tuple[bool, int, float, int]]:
        for at, incident in enumerate(incidents):
            # The link to a held incident must not lead to a fault that began later.
            is_later = not record.state and _starts_later(incident, record)
            if is_later or not _overlaps(record, incident):
                continue
            shared = len(set(record.marks).intersection(_marks(incident)))
            # Late spans may show that the supposed cause only suffers from another.
            names = (short_hash(incident.main.environment, e) for e in incident.names)
            if shared or record.marks[0] in names:
                distance_s = abs(incident.start_s - record.start_s)
                yield not _starts_with(record, incident), -shared, distance_s, at

    best = min(candidates(), default=None)
    return best[-1] if best else None
