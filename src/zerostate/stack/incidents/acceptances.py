"""The decisions by which operators make the present behaviour of an incident normal."""

from collections import defaultdict
from typing import Final

from zerostate.stack.incidents.tracker import Results
from zerostate.stack.triage.store import Section, TriageEntry, TriageStore
from zerostate.trace_analysis.incidents.detector.records import track_hash
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.shared.thresholds import ONSET_S
from zerostate.trace_analysis.reading.service_names import denotes
from zerostate.units import NS_PER_S

_SECTION: Final = "accepted_incidents"


async def accept(
    store: TriageStore, incident: Incident, results: Results, now_ns: int
) -> None:
    """Accept an open incident. Raises like `TriageStore.update`."""
    names = {each.service for each in incident.operations} | {incident.main.subsystem}
    # Its callers' requests would otherwise become an incident of their own.
    secondary = [
        each
        for each in results.changes
        if each.is_secondary and each.is_open
        if each.start_s >= incident.start_s - 2 * ONSET_S
        and each.track.series.environment == incident.main.environment
        and any(denotes(name, each.track.series.server) for name in names)
    ]
    hashes = {track_hash(each.track) for each in (*incident.changes, *secondary)}

    def add(entries: Section) -> None:
        known = {key for e in results.records.values() for key in (e.id, *e.aliases)}
        for key in entries.keys() - known:
            del entries[key]
        entries[incident.id] = TriageEntry(
            "accepted", now_ns, hashes=tuple(sorted(hashes))
        )

    await store.update(_SECTION, add)


def accepted_times_s(store: TriageStore) -> dict[str, list[float]]:
    """Return the times at which operators accepted incidents as normal, by the hash of each track."""
    accepted = defaultdict(list)
    for entry in store.entries(_SECTION).values():
        for name in entry.hashes:
            accepted[name].append(entry.at_ns / NS_PER_S)
    return accepted
