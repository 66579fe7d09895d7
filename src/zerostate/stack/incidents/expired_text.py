"""The removal of text from incidents whose telemetry has expired, which no deletion can search."""

import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Final, final

from zerostate.stack.incidents.summariser import Summariser
from zerostate.trace_analysis.incidents.detector.records import (
    Change,
    Status,
    track_hash,
)
from zerostate.trace_analysis.incidents.episodes.charts import Chart
from zerostate.trace_analysis.incidents.episodes.episode import Cause, Episode, Example
from zerostate.trace_analysis.incidents.episodes.mechanisms import STATES
from zerostate.trace_analysis.incidents.lifecycle.incident import short_hash
from zerostate.trace_analysis.incidents.measure.charges import Series
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track
from zerostate.trace_analysis.incidents.shared.facts import fact

_KEPT_FIELDS: Final = (
    *("environment", "subsystem", "start_s", "end_s", "alarm_s", "known_s", "effect"),
    *("mechanism", "time_s", "requests", "failed_requests", "abnormal", "is_estimate"),
    *("failing_s", "failed_share", "delay_s", "hold_rule"),
)
"""The fields of an episode that remain. A new field is reset unless it is listed here."""

_NOTICE: Final = "the details were deleted"
_PLACEHOLDER: Final = re.compile(r"\[deleted [0-9a-f]{8}\]")


@final
class TextEraser:
    """An idempotent eraser of the text that stored changes and episodes quote from expired telemetry.

    Times and figures remain, and so do the names of environments, services and other causes,
    on which the id of an incident depends.
    """

    def __init__(
        self,
        changes: Collection[Change],
        summariser: Summariser,
        other_telemetry_s: Mapping[str, float],
    ) -> None:
        self._other_telemetry_s = other_telemetry_s
        self._span_minutes = summariser.counts
        minutes = list(summariser.archive.minutes.items())
        self._log_minutes = {number for number, each in minutes if each.logs}
        # Detection needs these names to follow a long outage, and a deletion can find them.
        self._current_operations = {
            series.operation
            for each in changes
            if self._is_stored(each.track.effect, each.start_s)
            or self._is_stored(each.track.effect, each.progress.seen_s)
            for series in (each.track.series, *dict(each.limits), *each.traced_calls)
        }
        self._hashes = {
            track_hash(each.track): track_hash(self._track(each.track))
            for each in changes
        }

    def key(self, key: str) -> str:
        """Return the key that a change has once the name of its operation has been erased."""
        track, _, rest = key.partition("-")
        return f"{self._hashes.get(track, track)}-{rest}"

    def change(self, change: Change) -> Change:
        track = self._track(change.track)
        if track != change.track and track.effect is Effect.SILENT and change.is_open:
            # Without its name, the return of the operation could never end the silence.
            end_s = self._other_telemetry_s.get(change.key, change.progress.end_s)
            closed = change.progress._replace(status=Status.ADOPTED, end_s=end_s)
            change = replace(change, checkpoints=(closed,))
        limits = tuple((self._series(series), level) for series, level in change.limits)
        calls = tuple(map(self._series, change.traced_calls))
        return replace(change, track=track, limits=limits, traced_calls=calls)

    def chart(self, chart: Chart) -> Chart:
        return chart._replace(series=self._series(chart.series))

    def episode(self, episode: Episode) -> Episode:
        keys = list(map(self.key, episode.changes))
        counted = tuple(map(self.key, episode.counted_changes))
        if self._is_stored(episode.effect, episode.start_s):
            return replace(episode, changes=keys, counted_changes=counted)
        cause = episode.causes[0].name
        detail = _placeholder(str(episode.subject).removeprefix(cause).strip())
        return Episode(
            **{name: getattr(episode, name) for name in _KEPT_FIELDS},
            changes=keys,
            counted_changes=counted,
            track=self._track(episode.track),
            subject=fact("resource", name=f"{cause} {detail}" if detail else cause),
            state=STATES[episode.effect],
            circumstance=f": {_NOTICE}",
            evidence=_NOTICE,
            error=_placeholder(episode.error),
            causes=[Cause(each.name, each.kind, _NOTICE) for each in episode.causes],
            path=[(name, self._operation(step)) for name, step in episode.path],
            operations=tuple(
                each._replace(
                    operation=self._operation(each.operation),
                    proxy_operation=each.proxy_operation
                    and self._operation(each.proxy_operation),
                    traces=(),
                    failed_traces=(),
                )
                for each in episode.operations
            ),
            example=Example("", ""),
            chart=self.chart(episode.chart),
        )

    def _is_stored(self, effect: Effect, at_s: float) -> bool:
        minutes = self._log_minutes if effect is Effect.LOGGING else self._span_minutes
        return any(int(at_s // 60) + offset in minutes for offset in (-1, 0, 1))

    def _track(self, track: Track) -> Track:
        return track._replace(series=self._series(track.series))

    def _series(self, series: Series) -> Series:
        return series._replace(operation=self._operation(series.operation))

    def _operation(self, name: str) -> str:
        return name if name in self._current_operations else _placeholder(name)


def _placeholder(text: str) -> str:
    """Replace text with a short hash, so that different faults do not merge."""
    if not text or _PLACEHOLDER.fullmatch(text):
        return text
    return f"[deleted {short_hash('', text)}]"
