"""When each version of each service served requests: deployments, and thin or missing data."""

import json
from collections import defaultdict
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple, final

import numpy as np

from zerostate._base.repositories import compare_url, is_hash, short_revision, web_url
from zerostate.stack.diagnosis.incident_schemas import Deployment
from zerostate.stack.incidents.database import Database
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.trace_analysis.changes.measure.arrays import combine, encode
from zerostate.trace_analysis.changes.measure.charges import Charges, Signal
from zerostate.trace_analysis.changes.thresholds import DAY_S
from zerostate.trace_analysis.service_names import service_names
from zerostate.units import NS_PER_MS

MIN_REQUESTS: Final = 30
MIN_HISTORY_S: Final = 60
"""With fewer requests, or with all of them in a shorter time, a service cannot be judged."""

_CONTEXT_MINUTES: Final = 45
"""The time around a range that shows earlier versions, and that can serve as a baseline."""

_ROLLOUT_NS: Final = 5 * MINUTE_NS
_MAX_COMPARED_PERIODS: Final = 100


class Service(NamedTuple):
    """A service that had requests in a range, under its display name."""

    name: str
    environment: str
    is_judged: bool


class _Commit(NamedTuple):
    """A hash and the address of its repository; each is empty if it is unknown."""

    revision: str
    repository: str


@final
class Presence:
    """The first and last request of each version in each minute. Methods block."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def remove(self, minutes: Collection[int]) -> None:
        self._database.write("delete from presence where minute = ?", zip(minutes))

    def add(self, charges: Charges) -> None:
        rows = charges.rows[charges.has_signal(Signal.OWN)]
        if not len(rows):
            return
        versions: dict[tuple[str, ...], int] = {}
        names = (
            (o.environment, o.name, o.namespace, o.version) for o in charges.origins
        )
        codes, starts_s = (
            encode(names, versions)[rows["origin"]],
            rows["request_start_s"],
        )
        minutes = (starts_s // 60).astype(np.int64)
        examples, groups = combine(minutes - minutes.min(), codes)
        firsts_s, lasts_s = starts_s[examples], starts_s[examples]
        np.minimum.at(firsts_s, groups, starts_s)
        np.maximum.at(lasts_s, groups, starts_s)
        # Any client can send these attributes, so only their safe forms are stored.
        commits = [
            _Commit(o.revision if is_hash(o.revision) else "", web_url(o.repository))
            for o in charges.origins
        ]
        columns = (
            minutes[examples],
            codes[examples],
            rows["origin"][examples],
            firsts_s,
            lasts_s,
            np.bincount(groups),
        )
        known = list(versions)
        self._database.write(
            "replace into presence values (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
            [
                (minute, *known[code], *figures, *commits[origin])
                for minute, code, origin, *figures in zip(
                    *(c.tolist() for c in columns), strict=True
                )
            ],
        )

    def last_request_s(
        self, environment: str | None, first_s: float, last_s: float
    ) -> float:
        """Return the time of the last request in the minutes of a range, or 0."""
        # Two statements, so that each can use its index.
        is_own = "? is null" if environment is None else "environment = ?"
        rows = self._database.rows(
            f"select last_s from presence where {is_own} and minute between ? and ?"  # noqa: S608  # constants
            " order by minute desc, last_s desc limit 1",
            *(environment, first_s // 60, last_s // 60),
        )
        return min(float(rows[0][0]), last_s) if rows else 0

    def environments(self, first_s: float, last_s: float) -> dict[str, float]:
        """Return the time of the last request of each environment that had one in a range."""
        found, statement = {}, "select min(environment) from presence"
        [(name,)] = self._database.rows(statement)
        while name is not None:
            if at_s := self.last_request_s(name, first_s, last_s):
                found[name] = at_s
            [(name,)] = self._database.rows(f"{statement} where environment > ?", name)
        return found

    def versions(
        self, environment: str, service: str, first_s: float, last_s: float
    ) -> dict[str, tuple[float, float]]:
        """Return the first and the last request of each version of a service in a range."""
        rows = self._database.rows(
            "select version, min(first_s), max(last_s) from presence where environment = ?"
            " and minute between ? and ? and name = ? and version != '' group by version",
            *(environment, first_s // 60, last_s // 60, service),
        )
        return {
            version: (earliest_s, latest_s) for version, earliest_s, latest_s in rows
        }

    def active_minutes(self, environment: str, last_s: float) -> list[int]:
        """Return the minutes in which an environment had requests, in the day up to a time."""
        rows = self._database.rows(
            "select distinct minute from presence where environment = ?"
            " and minute between ? and ? order by minute",
            *(environment, (last_s - DAY_S) // 60, last_s // 60),
        )
        return [minute for (minute,) in rows]

    def minutes(self, first_s: float, end_s: float) -> list[int]:
        """Return the minutes of a range that have spans, in ascending order."""
        rows = self._database.rows(
            "select minute from minutes where minute >= ? and minute < ? and spans != 0"
            " order by minute",
            *(first_s // 60, end_s / 60),
        )
        return [minute for (minute,) in rows]

    def survey(
        self, first_s: float, end_s: float
    ) -> tuple[list[Service], list[Deployment]]:
        """Return the services of a range, and the deployments around it, oldest first."""
        minutes = first_s // 60 - _CONTEXT_MINUTES, end_s // 60 + _CONTEXT_MINUTES
        rows = self._database.rows(
            "select name, namespace, environment, max(last_s >= ? and first_s < ?),"
            " sum(requests) >= ? and max(last_s) - min(first_s) >= ?,"
            " min(nullif(version, '')) < max(version)"
            " from presence where minute between ? and ? group by 1, 2, 3",
            *(first_s, end_s, MIN_REQUESTS, MIN_HISTORY_S, *minutes),
        )
        names = service_names(row[:2] for row in rows)
        services = [
            Service(names[row[:2]], row[2], bool(row[4])) for row in rows if row[3]
        ]
        changed = {row[:3] for row in rows if row[5]}
        periods = defaultdict(list)
        for *key, version, earliest_s, latest_s, revision, repository in (
            self._database.rows(
                "select name, namespace, environment, version, first_s, last_s,"
                " revision, repository from presence where minute between ? and ? and version != ''"
                " and name in (select value from json_each(?)) order by first_s",
                *(*minutes, json.dumps([name for name, _, _ in changed])),
            )
            if changed
            else ()
        ):
            times_ns = (
                round(each * 1_000) * NS_PER_MS for each in (earliest_s, latest_s)
            )
            period = *times_ns, version, _Commit(revision, repository)
            periods[names[key[0], key[1]], key[2]].append(period)
        found = [e for key, own in periods.items() for e in _deployments(*key, own)]
        return services, sorted(found, key=lambda e: (e["timeUnixNano"], e["service"]))


def _deployments(
    service: str, environment: str, periods: list[tuple[int, int, str, _Commit]]
) -> Iterator[Deployment]:
    """Read the first and last span times of each version and minute, which ascend."""
    current = periods[0][2]
    seen = {current: periods[0][0]}
    latest_ns = dict(seen)
    commits: dict[str, _Commit] = {}
    for at, (first_ns, last_ns, version, commit) in enumerate(periods):
        is_new = version not in seen
        # A version that serves little traffic beside another also pauses for minutes.
        has_returned = (
            version != current
            and first_ns - latest_ns.get(version, first_ns) > MINUTE_NS / 2
            and latest_ns[version] < seen[current] + _ROLLOUT_NS
            and not any(
                other == current and _ROLLOUT_NS < start_ns - first_ns < 2 * _ROLLOUT_NS
                for start_ns, _, other, _ in periods[at : at + _MAX_COMPARED_PERIODS]
            )
        )
        # Versions that are both present from the start run side by side.
        if (is_new or has_returned) and first_ns - periods[0][0] > MINUTE_NS / 4:
            is_rollback = not is_new and list(seen).index(version) < list(seen).index(
                current
            )
            deployment: Deployment = {
                "service": service,
                "environment": environment,
                "version": version,
                "previousVersion": current,
                "timeUnixNano": str(first_ns),
                "rollback": is_rollback,
            }
            yield _with_commits(deployment, commits[current], commit)
            current, seen[version] = version, first_ns
        seen.setdefault(version, first_ns)
        latest_ns[version], commits[version] = last_ns, commit


def _with_commits(deployment: Deployment, old: _Commit, new: _Commit) -> Deployment:
    """Add the range of commits that a deployment adds, or that a rollback removes."""
    older, newer = (new, old) if deployment["rollback"] else (old, new)
    revisions = older.revision, newer.revision
    repositories = {old.repository, new.repository} - {""}
    if all(revisions) and old.revision != new.revision and len(repositories) <= 1:
        deployment["commits"] = "..".join(map(short_revision, revisions))
        if url := compare_url(new.repository or old.repository, *revisions):
            deployment["commitsUrl"] = url
    return deployment
