"""Error groups with their history and their states: open, resolved, ignored or regressed.

The triage store holds only hashes and times. A decision is stored under the id of its
group, with the hashes of some occurrences, by which `migration` follows it to another id.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import Final, NamedTuple, cast, final

from msgspec.structs import replace

from zerostate.errors import InvalidQueryError, StoreError, StoreUnavailableError
from zerostate.stack.derived.consumer import Consumer
from zerostate.stack.derived.late_data import has_late_data
from zerostate.stack.error_groups.groups import Grouping, error_groups
from zerostate.stack.error_groups.history import ErrorHistory
from zerostate.stack.error_groups.migration import adopt_states, inherit_states
from zerostate.stack.error_groups.regressions import is_outdated
from zerostate.stack.error_groups.schemas import (
    EnvironmentHistory,
    ErrorGroup,
    ErrorGroupHistory,
    TriageStatus,
)
from zerostate.stack.error_groups.search import FailureSearch
from zerostate.stack.error_groups.table import Occurrences
from zerostate.stack.selection.window import Window
from zerostate.stack.store import Reader
from zerostate.stack.store.aggregates.span_metrics import minutes_of
from zerostate.stack.triage.store import Section, TriageEntry

STATES: Final = ("open", "resolved", "ignored")
"""The states that can be set. A resolved group becomes ``regressed`` by recurring."""

_DECISIONS: Final = "errors"


_log: Final = logging.getLogger(__name__)


class Appearance(NamedTuple):
    """The first occurrence of a group in an environment, or the first since it was resolved.

    Attributes:
        regressed_ns: When the group regressed in any environment, or 0 if it is new.
    """

    group_id: str
    environment: str
    at_ns: int
    regressed_ns: int = 0


@final
class ErrorTriage:
    """Error groups with their states and their history."""

    def __init__(self, reader: Reader, evaluator: Consumer) -> None:
        self._clock, self._store = evaluator.data.clock, evaluator.data.sources.triage
        self._evaluator = evaluator
        self.search: Final = FailureSearch(reader, evaluator.data.sources.logs)
        self.history: Final = ErrorHistory(reader, self.search, evaluator)

    def decisions(self) -> Mapping[str, TriageEntry]:
        return self._store.entries(_DECISIONS)

    async def groups(self, window: Window, *, waits: bool = True) -> Grouping:
        """Return the groups with their `status` and `history`, and store their regressions.

        Without `waits`, they are those of the last round.
        """
        is_complete = await self.history.is_ready(waits=waits)
        minutes = minutes_of(window.requested_start_ns, window.end_ns)
        is_stale = (
            is_complete and not waits and await has_late_data(self.history, minutes)
        )
        # On a busy stack, a search of the range would only delay the rounds further.
        is_stale |= not (is_complete or waits) and self.history.data.is_busy()
        failures = await self.history.failures(window, is_ready=is_complete or is_stale)
        rates = self._evaluator.data.sources.rates
        grouping = await asyncio.to_thread(
            lambda: error_groups(failures.weighted(rates), window)
        )
        if is_stale:
            grouping.body["complete"] = False
            grouping.body["lagging"] = True
        if not grouping.hashes:
            return grouping
        decisions = await self._migrated_decisions(grouping, is_final=is_complete)
        try:
            totals = await asyncio.to_thread(self.history.table.totals, grouping.hashes)
            doubtful = await asyncio.to_thread(self.history.table.after_gaps, totals)
            former = await asyncio.to_thread(self.history.table.former_ids)
        except StoreError:  # The history's own task reports the failure.
            totals, doubtful, former, is_complete = {}, set(), {}, False
        resolved = _times_ns(decisions, "resolved", totals)
        regressed = await self._regressions(resolved, waits=waits)
        _mark_regressed(decisions, resolved, regressed)
        if regressed and not self._store.is_read_only:
            try:
                await self._store.update(
                    _DECISIONS, lambda each: _mark_regressed(each, resolved, regressed)
                )
            except StoreUnavailableError as error:
                _log.warning("%s", error)  # the next request tries again
        groups = [
            _with_history(
                _with_status(group, decisions.get(group["id"])),
                _history(
                    totals.get(group["id"], ()),
                    is_complete=is_complete and group["id"] not in doubtful,
                ),
                window.environment,
            )
            for group in grouping.body["groups"]
        ]
        for group in groups:
            if group["id"] in former:
                group["formerIds"] = former[group["id"]]
        return grouping._replace(body=grouping.body | {"groups": groups})

    async def _migrated_decisions(
        self, grouping: Grouping, *, is_final: bool
    ) -> Section:
        """Return the decisions by current id, and store them if they are final."""
        with suppress(StoreError):  # the next request tries again
            if is_final and not self._store.is_read_only:
                await self._inherit_states()
                await self._adopt_states(grouping)
        decisions = dict(self.decisions())
        with suppress(StoreError):
            inherit_states(decisions, await asyncio.to_thread(self.history.table.heirs))
        adopt_states(decisions, grouping.hashes)
        return decisions

    async def _inherit_states(self) -> None:
        """Copy the states of former groups to their successors."""
        heirs = await asyncio.to_thread(self.history.table.heirs)
        if heirs and not self._store.is_read_only:
            await self._store.update(_DECISIONS, partial(inherit_states, heirs=heirs))
            await asyncio.to_thread(self.history.table.mark_inherited, heirs)

    async def _adopt_states(self, grouping: Grouping) -> None:
        def change(entries: Section) -> None:
            adopt_states(entries, grouping.hashes)

        if moved := adopt_states(dict(self.decisions()), grouping.hashes):
            table = self.history.table
            await asyncio.to_thread(table.add_successors, moved, inherits_state=False)
            await self._store.update(_DECISIONS, change)

    async def history_of(
        self, group_id: str, *, waits: bool = True
    ) -> ErrorGroupHistory:
        """Return the history of a group. It has no environments if it has expired."""
        is_complete = await self.history.is_ready(waits=waits)
        former = await asyncio.to_thread(self.history.table.former_ids)
        ids = [group_id, *(key for key, own in former.items() if group_id in own)]
        totals = await asyncio.to_thread(self.history.table.totals, ids)
        # A link to a former id must lead to the latest occurrence.
        own = max(
            totals.values(), key=lambda rows: max(e.last_ns for e in rows), default=[]
        )
        if await asyncio.to_thread(self.history.table.after_gaps, totals):
            is_complete = False
        return _history(own, is_complete=is_complete)

    async def environments(self, group_id: str) -> list[EnvironmentHistory]:
        """Like `history_of`, but without waiting for new data."""
        totals = await asyncio.to_thread(self.history.table.totals, [group_id])
        return _history(totals.get(group_id, ()), is_complete=False)["environments"]

    async def appearances(self, since_ns: int) -> list[Appearance]:
        """Return the appearances since a time, oldest first. `history` must have caught up.

        Raises:
            StoreError: The history cannot be read, or a regression cannot be stored.
        """
        await self._inherit_states()
        resolved = _times_ns(self.decisions(), "resolved", self.decisions())
        if regressed := await self._regressions(resolved):
            await self._store.update(
                _DECISIONS, lambda each: _mark_regressed(each, resolved, regressed)
            )
        times_ns = _times_ns(self.decisions(), "regressed", self.decisions())
        returned = await self._recurrences({k: at - 1 for k, at in times_ns.items()})
        new = await asyncio.to_thread(self.history.table.new_since, since_ns)
        found = {
            key: Appearance(*key, at_ns)
            for key, at_ns in new.items()
            if key[0] not in self.decisions()
        }
        for key, own in returned.items():
            for each in sorted(own, key=attrgetter("first_ns")):
                at_ns = max(each.first_ns, times_ns[key])
                appearance = Appearance(key, each.environment, at_ns, times_ns[key])
                found.setdefault((key, each.environment), appearance)
        recent = (each for each in found.values() if each.at_ns >= since_ns)
        return sorted(recent, key=attrgetter("at_ns", "group_id"))

    async def _regressions(
        self, resolved_ns: Mapping[str, int], *, waits: bool = False
    ) -> dict[str, int]:
        """Return the first known time at which each group recurred after it was resolved."""
        return {
            key: min(
                each.first_ns if each.first_ns > resolved_ns[key] else each.last_ns
                for each in own
            )
            for key, own in (await self._recurrences(resolved_ns, waits=waits)).items()
            if own
        }

    async def _recurrences(
        self, times_ns: Mapping[str, int], *, waits: bool = False
    ) -> dict[str, list[Occurrences]]:
        """Return the occurrences after a time, without those of outdated instances."""
        table, presence = self.history.table, self._evaluator.data.presence
        found = await asyncio.to_thread(table.after, times_ns) if times_ns else {}
        if not any(each.version for own in found.values() for each in own):
            return found
        # The evaluator knows which versions are running.
        if not await self._evaluator.is_ready(waits=waits):
            return {}

        def earliest() -> dict[str, list[Occurrences]]:
            totals, kept = (
                table.totals(found),
                defaultdict[str, list[Occurrences]](list),
            )
            for key, own in found.items():
                for each in sorted(own, key=attrgetter("first_ns")):
                    is_later = any(
                        other.environment == each.environment for other in kept[key]
                    )
                    if not is_later and not is_outdated(
                        each, totals[key], times_ns[key], presence
                    ):
                        kept[key].append(each)
            return kept

        return await asyncio.to_thread(earliest)

    async def decide(
        self, window: Window, prefix: str, state: str, audit: Callable[[str], None]
    ) -> str:
        """Set the state of the group whose id starts with `prefix`, and return its id.

        `audit` receives the id before the change. A group without a state must have
        occurred in `window`.

        Raises:
            InvalidQueryError: No single group matches, or the store rejects the change.
            StoreUnavailableError: The write failed.
        """
        grouping = await self.groups(window)
        groups = {group["id"]: group for group in grouping.body["groups"]}
        key = find_group(grouping.body["groups"], prefix, self.decisions())
        # A migration that finished later would otherwise replace the decision.
        await self._migrated_decisions(grouping, is_final=True)
        # The clock of the service may be ahead.
        last_ns = int(groups[key]["lastSeenUnixNano"]) if key in groups else 0
        at_ns = max(self._clock.wall_ns(), last_ns)

        def change(entries: Section) -> None:
            audit(key)
            earlier = entries.pop(key, None)
            hashes = grouping.hashes.get(key, earlier.hashes if earlier else ())
            if state != "open":
                entries[key] = TriageEntry(state, at_ns, hashes=hashes)

        await self._store.update(_DECISIONS, change)
        return key


def find_group(
    groups: Sequence[ErrorGroup], prefix: str, other_ids: Iterable[str] = ()
) -> str:
    """Return the only group whose id or former id has a prefix, or raise `InvalidQueryError`."""
    ids = {key: key for key in other_ids}
    ids |= {key: g["id"] for g in reversed(groups) for key in g.get("formerIds", ())}
    ids |= {group["id"]: group["id"] for group in groups}
    matches = sorted(
        {ids[key] for key in ids if prefix and key.startswith(prefix.lower())}
    )
    if len(matches) == 1:
        return matches[0]
    raise InvalidQueryError(
        f"the error group id {prefix!r} is ambiguous: {', '.join(matches[:5])}"
        if matches
        else f"no error group {prefix[:40]!r} in this time range; check the id, or "
        "widen the range"
    )


def _times_ns(
    decisions: Mapping[str, TriageEntry], state: str, ids: Iterable[str]
) -> dict[str, int]:
    """Return the time since which each of some groups has been in a state."""
    return {
        key: entry.at_ns
        for key in ids
        if (entry := decisions.get(key)) and entry.state == state
    }


def _mark_regressed(
    decisions: Section, resolved_ns: Mapping[str, int], regressed_ns: Mapping[str, int]
) -> None:
    for key, at_ns in _times_ns(decisions, "resolved", regressed_ns).items():
        # An operator may have decided again in the meantime.
        if at_ns == resolved_ns[key]:
            decisions[key] = replace(
                decisions[key], state="regressed", at_ns=regressed_ns[key]
            )


def _history(totals: Sequence[Occurrences], *, is_complete: bool) -> ErrorGroupHistory:
    environments: list[EnvironmentHistory] = []
    for name in sorted({each.environment for each in totals}):
        own = [each for each in totals if each.environment == name]
        first = min(own, key=attrgetter("first_ns"))
        last = max(own, key=attrgetter("last_ns"))
        environments.append(
            {
                "environment": name,
                "firstSeenUnixNano": str(first.first_ns),
                # A version that is only the first so far would suggest a wrong rollback.
                "firstVersion": first.version if is_complete else "",
                "lastSeenUnixNano": str(last.last_ns),
                "lastVersion": last.version,
            }
        )
    return {"environments": environments, "complete": is_complete}


def _with_history(
    group: ErrorGroup, history: ErrorGroupHistory, environment: str
) -> ErrorGroup:
    """Extend the first and the last occurrence of a group beyond the time range."""
    own = [
        group,
        *(e for e in history["environments"] if environment in ("", e["environment"])),
    ]
    first = min(own, key=lambda each: int(each["firstSeenUnixNano"]))
    return group | {
        "firstInRangeUnixNano": group["firstSeenUnixNano"],
        "lastInRangeUnixNano": group["lastSeenUnixNano"],
        "firstSeenUnixNano": first["firstSeenUnixNano"],
        "lastSeenUnixNano": max((each["lastSeenUnixNano"] for each in own), key=int),
        "firstVersion": first["firstVersion"] if history["complete"] else "",
        "history": history,
    }


def _with_status(group: ErrorGroup, entry: TriageEntry | None) -> ErrorGroup:
    if entry is None:
        return group | {"status": "open"}
    status = cast("TriageStatus", entry.state)
    return group | {"status": status, "statusSinceUnixNano": str(entry.at_ns)}
