"""The holds for detected anomalies whose spans turned out to show no incident."""

from collections.abc import Iterable, Mapping
from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Change, Hold
from zerostate.trace_analysis.incidents.episodes.episode import Episode
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import define
from zerostate.trace_analysis.incidents.shared.thresholds import EXPLAINED_S

_REASONS: Final = {
    "minor": define(
        "held_as_minor",
        "Its spans show only scattered minor delays, or delays that nobody notices. It is"
        " examined again while it lasts.",
    ),
    "warm_up": define(
        "held_as_warm_up",
        "Only new processes were slow, mildly, and less so as they aged. It becomes an"
        " incident if that does not end.",
    ),
    "no_impact": define(
        "held_without_impact",
        "Its spans show only expected outcomes, requests that were never faster, or mild"
        " delays of background work. It is examined again while it lasts.",
    ),
}
"""The results of `hold_rule_of`. The last is for changes without any symptom."""


@rule
def harmless_changes(
    changes: Mapping[str, Change],
    incidents: Iterable[Incident],
    episodes: Iterable[Episode],
) -> list[tuple[Change, Hold]]:
    """Return a hold for each change whose spans were examined and did not justify an incident."""
    reported = {key for each in incidents for key in each.reported_changes}
    rules = {
        key: each.hold_rule
        for each in episodes
        if each.hold_rule
        for key in (*each.changes, *each.counted_changes)
    }
    found = []
    for key, change in changes.items():
        if key not in reported:
            name = rules.get(key, "no_impact")
            until_s = change.progress.last_s + EXPLAINED_S
            found.append((change, Hold(name, _REASONS[name](), until_s)))
    return found
