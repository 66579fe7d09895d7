"""The known callees whose addresses the error logs of a service quote."""

import re
from collections.abc import Sequence
from dataclasses import replace

from zerostate.trace_analysis.incidents.detector.records import History
from zerostate.trace_analysis.incidents.episodes.episode import Episode
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.shared.facts import Fact
from zerostate.trace_analysis.incidents.shared.thresholds import (
    BASELINE_S,
    NEARLY_ALL_SHARE,
    RESOLUTIONS_S,
)


def with_named_callees(
    episode: Episode, texts: Sequence[str], history: History
) -> Episode:
    """Add the callees of any service whose host and port nearly all `texts` contain. Blocks.

    Templates have no addresses, and records may expire before their incident, so the names
    are stored. They come from spans, and quote nothing of the records.
    """
    if not (texts and isinstance(episode.circumstance, Fact)):
        return episode
    records = list(map(_words, texts))
    start_s = episode.start_s
    before = history.summary(RESOLUTIONS_S[1], start_s - BASELINE_S, start_s)
    addresses = {
        (each.server, each.address or each.server)
        for each in before.series
        if each.environment == episode.environment
        and each.signal in (Signal.CALL, Signal.CONNECTION, Signal.TRANSIT)
    }
    names = {name for name, address in addresses if _is_quoted(address, records)}
    circumstance = episode.circumstance.revised("detail", callees=tuple(sorted(names)))
    return replace(episode, circumstance=circumstance) if names else episode


def named_callees(episode: Episode) -> tuple[str, ...]:
    """Return the names that `with_named_callees` has added."""
    circumstance = episode.circumstance
    names = circumstance.values.get("callees") if isinstance(circumstance, Fact) else ()
    return tuple(map(str, names)) if isinstance(names, tuple) else ()


def _is_quoted(address: str, records: Sequence[set[str]]) -> bool:
    # Drivers write ``db:5432``, ``"db", port 5432`` or ``('db', 5432)``.
    parts = _words(address.rpartition("://")[2])
    hits = sum(parts <= each for each in records)
    return bool(parts) and hits >= NEARLY_ALL_SHARE * len(records)


def _words(text: str) -> set[str]:
    return set(re.findall(r"\w+(?:[.-]\w+)*", text.lower()))
