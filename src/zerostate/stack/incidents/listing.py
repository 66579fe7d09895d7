"""Queries of the stored incidents. Only those about affected users read spans."""

import asyncio
import re
from collections.abc import Iterable, Sequence
from typing import Final, final

from zerostate.errors import InvalidQueryError, ZeroStateError
from zerostate.stack.comparison.log_changes import places_of
from zerostate.stack.derived.late_data import has_late_data
from zerostate.stack.derived.schemas import ConcurrentChanges
from zerostate.stack.incidents import schemas
from zerostate.stack.incidents.acceptances import accept
from zerostate.stack.incidents.acknowledgements import OPEN, Acknowledgements
from zerostate.stack.incidents.affected_users import (
    SUMMARY_TIMEOUT_S,
    AffectedUsers,
    AffectedUsersReader,
)
from zerostate.stack.incidents.concurrent_changes import period_ns, periods_of
from zerostate.stack.incidents.display_names import displayed_change, displayed_incident
from zerostate.stack.incidents.encoding import (
    add_traces,
    held_change_json,
    incident_json,
    nanos,
    transitions_json,
)
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.incidents.listing_state import has_idle_peers, state_of
from zerostate.stack.incidents.stopped_environments import (
    NO_DATA_S,
    Stopped,
    stopped_environments,
)
from zerostate.stack.incidents.tracker import Results
from zerostate.stack.store import Reader
from zerostate.stack.store.aggregates.span_metrics import minutes_of
from zerostate.stack.store.model.records import DEFAULT_TIMEOUT_S
from zerostate.stack.triage.store import TriageStore
from zerostate.trace_analysis.incidents.detector.records import Change, Hold, Status
from zerostate.trace_analysis.incidents.episodes.charts import Chart
from zerostate.trace_analysis.incidents.holds import spans_missing
from zerostate.trace_analysis.incidents.holds.context import PAST_S
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident, short_hash
from zerostate.trace_analysis.incidents.lifecycle.rounds import IncidentRecord, Kind
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.facts import listed
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    DAY_S,
    MAX_IDLE_S,
)
from zerostate.trace_analysis.reading.service_names import denotes
from zerostate.units import NS_PER_S

MAX_INCIDENTS: Final = 200

_ID: Final = re.compile(r"([0-9a-f]{8})([0-9a-f]{8})")


@final
class IncidentListing:
    def __init__(
        self,
        evaluator: Evaluator,
        triage: TriageStore | None = None,
        reader: Reader | None = None,
    ) -> None:
        """`triage` persists acknowledgements, and `reader` has users and the health checks of peers."""
        self._reader = reader
        self.evaluator: Final = evaluator
        self._acknowledgements = Acknowledgements(
            triage or TriageStore(None),
            evaluator.data.clock,
            lambda key: found[0] if (found := self._resolve(key)) else None,
            self.record,
            evaluator.as_of_s,
        )

    async def incidents(
        self,
        times: tuple[int, int],
        service: str = "",
        environment: str = "",
        *,
        waits: bool = True,
    ) -> schemas.Incidents:
        """Return the incidents that overlap a range: ongoing ones, then the newest; minor ones last.

        `service` selects those that it causes or suffers from. Without `waits`, this and
        the other methods return the results of the last round.
        """
        is_current = await self.evaluator.is_ready(waits=waits)
        if is_current and not waits:
            is_current = not await has_late_data(self.evaluator, minutes_of(*times))
        body = await asyncio.to_thread(
            self._body, times, service, environment, is_current=is_current
        )
        # The checks of a network prove nothing about one service or environment.
        if not (service or environment) and await self._is_idle(body, times):
            body["state"] = "idle"
            body["notice"] = "No recent task is recorded, and health checks succeed."
        return body

    async def _is_idle(self, body: schemas.Incidents, times: tuple[int, int]) -> bool:
        (first_s, end_s), now_s = (each / NS_PER_S for each in times), self._as_of_s()
        presence = self.evaluator.data.presence
        return (
            self._reader is not None
            and body["state"] in {"no_data", "too_little_data"}
            and body["complete"]
            and end_s > now_s - MAX_IDLE_S
            and all(each["status"] != "ongoing" for each in body["incidents"])
            and await has_idle_peers(self._reader, presence, first_s, now_s)
        )

    async def incident(
        self, incident_id: str, *, waits: bool = True, with_traces: bool = False
    ) -> schemas.Incident | None:
        """Return an incident, or None if the id is invalid or the incident has expired."""
        if found := await self._find(incident_id, waits=waits):
            incident = found[0]
            [body] = self.encode([found])
        elif (record := self.record(incident_id)) and (episode := record.last_seen):
            incident = Incident([episode], [], id=record.id)
            body = self._json(incident, episode.chart, self._as_of_s())
            body["status"] = "withdrawn"
        else:
            return None
        if with_traces and body["operations"]:
            if await self._has_spans(incident):
                add_traces(body, incident, self.evaluator.data.now_s())
            else:
                body["spansExpired"] = True
        return body

    async def add_affected(self, bodies: Iterable[schemas.Incident]) -> None:
        """Add the users and tenants to those incidents whose spans identify any."""
        if self._reader is None:
            return
        users = AffectedUsersReader(self._reader, SUMMARY_TIMEOUT_S)
        for body in bodies:
            if not (found := self._resolve(body["id"])):
                continue
            if affected := await users.summary(found[0], self._end_s(found[0])):
                body["affected"] = affected
                brief = body["brief"]
                who = [*brief["who"], schemas.BriefLine(text=affected["summary"])]
                body["brief"] = {**brief, "who": who}

    async def affected_users(self, incident_id: str) -> AffectedUsers | None:
        """Return all users and tenants of an incident. Raises like `AffectedUsersReader.read`."""
        found = await self._find(incident_id, waits=False)
        if not (found and self._reader):
            return None
        users = AffectedUsersReader(self._reader, DEFAULT_TIMEOUT_S)
        return await users.read(found[0], self._end_s(found[0]))

    def _end_s(self, incident: Incident) -> float:
        is_ongoing = incident.status(self._as_of_s()) is Status.ONGOING
        return self.evaluator.data.now_s() if is_ongoing else incident.end_s

    async def _has_spans(self, incident: Incident) -> bool:
        minutes = await self.evaluator.data.sources.samples.minute_counts()
        return any(
            incident.start_s - 60 < each * 60 <= incident.end_s for each in minutes
        )

    async def changes(
        self, incident_id: str, *, waits: bool = True
    ) -> ConcurrentChanges | None:
        """Return the logs and metrics that changed with an incident, or None like `incident`."""
        if (found := await self._find(incident_id, waits=waits)) is None:
            return None
        now_s, (incident, _) = self._as_of_s(), found
        body = self._json(*found, now_s)
        first_s = incident.start_s - period_ns(body) / NS_PER_S
        others = [
            self._json(other, chart, now_s)
            for other, chart in self.evaluator.results.incidents
            if other.start_s < incident.start_s
            and (other.end_s >= first_s or other.status(now_s) is Status.ONGOING)
            and other.main.environment == incident.main.environment
        ]
        periods = periods_of(body, others, self.evaluator.data.clock.wall_ns())
        return await self.evaluator.surveys.get(
            body, periods, places_of(incident.main.origins)
        )

    async def accept(self, incident_id: str) -> schemas.Incident | None:
        """End an open incident by making its behaviour normal. Return it like `incident`.

        Raises:
            InvalidQueryError: The incident has ended, or the stack is read-only.
            StoreUnavailableError: The decision cannot be stored.
        """
        if incident := await self._find_open(incident_id):
            evaluator = self.evaluator
            now_ns = evaluator.data.clock.wall_ns()
            await accept(
                evaluator.data.sources.triage, incident, evaluator.results, now_ns
            )
        return await self.incident(incident_id)

    async def acknowledge(
        self, incident_id: str, by: str | None
    ) -> schemas.Incident | None:
        """Acknowledge an open incident, or withdraw that if `by` is None. Otherwise like `accept`."""
        if incident := await self._find_open(incident_id):
            await self._acknowledgements.update(incident.id, by)
        return await self.incident(incident_id)

    async def unusual_stops(self) -> dict[str, Stopped]:
        """Return the environments without requests for long enough to notify, unless an incident does."""
        data, now_s = self.evaluator.data, self._as_of_s()
        # While the stack was down, exporters may have kept their spans.
        if data.started_s > now_s - NO_DATA_S:
            return {}
        found = await asyncio.to_thread(self._stopped, now_s - PAST_S / 2, now_s)
        return {
            name: each
            for name, each in found.items()
            if each.due_s <= now_s and not self._has_silence(name, each.last_s)
        }

    def _has_silence(self, environment: str, last_s: float) -> bool:
        """Return whether an incident without a hold reports a stop at about this time."""
        return any(
            change.is_open
            and change.track.effect is Effect.SILENT
            and change.start_s > last_s - NO_DATA_S
            for incident, _ in self.evaluator.results.incidents
            if incident.main.environment == environment and not incident.hold
            for change in incident.changes
        )

    def _stopped(self, first_s: float, end_s: float) -> dict[str, Stopped]:
        """Like `stopped_environments`, except those whose requests may merely be unread."""
        found = stopped_environments(self.evaluator.data.presence, first_s, end_s)
        return {
            name: each
            for name, each in found.items()
            if not self.evaluator.has_unread_spans(each.last_s, end_s)
        }

    def _stops(self, end_s: float) -> dict[str, float]:
        found = self._stopped(end_s - DAY_S, end_s)
        return {name: each.last_s for name, each in found.items()}

    def overlapping(self, incident: schemas.Incident) -> list[schemas.Incident]:
        """Return the other incidents that overlap `incident` in time, as of the last evaluation."""
        now_s = self._as_of_s()
        start_s = int(incident["startTimeUnixNano"]) / NS_PER_S
        end_ns = incident["endTimeUnixNano"]
        end_s = int(end_ns) / NS_PER_S if end_ns else now_s
        return [
            self._json(other, chart, now_s)
            for other, chart in self.evaluator.results.incidents
            if other.id != incident["id"]
            and other.start_s <= end_s
            and (other.end_s >= start_s or other.status(now_s) is Status.ONGOING)
        ]

    def encode(self, found: Sequence[tuple[Incident, Chart]]) -> list[schemas.Incident]:
        active, now_s = self._acknowledgements.active(), self._as_of_s()
        bodies = [self._json(*each, now_s) for each in found]
        for body in bodies:
            if body["id"] in active:
                body["acknowledgement"] = active[body["id"]]
        return bodies

    def _json(self, incident: Incident, chart: Chart, now_s: float) -> schemas.Incident:
        services = self.evaluator.data.presence.services
        return incident_json(*displayed_incident(incident, chart, services), now_s)

    async def _find_open(self, incident_id: str) -> Incident | None:
        if (found := await self._find(incident_id)) is None:
            return None
        if found[0].status(self._as_of_s()) not in OPEN:
            raise InvalidQueryError(f"incident {incident_id} has already ended")
        return found[0]

    async def _find(
        self, incident_id: str, *, waits: bool = True
    ) -> tuple[Incident, Chart] | None:
        # A link may be followed before the first round, or come from another stack.
        await self.evaluator.is_ready(waits=waits or not self.record(incident_id))
        return self._resolve(incident_id)

    def _resolve(self, incident_id: str) -> tuple[Incident, Chart] | None:
        record = self.record(incident_id)
        found = self.evaluator.results.incidents if record else ()
        return next((e for e in found if record and e[0].id == record.id), None)

    def record(self, incident_id: str) -> IncidentRecord | None:
        """Return the stored record of an incident by its id or an alias, without awaiting evaluation."""
        results = self.evaluator.results
        record = results.records.get(incident_id)
        if record is None or record.state is Kind.MERGED:
            live = (e for e in results.records.values() if e.state is not Kind.MERGED)
            record = next((e for e in live if incident_id in e.aliases), None)
        return record or results.records.get(_closest_id(incident_id, results))

    async def transitions(
        self, incident_id: str, *, waits: bool = True
    ) -> schemas.Transitions | None:
        """Return the history of an incident, or None like `incident`."""
        await self._find(incident_id, waits=waits)
        record = self.record(incident_id)
        return transitions_json(record) if record else None

    async def aliases(self, incident_id: str, ids: Iterable[str]) -> set[str]:
        """Return those of `ids` that lead to the same incident as `incident_id`."""
        await self._find(incident_id, waits=False)
        record = self.record(incident_id)
        return {each for each in ids if record and self.record(each) is record}

    def _as_of_s(self) -> float:
        return self.evaluator.as_of_s()

    def _body(
        self,
        times: tuple[int, int],
        service: str,
        environment: str,
        *,
        is_current: bool,
    ) -> schemas.Incidents:
        (first_s, end_s), now_s = (each / NS_PER_S for each in times), self._as_of_s()
        results, problem = self.evaluator.results, self.evaluator.health.problem
        found = [
            (incident, chart)
            for incident, chart in reversed(results.incidents)
            if incident.start_s < end_s
            and (incident.end_s >= first_s or incident.status(now_s) is Status.ONGOING)
            and environment in ("", incident.main.environment)
            and (
                not service or any(_is_named(name, service) for name in incident.names)
            )
        ]
        found.sort(
            key=lambda each: (
                each[0].is_minor,
                each[0].status(now_s) is not Status.ONGOING,
            )
        )
        presence = self.evaluator.data.presence
        try:
            services, deployments = presence.survey(first_s, end_s)
            minutes = len(presence.minutes(first_s, end_s))
            last_s = presence.last_request_s(environment or None, 0, min(end_s, now_s))
            # An earlier range may simply reach beyond the end of a recording.
            is_present = end_s > now_s - MAX_IDLE_S
            stops = (
                self._stops(min(end_s, now_s)) if is_present and not environment else {}
            )
        except ZeroStateError as error:
            stops = {}
            services, deployments, minutes, last_s, problem = [], [], 0, 0, str(error)
        services = [
            each
            for each in services
            if environment in ("", each.environment) and _is_named(each.name, service)
        ]
        held = [
            (displayed_change(change, presence.services), hold)
            for change, hold in results.holds
            if change.start_s < end_s
            and (change.is_open or change.progress.end_s >= first_s)
            and environment in ("", change.track.series.environment)
            and _is_named(
                change.track.series.service or change.track.series.server, service
            )
        ]
        blind = [
            (change, hold)
            for change, hold in held
            if change.closed_s > min(end_s, now_s)
        ]
        if end_s > now_s - MAX_IDLE_S and 0 < last_s < min(end_s, now_s) - NO_DATA_S:
            stops = {"": last_s}
        state, notice = state_of(
            services,
            {name: now_s - at_s for name, at_s in stops.items()},
            service,
            environment,
        )
        missing = _missing_parts(results.problems, self.evaluator.data.log_problem)
        has_enough = bool(found) or state == "current"
        if problem:
            state, notice = "failed", f"Incidents cannot be evaluated: {problem}."
        elif not is_current:
            state = "lagging"
            done = self.evaluator.data.progress(self.evaluator.health.backlog_spans)
            progress = f" ({done:.0%} done)" if self.evaluator.is_behind else ""
            notice = f"The evaluation has not caught up with the spans{progress}, so incidents may be missing."
        elif missing:
            notice = missing
        elif len(found) > MAX_INCIDENTS:
            notice = f"Only {MAX_INCIDENTS} of {len(found):,} incidents are listed; narrow the time range."
        elif found and state == "too_little_data":
            state, notice = "current", ""
        if state == "current" and not notice:
            notice = _blind_spots(
                blind, results.early_spans if end_s > now_s - MAX_IDLE_S else 0
            )
        notice = notice or self.evaluator.name_collisions.notice(
            service, environment, now_s
        )
        bodies = self.encode(found[:MAX_INCIDENTS])
        holds = [held_change_json(*each, now_s) for each in _one_per_symptom(held)]
        holds = [
            each
            for each in (*holds, *(e["hold"] for e in bodies if "hold" in e))
            if each["active"] or _reaches(each, times[0])
        ]
        holds.sort(key=lambda e: (not e["active"], -int(e["startTimeUnixNano"])))
        if len(holds) > MAX_INCIDENTS and not notice:
            notice = f"Only {MAX_INCIDENTS} of {len(holds):,} holds are listed; narrow the time range."
        is_complete = is_current and not (problem or missing)
        return {
            "incidents": bodies,
            "holds": holds[:MAX_INCIDENTS],
            "deployments": [
                each
                for each in deployments
                if times[0] <= int(each["timeUnixNano"]) < times[1]
                and environment in ("", each["environment"])
                and _is_named(each["service"], service)
            ],
            "enoughData": has_enough and (bool(found) or state == "current"),
            "sparseServices": sorted(
                {each.name for each in services if not each.is_judged}
            ),
            "analysedMinutes": minutes,
            "complete": is_complete and len(found) <= MAX_INCIDENTS,
            "notice": notice,
            "state": state,
            "lastRequestUnixNano": nanos(last_s) if last_s else None,
        }


def _closest_id(incident_id: str, results: Results) -> str:
    """Find an incident by the time and the subsystem in an id that was not assigned here.

    Earlier releases changed an id whenever later spans revised its start or its cause, and
    stacks that share a database assign their ids independently.
    """
    if not (match := _ID.fullmatch(incident_id)):
        return ""
    at_s, candidates = int(match[1], 16), []
    for incident, _ in results.incidents:
        alarm_s = incident.episodes[0].alarm_s
        last_s = max(incident.end_s, alarm_s) + AFTERMATH_S
        if incident.start_s - AFTERMATH_S <= at_s <= last_s:
            hashes = [short_hash(incident.main.environment, n) for n in incident.names]
            if match[2] in hashes:
                rank = match[2] not in hashes[:2], abs(alarm_s - at_s)
                candidates.append((rank, incident.id))
    return min(candidates)[1] if candidates else ""


def _one_per_symptom(held: Sequence[tuple[Change, Hold]]) -> list[tuple[Change, Hold]]:
    """Keep one hold per operation, effect, rule and starting minute, to avoid listing duplicates."""
    found: dict[object, tuple[Change, Hold]] = {}
    for change, hold in sorted(held, key=lambda e: (e[0].track.is_pooled, e[0].key)):
        series, effect, *_ = change.track
        key = series[:3], effect, hold.rule, change.start_s // 60, change.is_open
        found.setdefault(key, (change, hold))
    return list(found.values())


def _reaches(hold: schemas.Hold, first_ns: int) -> bool:
    """Return whether a hold that is no longer active applied at or after a time."""
    return int(hold["endTimeUnixNano"] or hold["untilUnixNano"]) >= first_ns


def _missing_parts(stopped: Sequence[str], log_problem: str) -> str:
    if stopped:
        return f"An internal error stopped {listed(stopped)}, so incidents may be missing or incomplete. The stack's log has the details."
    if log_problem:
        return f"Log records cannot be read ({log_problem}). Incidents are still found from spans, but logged errors and reasons may be missing."
    return ""


def _blind_spots(silences: Sequence[tuple[Change, Hold]], early_spans: int) -> str:
    own = (each for each, hold in silences if hold.rule == spans_missing.RULE)
    if names := ", ".join(sorted({each.track.series.service for each in own})):
        return (
            f"No spans arrive from {names}, although calls to it succeed."
            " Only its callers can show an incident in it."
        )
    if early_spans:
        return (
            f"{early_spans:,} spans are dated in the future, and are not evaluated until then."
            " Check the clocks of their hosts."
        )
    return ""


def _is_named(name: str, service: str) -> bool:
    """Compare a display name with a filter; either may include a namespace."""
    return not service or denotes(service, name) or denotes(name, service)
