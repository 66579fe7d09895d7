"""The steps from changes to results: holds, explanations, and the lifecycle of incidents."""

import asyncio
import math
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import final

from zerostate.stack.derived.database import Database
from zerostate.stack.derived.sources import Sources
from zerostate.stack.incidents.expired_text import TextEraser
from zerostate.stack.incidents.explanations import StoredExplanations
from zerostate.stack.incidents.stored_holds import StoredHolds
from zerostate.stack.incidents.summariser import Summariser
from zerostate.trace_analysis.incidents.detector.records import Change, Hold
from zerostate.trace_analysis.incidents.episodes.charts import Chart
from zerostate.trace_analysis.incidents.lifecycle import stalls
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.lifecycle.rounds import (
    IncidentRecord,
    Kind,
    Round,
)
from zerostate.trace_analysis.incidents.shared.isolation import Problems


@dataclass(frozen=True, slots=True, kw_only=True)
class Results:
    """The outcome of a round.

    Attributes:
        incidents: The incidents by start.
        records: Their lifecycles by id, and those of merged and withdrawn incidents.
        holds: The changes that are no incident, with the reason.
        accounted: The keys of the changes that belong to an incident or have a hold.
        early_spans: The spans that are dated in the future.
        problems: The parts of the evaluation that have recently failed.
        as_of_s: When the round began. Later spans may not have been read.
    """

    incidents: Sequence[tuple[Incident, Chart]] = ()
    records: Mapping[str, IncidentRecord] = field(default_factory=dict)
    holds: Sequence[tuple[Change, Hold]] = ()
    changes: Collection[Change] = ()
    accounted: Collection[str] = ()
    early_spans: int = 0
    problems: Sequence[str] = ()
    as_of_s: float = math.inf


@final
class IncidentTracker:
    """The stages after detection, with their stored state: holds, diagnoses and incident lifecycles."""

    def __init__(
        self,
        database: Database,
        sources: Sources,
        summariser: Summariser,
        problems: Problems,
    ) -> None:
        """Load the stored state. Blocks."""
        self._database, self._summariser = database, summariser
        self._problems = problems
        self.holds = StoredHolds(database, sources, summariser, problems)
        self.explanations = StoredExplanations(database, sources, summariser, problems)
        self.results = Results(records=database.records("incidents", IncidentRecord))
        self.is_explained = False
        """Whether the explanations can change only with the changes or their holds."""

    def save_all(self) -> None:
        """Write the state to a new database. Blocks."""
        self.holds.save_all()
        self.explanations.save_all()
        self._database.update_records("incidents", {}, dict(self.results.records))

    def erase_text(self, eraser: TextEraser) -> None:
        """Remove the text of expired telemetry from the stored state. Blocks."""
        self.holds.erase_text(eraser)
        self.explanations.erase_text(eraser)
        self.forget_withdrawn()

    def forget_withdrawn(self) -> None:
        """Drop the descriptions of withdrawn incidents, which no deletion can search. Blocks."""
        records = self.results.records
        self._save({k: replace(each, last_seen=None) for k, each in records.items()})
        # An incident that the deletion removes must not leave a description either.
        self.results, self.is_explained = replace(self.results, incidents=()), False

    def expire(self, oldest_s: float, keys: Collection[str]) -> bool:
        """Drop the records of expired incidents, given the expired changes. Blocks.

        Return whether there were any.
        """
        records = self.results.records
        expired = {
            each.id
            for each, _ in self.results.incidents
            if each.changes and all(change.key in keys for change in each.changes)
        }
        expired.update(
            key
            for key, each in records.items()
            if each.end_s < oldest_s and each.state in (Kind.MERGED, Kind.WITHDRAWN)
        )
        self._save({key: each for key, each in records.items() if key not in expired})
        return bool(expired)

    async def update(
        self, changes: Sequence[Change], now_s: float, *, has_changed: bool
    ) -> None:
        """Update `results`. `has_changed` means that changes or summaries differ since the last call."""
        previous = [incident for incident, _ in self.results.incidents]
        has_changed |= await self.holds.update(changes, now_s, has_changed=has_changed)
        results = self.results
        if has_changed or not self.is_explained:
            results = await self._explain(changes, now_s)
            self.is_explained = self.explanations.is_settled
        await asyncio.to_thread(self._advance, results, previous, now_s)

    async def _explain(self, changes: Sequence[Change], now_s: float) -> Results:
        holds = self.holds.current
        held = {key: each for key, each in holds.items() if not each.is_listed}
        free = [each for each in changes if each.key not in held]
        outcome = await self.explanations.incidents(
            free, self.holds.other_telemetry_s, self.results.records.values(), now_s
        )
        incidents = await asyncio.to_thread(
            self._with_holds, [each for each, _ in outcome.incidents]
        )
        charts = (chart for _, chart in outcome.incidents)
        return replace(
            self.results,
            incidents=list(zip(incidents, charts, strict=True)),
            holds=[
                *((e, held[e.key]) for e in changes if e.key in held),
                *outcome.holds,
            ],
            changes=changes,
            accounted=outcome.accounted.union(held),
        )

    def _with_holds(self, incidents: Sequence[Incident]) -> list[Incident]:
        """Add the holds on notifications. An incident has one only if all its changes do."""
        result, earlier = [], defaultdict[str, list[Incident]](list)
        for incident in incidents:
            holds = [self.holds.current.get(each.key) for each in incident.changes]
            hold = holds[-1] if holds and all(holds) else None
            own = earlier[incident.main.environment]
            with self._problems.isolate("a rule against false alarms"):
                hold = hold or stalls.judge(incident, own)
            due_s = max(map(self.holds.lapsed_s, incident.changes), default=0)
            result.append(replace(incident, hold=hold, due_s=due_s))
            own.append(incident)
        return result

    def _advance(
        self, results: Results, previous: Sequence[Incident], now_s: float
    ) -> None:
        is_current = not (self._summariser.backlog or self.explanations.backlog)
        lifecycle = Round(self.results.records, now_s, is_current=is_current)
        named = lifecycle.advance([each for each, _ in results.incidents], previous)
        self._save(lifecycle.records)
        charts = (chart for _, chart in results.incidents)
        incidents = list(zip(named, charts, strict=True))
        self.results = replace(
            results, incidents=incidents, records=lifecycle.records, as_of_s=now_s
        )

    def _save(self, records: dict[str, IncidentRecord]) -> None:
        self._database.update_records("incidents", dict(self.results.records), records)
        self.results = replace(self.results, records=records)
