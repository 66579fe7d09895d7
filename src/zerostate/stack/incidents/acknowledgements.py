"""Acknowledgements, by which operators declare that they are handling an open incident."""

from collections.abc import Callable
from typing import Final, final

from zerostate.clock import Clock
from zerostate.stack.incidents.schemas import Acknowledgement
from zerostate.stack.triage.store import Section, TriageEntry, TriageStore
from zerostate.trace_analysis.incidents.detector.records import Status
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.lifecycle.rounds import IncidentRecord, Kind
from zerostate.units import NS_PER_S

OPEN: Final = (Status.ONGOING, Status.NO_DATA)

_SECTION: Final = "acknowledged_incidents"


@final
class Acknowledgements:
    """The stored acknowledgements of incidents, which remain valid if an incident's id changes."""

    def __init__(
        self,
        store: TriageStore,
        clock: Clock,
        resolve: Callable[[str], Incident | None],
        record: Callable[[str], IncidentRecord | None],
        as_of_s: Callable[[], float],
    ) -> None:
        """`resolve` and `record` return the incident to which an id leads, and its lifecycle.

        `as_of_s` returns the time up to which they are known.
        """
        self._record, self._as_of_s = record, as_of_s
        self._store, self._clock, self._resolve = store, clock, resolve

    def active(self) -> dict[str, Acknowledgement]:
        """Return the acknowledgements that still apply, by the current ids of their incidents."""
        return {
            # A deletion erases the name.
            current: {
                "by": entry.text.get("by", "unknown"),
                "timeUnixNano": str(entry.at_ns),
            }
            for key, entry in self._store.entries(_SECTION).items()
            if (current := self._current_id(key, entry))
        }

    async def update(self, incident_id: str, by: str | None) -> None:
        """Acknowledge an incident, or withdraw that if `by` is None. Raises like `TriageStore.update`."""

        def change(entries: Section) -> None:
            for key, entry in list(entries.items()):
                if self._current_id(key, entry) in ("", incident_id):
                    del entries[key]
            if by is not None:
                now_ns = self._clock.wall_ns()
                entries[incident_id] = TriageEntry(
                    "acknowledged", now_ns, text={"by": by}
                )

        await self._store.update(_SECTION, change)

    def _current_id(self, key: str, entry: TriageEntry) -> str:
        """Return the id of an entry's incident, or '' if that has ended, recurred or escalated since."""
        incident = self._resolve(key)
        if incident is None or incident.status(self._as_of_s()) not in OPEN:
            return ""
        escalation = (record := self._record(key)) and record.last(Kind.ESCALATED)
        since_s = max(incident.periods_s[-1][0], escalation.at_s if escalation else 0)
        return "" if since_s > entry.at_ns / NS_PER_S else incident.id
