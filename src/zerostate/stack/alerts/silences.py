"""Silences, which hold back the notifications with certain labels until they expire.

They match by hashes, so they keep working after a deletion has erased their text.
"""

import secrets
from collections.abc import Callable, Mapping
from typing import Final, final

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError
from zerostate.stack.alerts.destinations import environment_of
from zerostate.stack.alerts.label_hashes import (
    label_aliases,
    label_hash,
    silence_hashes,
)
from zerostate.stack.alerts.notifications import format_time
from zerostate.stack.alerts.rules import RulesFile
from zerostate.stack.alerts.silence_hints import mismatch_hint
from zerostate.stack.triage.store import Section, TriageEntry, TriageStore
from zerostate.trace_analysis.labels.service_directory import ServiceDirectory
from zerostate.units import NS_PER_S

MAX_DELAY_NS: Final = 365 * 86_400 * NS_PER_S
"""Maximum time until a silence starts. A later start is probably a mistyped year."""

_SECTION: Final = "silences"
_SERVICE_LABELS: Final = ("service", "cause")


@final
class Silences:
    def __init__(
        self,
        store: TriageStore,
        clock: Clock,
        services: Callable[[], ServiceDirectory] = ServiceDirectory,
    ) -> None:
        self._services = services
        self._store = store
        self._clock = clock

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether `labels` include all labels of an active silence."""
        if not (active := self.active()):
            return False
        pairs = [
            (alias, text)
            for name, text in labels.items()
            for alias in label_aliases(name)
        ]
        environment = environment_of(labels)
        now_s = self._clock.wall_ns() / NS_PER_S
        pairs += [
            (name, spelling)
            for name, text in pairs
            if name in _SERVICE_LABELS
            for spelling in self._services().spellings(text, environment, now_s)
        ]
        hashes = silence_hashes(pairs)
        return any(hashes.issuperset(entry.hashes) for entry in active.values())

    def hint(self, labels: Mapping[str, str], rules: RulesFile) -> str:
        """Return why a silence with `labels` matches nothing, or an empty string."""
        return mismatch_hint(labels, [e for _, e in rules.rules()], self._services())

    def active(self) -> Section:
        now_ns = self._clock.wall_ns()
        # One that started immediately stays active even if the clock is set back.
        return {
            key: each
            for key, each in self.unexpired().items()
            if each.state != "pending" or each.at_ns <= now_ns
        }

    def unexpired(self) -> Section:
        """Return the active silences and those that start later."""
        now_ns, entries = self._clock.wall_ns(), self._store.entries(_SECTION)
        return {key: each for key, each in entries.items() if each.until_ns > now_ns}

    async def add(
        self,
        labels: Mapping[str, str],
        duration_ns: int,
        text: dict[str, str],
        audit: Callable[[str, TriageEntry], None],
        start_ns: int | None = None,
    ) -> tuple[str, TriageEntry]:
        """Store a silence with a `text` for display. Raises like `TriageStore.update`.

        `duration_ns` counts from `start_ns`, even if that has passed, or else from now.

        Raises:
            InvalidQueryError: It has ended already, or starts after `MAX_DELAY_NS`.
        """
        key, now_ns = secrets.token_hex(4), self._clock.wall_ns()
        hashes = tuple(map(label_hash, labels.items()))
        start_ns = now_ns if start_ns is None else start_ns
        if (until_ns := start_ns + duration_ns) <= now_ns:
            raise InvalidQueryError(
                f"the silence would have ended at {format_time(until_ns)}, which is in "
                "the past; choose a later start or a longer duration"
            )
        if start_ns > now_ns + MAX_DELAY_NS:
            raise InvalidQueryError(
                f"the silence must start by {format_time(now_ns + MAX_DELAY_NS)}; "
                "choose an earlier start"
            )
        state = "pending" if start_ns > now_ns else "active"
        entry = TriageEntry(state, max(start_ns, now_ns), until_ns, hashes, text)

        def change(entries: Section) -> None:
            audit(key, entry)
            for expired in entries.keys() - self.unexpired():
                del entries[expired]
            entries[key] = entry

        await self._store.update(_SECTION, change)
        return key, entry

    async def expire(self, key: str, audit: Callable[[], None]) -> None:
        """End or cancel a silence. Raises like `TriageStore.update`, also for an unknown one."""

        def change(entries: Section) -> None:
            if entries.pop(key, None) is None:
                raise InvalidQueryError(
                    f"no silence {key[:40]!r}; it may have expired already"
                )
            audit()

        await self._store.update(_SECTION, change)
